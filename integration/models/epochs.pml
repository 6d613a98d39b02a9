/*
 * Rules 1, 2 and 4 for Redis: pauses, confirmation by required replicas, and reports to a former primary.
 *
 * Two clients compete for one exclusive lock on a primary with asynchronous replicas. Time advances in ticks, and any
 * number of steps can happen between two ticks. A call takes effect at once, and is confirmed later or never. A client
 * counts its lease from the call, so a call that is slow to arrive would only shorten the lease. Each call has a TTL of
 * its own, up to the grace period, and any time may pass before a new primary receives its first call.
 *
 * Each "safe" or "unsafe" line is a configuration that integration/models checks. README.md explains the notation.
 *
 * Every epoch begins with the full pause, which protects each TTL that fits in the grace period.
 *   safe:   any two losses                                      RESTARTS NO_CONFIRMATION
 *   safe:   the same with a short split brain, if none is late  RESTARTS NO_CONFIRMATION LINGER=2 PUNCTUAL
 *   safe:   a server that has been up for long takes over       REPLACEMENTS PROMOTIONS=0 NO_CONFIRMATION
 *   unsafe: a late renewal, and expiry on the old primary       LINGER=2
 *   unsafe: the pause is no longer than the grace period        LINGER=2 PUNCTUAL NO_SHORT_PAUSE
 *   unsafe: an owner on record is exempt from the pause         NO_PAUSE_FOR_OWNER
 *   unsafe: the old primary keeps running                       REQUIRED LINGER=FOREVER
 *
 * On loopback, the pause counts from the server's start. With appendfsync always, it is only the short pause.
 *   safe:   two restarts of a local server                      LOCAL RESTARTS PROMOTIONS=0 NO_CONFIRMATION
 *   safe:   a local replica is promoted                         LOCAL RESTARTS NO_CONFIRMATION
 *   safe:   two restarts that keep the files                    LOCAL DURABLE RESTARTS FILES PROMOTIONS=0 NO_CONFIRMATION
 *   unsafe: a server is replaced behind a local proxy           LOCAL REPLACEMENTS PROMOTIONS=0 NO_CONFIRMATION
 *   unsafe: a promoted server counts from its start             LOCAL NO_CONFIRMATION NO_PROMOTION_CHECK
 *   unsafe: a restart without the files                         LOCAL DURABLE RESTARTS PROMOTIONS=0 NO_CONFIRMATION
 *
 * Under Sentinel or Cluster, a primary confirms without a missing replica only while a majority backs it.
 *   safe:   a primary is cut off for any time                   MAJORITY LINGER=FOREVER FAULTS=1
 *   safe:   the same, with a replica on each side               MAJORITY LINGER=FOREVER FAULTS=1 SERVERS=3
 *   unsafe: a primary does not ask the majority                 MAJORITY LINGER=FOREVER FAULTS=1 NO_MAJORITY_CHECK
 *
 * If clients return to a primary that was never demoted, their reports make its pause start over.
 *   safe:   a primary that flaps, if both clients follow it     FLAPS NO_CONFIRMATION
 *   unsafe: clients do not report                               FLAPS NO_CONFIRMATION NO_REPORTS
 *   unsafe: the pause counts from the reporter's latest reply   FLAPS NO_CONFIRMATION NO_IDLE_WITNESS
 *   unsafe: a client that has not followed calls first          FLAPS NO_CONFIRMATION STRAGGLERS
 *
 * A longer TTL is safe if the promoted replica was required, and the old primary stops while it still is.
 *   safe:   a crash or a short split brain, twice               LONG_TTL REQUIRED LINGER=1
 *   safe:   the same, once, with two replicas                   LONG_TTL REQUIRED LINGER=1 SERVERS=3 FAULTS=1
 *   unsafe: nothing is confirmed                                LONG_TTL NO_CONFIRMATION
 *   unsafe: only connected replicas are required                LONG_TTL REQUIRED LINGER=1 NO_STICKINESS
 *   unsafe: acknowledgments are counted and not named           LONG_TTL REQUIRED SERVERS=3 FAULTS=1 NO_NAMES
 *   unsafe: a later epoch can confirm a call                    LONG_TTL REQUIRED NO_EPOCH_CHECK
 *   unsafe: a restart loses a long lease                        LONG_TTL RESTARTS PROMOTIONS=0
 *
 * So it is with one replica and min-replicas-to-write 1.
 *   safe:   a split brain of any length, twice                  LONG_TTL MIN_REPLICAS LINGER=FOREVER
 *   unsafe: each side of the split has a replica                LONG_TTL MIN_REPLICAS LINGER=FOREVER SERVERS=3 FAULTS=1
 *
 * The deployment and its faults:
 *   SERVERS       the number of servers
 *   FAULTS        the greatest number of promotions, restarts, replacements and returns
 *   PERIOD        the grace period, which is also the longest TTL; the short pause and the shortest TTL are one tick
 *   LONG_TTL      TTLs exceed the grace period, which the model expresses by leaving only the short pause
 *   PROMOTIONS    a replica may be promoted, however stale it is
 *   REQUIRED      ...but only if it is required, and will be for as long as the old primary runs
 *   MAJORITY      ...but only if it has been required in this epoch, and by a majority, which then backs the old
 *                 primary for no longer than the short pause
 *   LINGER        the number of ticks that pass until a replaced primary stops, or FOREVER
 *   RESTARTS      the primary may restart without its data
 *   FILES         ...but it keeps all of its data
 *   REPLACEMENTS  an empty server may start while the primary runs, and take over its address at any later time
 *   FLAPS         a replaced primary is only stalled, and the clients may return to it in its old epoch
 *   STRAGGLERS    ...even if they have not called its successor
 *   LOCAL         the server is standalone, and its address is on loopback
 *   DURABLE       it has appendfsync always, and has had no replica
 *   MIN_REPLICAS  min-replicas-to-write is 1
 *   PUNCTUAL      no lease is renewed with less than the short pause left
 */

