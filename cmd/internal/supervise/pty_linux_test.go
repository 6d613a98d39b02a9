package supervise

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A terminal is a job that runs on a pseudoterminal.
type terminal struct {
	*job
	master *os.File
	closed chan struct{} // closed when all output has been copied
}

func onTerminal(t *testing.T, name string, args ...string) terminal {
	t.Helper()
	fd, err := unix.Open("/dev/ptmx", unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	storetest.Must(t, err)
	master := os.NewFile(uintptr(fd), "/dev/ptmx")
	t.Cleanup(func() { master.Close() })
	slave, err := os.OpenFile(unlockTerminal(t, fd), os.O_RDWR|syscall.O_NOCTTY, 0)
	storetest.Must(t, err)
	defer slave.Close()
	j := launch(t, slave, name, args...)
	screen, err := os.OpenFile(filepath.Join(j.dir, "output"), os.O_WRONLY, 0)
	storetest.Must(t, err)
	closed := make(chan struct{})
	go func() {
		_, _ = screen.ReadFrom(master) // returns when the last process on the terminal exits
		_ = screen.Close()
		close(closed)
	}()
	return terminal{j, master, closed}
}

func (t terminal) wantExit(code int) (output string) {
	t.t.Helper()
	t.job.wantExit(code)
	<-t.closed
	return t.read("output")
}

func (t terminal) send(keys string) {
	t.t.Helper()
	if _, err := t.master.WriteString(keys); err != nil {
		t.t.Fatal(err)
	}
}

// unlockTerminal returns the path of the other end of a new pseudoterminal.
func unlockTerminal(t *testing.T, fd int) string {
	t.Helper()
	storetest.Must(t, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	storetest.Must(t, err)
	return "/dev/pts/" + strconv.Itoa(number)
}
