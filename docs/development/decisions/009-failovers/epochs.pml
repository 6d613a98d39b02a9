/*
 * Rules 1, 2 and 4 for Redis: pauses, confirmation by required replicas, and reports of lost writes.
 *
 * Two clients compete for one exclusive lock on a primary with asynchronous replicas. Time advances in ticks, and any
 * number of steps can happen between two ticks. A call takes effect at once, and is confirmed later or never. A client
 * counts its lease from the call, so a call that is slow to arrive would only shorten the lease. Each call has a TTL of
 * its own, up to the grace period, and any time may pass before a new primary receives its first call.
 *
 * Each "safe" or "unsafe" line is a configuration that integration/models checks. README.md explains the notation.
 *
 * Condition 1: the promoted replica was required, and the old primary stops while it still is.
 *   safe:   a crash or a short split brain, twice               REQUIRED LINGER=1
 *   safe:   the same, once, with two replicas                   REQUIRED LINGER=1 SERVERS=3 FAULTS=1
 *   unsafe: nothing is confirmed                                NO_CONFIRMATION
 *   unsafe: only connected replicas are required                REQUIRED LINGER=1 NO_STICKINESS
 *   unsafe: acknowledgments are counted and not named           REQUIRED SERVERS=3 FAULTS=1 NO_NAMES
 *   unsafe: a later epoch can confirm a call                    REQUIRED NO_EPOCH_CHECK
 *   unsafe: the old primary keeps running                       REQUIRED LINGER=FOREVER
 *
 * Condition 2: one replica, and min-replicas-to-write 1.
 *   safe:   a split brain of any length, twice                  MIN_REPLICAS LINGER=FOREVER
 *   unsafe: each side of the split has a replica                MIN_REPLICAS LINGER=FOREVER SERVERS=3 FAULTS=1
 *
 * Condition 3: every client has the same grace=.
 *   safe:   any two losses                                      GRACE RESTARTS NO_CONFIRMATION
 *   safe:   the same with a short split brain, if none is late  GRACE RESTARTS NO_CONFIRMATION LINGER=2 PUNCTUAL
 *   unsafe: a late renewal, and expiry on the old primary       GRACE LINGER=2
 *   unsafe: the pause is no longer than the grace period        GRACE LINGER=2 PUNCTUAL NO_SHORT_PAUSE
 *   unsafe: an owner on record is exempt from the pause         GRACE NO_PAUSE_FOR_OWNER
 *
 * Condition 4: a witness of the loss reaches the new epoch in time.
 *   safe:   any two losses, and the holder is connected         HEARTBEATS RESTARTS NO_CONFIRMATION
 *   safe:   two restarts, and the rival knew the first epoch    VETERANS RESTARTS PROMOTIONS=0 PERIOD=3
 *   safe:   a primary that flaps, if both clients follow it     HEARTBEATS NO_CONFIRMATION FLAPS
 *   unsafe: clients do not report                               HEARTBEATS NO_REPORTS
 *   unsafe: the short pause counts from the server's start      HEARTBEATS RESTARTS PROMOTIONS=0 FAULTS=1 NO_WAIT_FOR_CALL
 *   unsafe: a report buys only the reporter's TTL               VETERANS RESTARTS PROMOTIONS=0 PERIOD=3 NO_FULL_PERIOD
 *   unsafe: a former primary counts from its epoch's start      HEARTBEATS NO_CONFIRMATION FLAPS NO_NEW_START
 *   unsafe: it counts from the reporter's latest reply          HEARTBEATS NO_CONFIRMATION FLAPS NO_IDLE_WITNESS
 *   unsafe: an epoch does not begin with a pause                HEARTBEATS NO_SHORT_PAUSE
 *   unsafe: an epoch forgets its predecessor's pause            HEARTBEATS NO_CONFIRMATION NO_INHERITED_PAUSE
 *   unsafe: a client stops reporting before it is confirmed     HEARTBEATS NO_CONFIRMATION NO_REPEATED_REPORTS
 *   unsafe: a restart, a silent holder and a new rival          RESTARTS PROMOTIONS=0
 *   unsafe: a stale replica, a silent holder and any rival      VETERANS
 *
 * The deployment and its faults:
 *   SERVERS       the number of servers
 *   FAULTS        the greatest number of promotions, restarts and returns
 *   PERIOD        the grace period, which is also the longest TTL; the short pause and the shortest TTL are one tick
 *   PROMOTIONS    a replica may be promoted, however stale it is
 *   REQUIRED      ...but only if it is required, and will be for as long as the old primary runs
 *   LINGER        the number of ticks that pass until a replaced primary stops, or FOREVER
 *   RESTARTS      the primary may restart without its data
 *   FLAPS         a replaced primary is only stalled, and the clients may return to it in its old epoch
 *   MIN_REPLICAS  min-replicas-to-write is 1
 *   GRACE         the clients set grace=, and so wait for the grace period in every epoch
 *   PUNCTUAL      no lease is renewed with less than the short pause left
 *   HEARTBEATS    a client that may have a lease reaches each new epoch within the short pause after its first call
 *   VETERANS      both clients have made a confirmed call before the first fault; otherwise either may be replaced
 *                 by a new process whenever it has no lease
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

/* Conditions 1 to 3 must hold without reports, and leaving them out keeps the state space small. */
#if (defined(HEARTBEATS) || defined(VETERANS)) && !defined(NO_REPORTS)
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
	byte fullPause;         /* what its pause would be after a report of lost writes */
	bool uncalled;          /* its epoch has not received a call yet */
	bool stalled;           /* it has been replaced, but not demoted */
	bool overtaken[2];      /* this client has heard from another primary since fullPause began */
	byte required[SERVERS]  /* ticks for which each replica would stay required if it went missing now */
}