#ifndef SERVERS
#define SERVERS 2
#endif
#ifndef FAULTS
#define FAULTS 2
#endif
#ifndef PROMOTIONS
#define PROMOTIONS 1
#endif
#ifndef PERIOD
#define PERIOD 2
#endif
#ifndef LINGER
#define LINGER 0
#endif

#include "common.pml"

/* Only a return depends on reports, and leaving them out elsewhere keeps the state space small. */
#if defined(FLAPS) && !defined(NO_REPORTS)
#define REPORTS 1
#else
#define REPORTS 0
#endif

#define FOREVER 255

#ifdef NO_CONFIRMATION
#define CONFIRMATION 0
#else
#define CONFIRMATION 1
#endif

#ifdef NO_SHORT_PAUSE
#define SHORT_PAUSE 0
#else
#define SHORT_PAUSE 1
#endif

#define FULL_PAUSE (SHORT_PAUSE + PERIOD)

/* The pause of a local server, counted from its start. */
#ifdef DURABLE
#define START_PAUSE SHORT_PAUSE
#else
#define START_PAUSE FULL_PAUSE
#endif

/* The ticks for which a replica that has gone missing stays required. */
#define STICKY 2

/*
 * A server's data set, which replication copies as a whole.
 *
 * The real protocol compares counters and offsets to find out whether a data set includes a certain call. Counters would
 * make the state space infinite, so the model records the answers instead.
 */
typedef Data {
	byte owner = NOBODY;
	byte expiry;         /* ticks until the lock expires */
	byte pause;          /* ticks until the server grants locks */
	bool hasPending[2];  /* includes this client's pending call */
	bool hasWitnessed[2] /* includes the call that this client reports */
}

typedef Server {
	bool primary;
	byte source = NOBODY;   /* the primary to which this replica is connected */
	byte linger;            /* ticks until this replaced primary stops, or 0 */
	bool uncalled;          /* its pause will begin with its first call */
	bool spare;             /* it has started empty, and does not have the address yet */
	byte startPause;        /* what is left of a pause that began at its start */
	bool stalled;           /* it has been replaced, but not demoted */
	bool overtaken[2];      /* this client has heard from another primary since its pause began */
	byte backing;           /* ticks for which the majority's latest contact counts */
	bool known[SERVERS];    /* this replica has been required in this epoch; only for MAJORITY */
	byte required[SERVERS]  /* ticks for which each replica would stay required if it went missing now */
}

