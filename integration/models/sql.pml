/*
 * The rule for SQL databases: the server records when locks may last have been lost, and each client waits for its own
 * grace period from then.
 *
 * Two clients compete for one exclusive lock on a primary with an asynchronous standby, through two faults. The old
 * primary always stops first. Each call has a TTL of its own, and any time may pass before a new primary receives its
 * first call. A client keeps nothing between its leases, so each acquire may come from a process that has just started.
 * The model assumes that a server can tell each new epoch from the recorded one; each store's page says how it does,
 * and when it cannot.
 *
 *   safe:   lease mode
 *   safe:   MySQL's session mode                                SESSION
 *   unsafe: a promotion does not cause a pause                  NO_PAUSE_AFTER_PROMOTION
 *   unsafe: an owner on record is exempt from the pause         NO_PAUSE_FOR_OWNER
 *   unsafe: in session mode, a restart does not cause a pause   SESSION NO_PAUSE_AFTER_RESTART
 *   unsafe: a TTL is longer than the grace period               MAX_TTL=4
 *   unsafe: one client has a shorter grace period               OTHER_GRACE=2
 *   unsafe: clients return to a primary that was not demoted    FLAPS
 */

#include "common.pml"

#define GRACE 3
#ifndef OTHER_GRACE
#define OTHER_GRACE GRACE
#endif
#define graceOf(c) (c == 0 -> GRACE : OTHER_GRACE)
#ifndef MAX_TTL
#define MAX_TTL GRACE
#endif
#define FAULTS 2

typedef Data {
	byte owner = NOBODY;
	byte expiry;             /* ticks until the lock expires */
	byte sinceLoss = GRACE;  /* ticks since the recorded loss, counted up to GRACE */
	byte age = GRACE;        /* the same for the start of the present epoch */
	bool current = true      /* the epoch record names this server's present epoch */
}

Data data[2];
byte primary;
byte trust[2]; /* ticks for which each client relies on the lock */
byte faults;

#define standby (1 - primary)
#define live data[primary]

hidden byte i;

inline lease(c, ttl) {
	live.owner = c;
	atLeast(live.expiry, ttl);
	atLeast(trust[c], ttl);
	checkExclusion((trust[0] > 0) + (trust[1] > 0))
}

#define isOpenTo(c) (live.sinceLoss >= graceOf(c))

/* The first acquire of an epoch records the loss. It dates that as early as it can, to the start of the epoch. */
inline acquire(c, ttl) {
	when(!live.current, live.sinceLoss = live.age);
	live.current = true;
#ifdef NO_PAUSE_FOR_OWNER
	when(live.owner == c || live.owner == NOBODY && isOpenTo(c), lease(c, ttl))
#else
	when((live.owner == c || live.owner == NOBODY) && isOpenTo(c), lease(c, ttl))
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
	data[standby].sinceLoss = live.sinceLoss
}

inline beginEpoch() {
	live.age = 0;
	live.current = false
}

inline promote() {
	faults++;
#ifdef SESSION
	free(primary);
#endif
	primary = standby;
#ifndef NO_PAUSE_AFTER_PROMOTION
	beginEpoch()
#endif
}

/* The former primary was only stalled, so its epoch has not ended. */
inline flap() {
	faults++;
	primary = standby
}

#ifdef FLAPS
#define mayFlap (primary == 1)
#else
#define mayFlap false
#endif

/* Commits are durable, so a restart changes nothing in lease mode. */
inline restart() {
	faults++;
#ifdef SESSION
	free(primary);
#ifndef NO_PAUSE_AFTER_RESTART
	beginEpoch()
#endif
#endif
}

inline tick() {
	for (i : 0 .. 1) {
		countDown(data[i].expiry);
		when(data[i].expiry == 0, free(i));
		when(data[i].sinceLoss < GRACE, data[i].sinceLoss++);
		when(data[i].age < GRACE, data[i].age++);
		countDown(trust[i])
	}
}

#define leaseSteps(c, ttl) \
	step(trust[c] == 0, acquire(c, ttl)) \
	step(trust[c] > 0 && live.owner == c, lease(c, ttl)) /* a renewal */

#define clientSteps(c) \
	leaseSteps(c, 1) \
	leaseSteps(c, MAX_TTL) \
	step(live.owner == c, release(c))

init {
	do
	clientSteps(0)
	clientSteps(1)
	step(true, replicate())
	step(faults < FAULTS, promote())
	step(faults < FAULTS, restart())
	step(faults < FAULTS && mayFlap, flap())
	step(true, tick())
	od
}