typedef Client {
	byte trust;           /* ticks for which it relies on the lock */
	byte calling = NOBODY; /* the server that has applied its pending call */
	bool sameEpoch;       /* that server's epoch has not changed since */
	byte promised;        /* what trust becomes if that call is confirmed */
	bool witness;         /* it has a call to report */
	bool owesCall;        /* it had a lease at the latest fault, and has not called the newest primary since */
	bool followed;        /* the newest primary has confirmed one of its calls */
	byte longestTTL = 1;  /* only for NO_FULL_PERIOD */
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

/* Rule 4: a report starts the full pause. It counts from now if another primary has been running during this epoch. */
inline pauseForReport(c, p) {
	if
	:: server[p].overtaken[c] ->
#if defined(NO_IDLE_WITNESS)
		atLeast(server[p].fullPause, client[c].pauseFromReply);
#elif !defined(NO_NEW_START)
		server[p].fullPause = FULL_PAUSE;
#endif
		for (j : 0 .. 1) { server[p].overtaken[j] = false }
	:: else
	fi;
#ifdef NO_FULL_PERIOD
	atLeast(data[p].pause, server[p].fullPause - PERIOD + client[c].longestTTL)
#else
	atLeast(data[p].pause, server[p].fullPause)
#endif
}

/* Any call, such as a heartbeat. It reports a loss if the server lacks the client's latest confirmed call. */
inline call(c, p) {
	forgetCall(c);
	client[c].calling = p;
	client[c].sameEpoch = true;
	data[p].hasPending[c] = true;
	when(p == newest, client[c].owesCall = false);
#ifndef NO_WAIT_FOR_CALL
	when(server[p].uncalled, atLeast(data[p].pause, SHORT_PAUSE)); /* rule 1: it begins with the first call */
#endif
	server[p].uncalled = false;
#if REPORTS
	if
	:: client[c].witness && !data[p].hasWitnessed[c] ->
		pauseForReport(c, p);
#ifdef NO_REPEATED_REPORTS
		/* The client has reported, and considers the matter closed. */
		for (j : 0 .. SERVERS - 1) { data[j].hasWitnessed[c] = true }
#endif
	:: else
	fi;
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
#ifdef NO_FULL_PERIOD
		atLeast(client[c].longestTTL, ttl);
#endif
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

/* A new process, such as a cron job, takes the client's place. It knows of no earlier epoch. */
inline replaceClient(c) {
	forgetCall(c);
	client[c].witness = false;
	for (j : 0 .. SERVERS - 1) { data[j].hasWitnessed[c] = false }
}

#ifdef NO_EPOCH_CHECK
#define mayConfirm(c, p) (client[c].calling == p)
#else
#define mayConfirm(c, p) (client[c].calling == p && client[c].sameEpoch)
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
		:: else -> when(server[p].required[i] > 0, missing++)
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
#ifndef FLAPS
	server[p].fullPause = 0;
	server[p].uncalled = false;
#endif
	for (i : 0 .. SERVERS - 1) { when(connected(i, p), server[i].source = NOBODY) }
	for (i : 0 .. 1) { when(client[i].calling == p, client[i].sameEpoch = false) }
}

/* A replica, or a former primary, connects to the newest primary and copies its data. It is not required yet. */
inline connect(r) {
	stop(r);
	for (i : 0 .. SERVERS - 1) { server[r].required[i] = 0 }
	server[r].stalled = false;
	server[r].fullPause = 0;
	server[r].uncalled = false;
	for (i : 0 .. 1) { server[r].overtaken[i] = false }
	server[r].source = newest;
	replicate(newest, r)
}

/* A replica becomes required when it has caught up. */
inline require(r) {
	replicate(newest, r);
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
			server[i].fullPause = 0;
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
	for (i : 0 .. 1) {
#ifdef HEARTBEATS
		client[i].owesCall = (client[i].trust > 0);
#endif
		client[i].followed = false
	}
	when(!needsReplicas, forgetReplicas())
}

inline beginEpoch(p) {
	makePrimary(p);
	for (i : 0 .. SERVERS - 1) { server[p].required[i] = 0 }
	for (i : 0 .. 1) { server[p].overtaken[i] = false }
#ifdef NO_INHERITED_PAUSE
	data[p].pause = 0;
#endif
#ifdef GRACE
	atLeast(data[p].pause, FULL_PAUSE);
#endif
#if defined(HEARTBEATS) || defined(VETERANS)
	server[p].uncalled = true;
	server[p].fullPause = FULL_PAUSE;
#endif
#if defined(NO_WAIT_FOR_CALL) || !defined(HEARTBEATS) && !defined(VETERANS)
	/* Without reports, a pause that begins later only withholds more, so the other conditions need not model that. */
	atLeast(data[p].pause, SHORT_PAUSE)
#endif
}

/*
 * The clients go back to a stalled primary. Its epoch has not ended, so there is no short pause, and only a report by
 * the first caller can help. Both clients must therefore have something to report.
 */
#define mayReturnTo(p) (server[p].stalled && client[0].followed && client[1].followed)

inline returnTo(p) {
	stop(newest);
	makePrimary(p)
}

/* A stopped primary's record of its required replicas no longer changes, so it tells who has all confirmed calls. */
#ifdef REQUIRED
#define overtime (server[newest].primary && LINGER != FOREVER -> LINGER : 0)
#define mayPromote(r) (server[newest].required[r] > overtime)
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
	beginEpoch(r)
}