typedef Client {
	byte trust;           /* ticks for which it relies on the lock */
	byte calling = NOBODY; /* the server that has applied its pending call */
	bool sameEpoch;       /* that server's epoch has not changed since */
	byte promised;        /* what trust becomes if that call is confirmed */
	bool witness;         /* it has a call to report */
	bool followed;        /* the newest primary has confirmed one of its calls */
	byte pauseFromReply   /* only for NO_IDLE_WITNESS: what is left of a full pause that began at its latest reply */
}

Data data[SERVERS];
Server server[SERVERS];
Client client[2];
byte newest; /* the server that was last made the primary */
byte faults;

hidden byte i, j, missing, acknowledged, needed;

/* With one fault, two replicas are interchangeable, so it is enough to promote the first. The other only confirms. */
#define isCandidate(s) (s < 2)

#define connected(replica, p) (server[replica].source == p)

inline replicate(from, to) {
	if
	:: isCandidate(to) ->
		data[to].owner = data[from].owner;
		data[to].expiry = data[from].expiry;
		data[to].pause = data[from].pause
	:: else
	fi;
	for (j : 0 .. 1) {
		data[to].hasPending[j] = data[from].hasPending[j];
		data[to].hasWitnessed[j] = data[from].hasWitnessed[j]
	}
}

inline forgetCall(c) {
	client[c].calling = NOBODY;
	client[c].sameEpoch = false;
	client[c].promised = 0;
	for (j : 0 .. SERVERS - 1) { data[j].hasPending[c] = false }
}

/* From now on, the client reports its pending call. */
inline witnessCall(c) {
	client[c].witness = true;
	for (j : 0 .. SERVERS - 1) { data[j].hasWitnessed[c] = data[j].hasPending[c] }
}

/* Rule 4: the pause starts over if another primary has been running during this epoch. */
inline pauseForReport(c, p) {
	if
	:: server[p].overtaken[c] ->
#ifdef NO_IDLE_WITNESS
		atLeast(data[p].pause, client[c].pauseFromReply);
#else
		data[p].pause = FULL_PAUSE;
#endif
		for (j : 0 .. 1) { server[p].overtaken[j] = false }
	:: else
	fi
}

/* Any call, perhaps for another lock. It reports a loss if the server lacks the client's latest confirmed call. */
inline call(c, p) {
	forgetCall(c);
	client[c].calling = p;
	client[c].sameEpoch = true;
	data[p].hasPending[c] = true;
	when(server[p].uncalled, data[p].pause = FULL_PAUSE); /* rule 1: it begins with the first call */
	server[p].uncalled = false;
#if REPORTS
	when(client[c].witness && !data[p].hasWitnessed[c], pauseForReport(c, p));
#endif
#ifdef NO_IDLE_WITNESS
	client[c].pauseFromReply = FULL_PAUSE;
#endif
	for (j : 0 .. SERVERS - 1) { when(server[j].stalled, server[j].overtaken[c] = true) }
}

#ifdef PUNCTUAL
#define isRenewal(c, p) (client[c].trust > 1 && data[p].owner == c)
#else
#define isRenewal(c, p) (client[c].trust > 0 && data[p].owner == c)
#endif
#define isFree(c, p) (client[c].trust == 0 && (data[p].owner == NOBODY || data[p].owner == c))

/* Rule 1: only renewals continue during a pause. */
#ifdef NO_PAUSE_FOR_OWNER
#define mayLease(c, p) (data[p].owner == c || isFree(c, p) && data[p].pause == 0)
#else
#define mayLease(c, p) (isRenewal(c, p) || isFree(c, p) && data[p].pause == 0)
#endif

/* An acquire, or a renewal if the client has a lease. The report comes first, and can cause a refusal. */
inline lease(c, p, ttl) {
	call(c, p);
	if
	:: mayLease(c, p) ->
		data[p].owner = c;
		atLeast(data[p].expiry, ttl);
		client[c].promised = ttl
	:: else -> when(!REPORTS, forgetCall(c))
	fi
}

/* A release is not confirmed. */
inline release(c, p) {
	forgetCall(c);
	client[c].trust = 0;
	data[p].owner = NOBODY;
	data[p].expiry = 0
}

#ifdef NO_EPOCH_CHECK
#define mayConfirm(c, p) (client[c].calling == p)
#else
#define mayConfirm(c, p) (client[c].calling == p && client[c].sameEpoch)
#endif

#ifdef NO_MAJORITY_CHECK
#define mayOmit(p, replica) true
#else
#define mayOmit(p, replica) (!server[p].known[replica] || server[p].backing > 0)
#endif

