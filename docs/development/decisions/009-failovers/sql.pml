/*
 * The rule for SQL databases: a new epoch begins with a pause of the full grace period.
 *
 * Two clients compete for one exclusive lock on a primary with an asynchronous standby, through two restarts or
 * promotions. The old primary always stops first. The model assumes that a server can tell each new epoch from the
 * recorded one; each store's page says how it does, and when it cannot.
 *
 *   safe:   lease mode
 *   safe:   MySQL's session mode                                SESSION
 *   unsafe: a promotion does not cause a pause                  NO_PAUSE_AFTER_PROMOTION
 *   unsafe: an owner on record is exempt from the pause         NO_PAUSE_FOR_OWNER
 *   unsafe: in session mode, a restart does not cause a pause   SESSION NO_PAUSE_AFTER_RESTART
 *   unsafe: the TTL is longer than the grace period             TTL=4
 */

#include "common.pml"

#ifndef TTL
#define TTL 3
#endif
#define GRACE 3
#define FAULTS 2

typedef Data {
	byte owner = NOBODY;
	byte expiry; /* ticks until the lock expires */
	byte pause;  /* ticks until the server grants locks */
	bool current /* the epoch record names this server's present epoch */
}

Data data[2];
byte primary;
byte trust[2]; /* ticks for which each client relies on the lock */
byte faults;

#define standby (1 - primary)
#define live data[primary]

hidden byte i;

inline lease(c) {
	live.owner = c;
	live.expiry = TTL;
	trust[c] = TTL;
	checkExclusion((trust[0] > 0) + (trust[1] > 0))
}

/* The first acquire of an epoch records it, and so starts the pause. */
inline acquire(c) {
	when(!live.current, atLeast(live.pause, GRACE));
	live.current = true;
#ifdef NO_PAUSE_FOR_OWNER
	when(live.owner == c || live.owner == NOBODY && live.pause == 0, lease(c))
#else
	when((live.owner == c || live.owner == NOBODY) && live.pause == 0, lease(c))
#endif
}

inline free(s) {
	data[s].owner = NOBODY;
	data[s].expiry = 0
}

inline release(c) {
	trust[c] = 0;
	free(primary)
}

/* Session locks are not replicated. */
inline replicate() {
#ifndef SESSION
	data[standby].owner = live.owner;
	data[standby].expiry = live.expiry;
#endif
	data[standby].pause = live.pause
}

inline promote() {
	faults++;
#ifdef SESSION
	free(primary);
#endif
	primary = standby;
#ifdef NO_PAUSE_AFTER_PROMOTION
	live.current = true
#else
	live.current = false
#endif
}

/* Commits are durable, so a restart changes nothing in lease mode. */
inline restart() {
	faults++;
#ifdef SESSION
	free(primary);
#ifndef NO_PAUSE_AFTER_RESTART
	live.current = false
#endif
#endif
}

inline tick() {
	for (i : 0 .. 1) {
		countDown(data[i].expiry);
		when(data[i].expiry == 0, free(i));
		countDown(data[i].pause);
		countDown(trust[i])
	}
}

#define clientSteps(c) \
	step(trust[c] == 0, acquire(c)) \
	step(trust[c] > 0 && live.owner == c, lease(c)) /* a renewal */ \
	step(live.owner == c, release(c))

init {
	live.current = true;
	do
	clientSteps(0)
	clientSteps(1)
	step(true, replicate())
	step(faults < FAULTS, promote())
	step(faults < FAULTS, restart())
	step(true, tick())
	od
}