inline restartEmpty(p) {
	stop(p);
	erase(p);
	beginEpoch(p)
}

hidden byte s;

inline tick() {
	for (s : 0 .. SERVERS - 1) {
		countDown(data[s].expiry);
		when(data[s].expiry == 0, data[s].owner = NOBODY);
		countDown(data[s].pause);
		countDown(server[s].fullPause);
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

/* With heartbeats, no tick passes after an epoch's first call until the clients that may have a lease have called. */
#define isLate(c) (client[c].owesCall && client[c].trust > 0 && server[newest].primary && !server[newest].uncalled)

#ifdef RESTARTS
#define mayRestart true
#else
#define mayRestart false
#endif

#if defined(VETERANS) || defined(FLAPS)
#define mayReplace(c) false
#else
#define mayReplace(c) (client[c].witness && client[c].trust == 0)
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
	step(needsReplicas && p != newest && server[newest].primary && !connected(p, newest), connect(p)) \
	step(server[p].source != NOBODY, replicate(server[p].source, p)) \
	step(server[p].source != NOBODY, disconnect(p)) \
	step(CONFIRMATION && connected(p, newest), require(p)) \
	step(faults < FAULTS && mayReturnTo(p), returnTo(p)) \
	step(PROMOTIONS && faults < FAULTS && isCandidate(p) && p != newest && !server[p].primary && mayPromote(p), promote(p))

init {
	d_step {
		server[0].primary = true;
#ifdef VETERANS
		for (i : 0 .. 1) {
			client[i].witness = true;
			data[0].hasWitnessed[i] = true
		}
#endif
		skip
	}
	do
	serverSteps(0)
	serverSteps(1)
#if SERVERS > 2
	serverSteps(2)
#endif
	step(mayReplace(0), replaceClient(0))
	step(mayReplace(1), replaceClient(1))
	step(server[newest].primary, stop(newest))
	step(mayRestart && faults < FAULTS, restartEmpty(newest))
	step(!isLate(0) && !isLate(1), tick())
	od
}