/* Rule 2: a pending call counts once every required replica has acknowledged it. */
inline confirm(c, p) {
	needed = 0;
	missing = 0;
	acknowledged = 0;
	for (i : 0 .. SERVERS - 1) {
		when(server[p].required[i] > 0, needed++);
		if
		:: connected(i, p) && data[i].hasPending[c] -> acknowledged++
		:: else -> when(server[p].required[i] > 0 || !mayOmit(p, i), missing++)
		fi
	}
#ifdef NO_NAMES
	missing = (acknowledged < needed);
#endif
#ifdef MIN_REPLICAS
	when(needed == 0 && acknowledged == 0, missing++);
#endif
	if
	:: missing == 0 ->
		atLeast(client[c].trust, client[c].promised);
#if REPORTS
		witnessCall(c);
#endif
#ifdef FLAPS
		client[c].followed = (faults < FAULTS);
#endif
		forgetCall(c);
		checkExclusion((client[0].trust > 0) + (client[1].trust > 0))
	:: else
	fi
}

inline disconnect(r) {
#ifdef NO_STICKINESS
	server[server[r].source].required[r] = 0;
#endif
	server[r].source = NOBODY
}

/* The server stops being a primary. Its data stays, and its clients' calls stay pending. */
inline stop(p) {
	server[p].primary = false;
	server[p].linger = 0;
	server[p].backing = 0;
#ifndef FLAPS
	server[p].uncalled = false;
#endif
	for (i : 0 .. SERVERS - 1) { when(connected(i, p), server[i].source = NOBODY) }
	for (i : 0 .. 1) { when(client[i].calling == p, client[i].sameEpoch = false) }
}

inline forgetRequired(p) {
	for (i : 0 .. SERVERS - 1) {
		server[p].required[i] = 0;
		server[p].known[i] = false
	}
}

/* A replica, or a former primary, connects to the newest primary and copies its data. It is not required yet. */
inline connect(r) {
	stop(r);
	forgetRequired(r);
	server[r].stalled = false;
	server[r].uncalled = false;
	for (i : 0 .. 1) { server[r].overtaken[i] = false }
	server[r].source = newest;
	replicate(newest, r)
}

/* A replica becomes required when it has caught up. */
inline require(r) {
	replicate(newest, r);
#ifdef MAJORITY
	server[newest].known[r] = true;
#endif
	server[newest].required[r] = STICKY
}

inline erase(p) {
	data[p].owner = NOBODY;
	data[p].expiry = 0;
	data[p].pause = 0;
	for (j : 0 .. 1) {
		data[p].hasPending[j] = false;
		data[p].hasWitnessed[j] = false
	}
}

/* Unless they confirm calls, the other servers no longer matter after the last fault. Forgetting them saves states. */
#define needsReplicas (CONFIRMATION || faults < FAULTS)

inline forgetReplicas() {
	for (i : 0 .. SERVERS - 1) {
		if
		:: !server[i].primary ->
			erase(i);
			server[i].uncalled = false;
			server[i].stalled = false;
			for (j : 0 .. 1) { server[i].overtaken[j] = false }
		:: else
		fi
	}
}

inline makePrimary(p) {
	faults++;
#ifdef FLAPS
	server[newest].stalled = true;
#endif
	newest = p;
	server[p].primary = true;
	server[p].stalled = false;
	for (i : 0 .. 1) { client[i].followed = false }
	when(!needsReplicas, forgetReplicas())
}

inline beginEpoch(p) {
	makePrimary(p);
	forgetRequired(p);
	for (i : 0 .. 1) { server[p].overtaken[i] = false }
#ifdef LONG_TTL
	/* A pause that begins later only withholds more, so these configurations need not wait for the first call. */
	atLeast(data[p].pause, SHORT_PAUSE)
#else
	server[p].uncalled = true
#endif
}

/* The exception to rule 1. The argument is what is left of the pause that began when the server started. */
inline countFromStartIfLocal(p, left) {
#ifdef LOCAL
	server[p].uncalled = false;
	atLeast(data[p].pause, left);
#endif
	skip
}

/*
 * The clients go back to a stalled primary. Its epoch has not ended, so there is no pause, and only a report by the
 * first caller can help. Both clients must therefore have something to report.
 */
