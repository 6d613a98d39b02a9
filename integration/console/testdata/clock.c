// When preloaded, this library makes gettimeofday return the struct timeval stored in the file $CLOCK.
#include <fcntl.h>
#include <stdlib.h>
#include <sys/time.h>
#include <unistd.h>

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
	static int file;
	if (!file)
		file = open(getenv("CLOCK"), O_RDONLY);
	return pread(file, time, sizeof *time, 0) == sizeof *time ? 0 : -1;
}