#ifdef STRAGGLERS
#define mayReturnTo(p) (server[p].stalled)
#else
#define mayReturnTo(p) (server[p].stalled && client[0].followed && client[1].followed)
#endif

inline returnTo(p) {
	stop(newest);
	makePrimary(p)
}

/* A stopped primary's record of its required replicas no longer changes, so it tells who has all confirmed calls. */
#ifdef REQUIRED
#define overtime (server[newest].primary && LINGER != FOREVER -> LINGER : 0)
#define mayPromote(r) (server[newest].required[r] > overtime)
#elif defined(MAJORITY)
#define mayPromote(r) (server[newest].known[r])
#else
#define mayPromote(r) true
#endif

inline promote(r) {
	when(server[r].source != NOBODY, disconnect(r));
	if
	:: LINGER == 0 -> stop(newest)
	:: LINGER > 0 && LINGER != FOREVER && server[newest].primary -> server[newest].linger = LINGER
	:: else
	fi;
	beginEpoch(r);
#ifdef NO_PROMOTION_CHECK
	countFromStartIfLocal(r, 0) /* the replica has been up for long */
#endif
}

inline restart(p) {
	stop(p);
#ifndef FILES
	erase(p);
#endif
	beginEpoch(p);
	countFromStartIfLocal(p, START_PAUSE)
}

inline startSpare(p) {
	erase(p);
	server[p].spare = true;
	server[p].startPause = START_PAUSE
}

inline takeOver(p) {
	stop(newest);
	server[p].spare = false;
	beginEpoch(p);
	countFromStartIfLocal(p, server[p].startPause)
}

hidden byte s;

inline tick() {
	for (s : 0 .. SERVERS - 1) {
		countDown(data[s].expiry);
		when(data[s].expiry == 0, data[s].owner = NOBODY);
		countDown(data[s].pause);
		countDown(server[s].startPause);
		countDown(server[s].backing);
		for (i : 0 .. SERVERS - 1) {
			when(server[s].primary && !connected(i, s), countDown(server[s].required[i]))
		}
		when(server[s].linger == 1, stop(s));
		countDown(server[s].linger)
	}
	for (i : 0 .. 1) {
		countDown(client[i].trust);
		countDown(client[i].promised);
		countDown(client[i].pauseFromReply)
	}
}

#ifdef RESTARTS
#define mayRestart true
#else
#define mayRestart false
#endif

#ifdef REPLACEMENTS
#define mayStartSpare(p) (!server[p].primary && !server[p].spare && server[p].source == NOBODY)
#else
#define mayStartSpare(p) false
#endif

/* The majority is in touch only with the primary that it has chosen last. */
#ifdef MAJORITY
#define mayBeBacked (server[newest].primary)
#else
#define mayBeBacked false
#endif

#define clientSteps(c, p) \
	step(REPORTS && server[p].primary, call(c, p)) \
	step(server[p].primary, lease(c, p, 1)) \
	step(server[p].primary, lease(c, p, PERIOD)) \
	step(server[p].primary && mayConfirm(c, p), confirm(c, p)) \
	step(server[p].primary && data[p].owner == c, release(c, p))

#define serverSteps(p) \
	clientSteps(0, p) \
	clientSteps(1, p) \
	step(needsReplicas && p != newest && server[newest].primary && !connected(p, newest) && !server[p].spare, connect(p)) \
	step(server[p].source != NOBODY, replicate(server[p].source, p)) \
	step(server[p].source != NOBODY, disconnect(p)) \
	step(CONFIRMATION && connected(p, newest), require(p)) \
	step(faults < FAULTS && mayStartSpare(p), startSpare(p)) \
	step(faults < FAULTS && server[p].spare, takeOver(p)) \
	step(faults < FAULTS && mayReturnTo(p), returnTo(p)) \
	step(PROMOTIONS && faults < FAULTS && isCandidate(p) && p != newest && !server[p].primary && mayPromote(p), promote(p))

init {
	server[0].primary = true;
	do
	serverSteps(0)
	serverSteps(1)
#if SERVERS > 2
	serverSteps(2)
#endif
	step(mayBeBacked, server[newest].backing = SHORT_PAUSE)
	step(server[newest].primary, stop(newest))
	step(mayRestart && faults < FAULTS, restart(newest))
	step(true, tick())
	od
}
