/*
 * Rule 3 for Redis: a hand-off by notification, which no replica confirms.
 *
 * Three clients queue for one exclusive lock on a primary. Its replica is promoted at any moment, and the old primary
 * keeps running, although it can confirm nothing more. Each client can send any request to either of them.
 *
 *   safe:   all three rules
 *   unsafe: a waiter trusts an unconfirmed entry                NO_CONFIRMED_ENTRY
 *   unsafe: a ticket survives the removal of another entry      NO_REMOVAL_IN_TICKET
 *   unsafe: a ticket survives the epoch                         NO_EPOCH_IN_TICKET
 *   unsafe: the new primary skips a waiter of the old one       NO_INHERITED_WAITERS
 */

#include "common.pml"

#define CLIENTS 3
#define LAST (CLIENTS - 1)
#define OLD 0
#define NEW 1

typedef Queue {
	byte entry[CLIENTS] = NOBODY; /* clients, in order of arrival */
	bool granted                  /* the first one has been given the lock */
}

typedef Client {
	bool holds;
	bool done;
	bool confirmed;  /* its latest request was confirmed, and that entry has not expired */
	bool movedOn;    /* its latest request went to the new primary */
	bool ticket[2]   /* this server's notification would carry the ticket of that request's reply */
}

Queue queue[2];
Client client[CLIENTS];
bool promoted;

/*
 * The model needs no clock. A client stops relying on an entry before that entry expires, so an entry can be removed
 * by expiry exactly if it is not one on which its client relies.
 */
bool reliesOn[2 * CLIENTS];
#define relies(c, s) reliesOn[(s) * CLIENTS + (c)]

hidden byte i, position, head;

/* Finds the client's entry, or else the first free position. */
inline find(c, s) {
	position = 0;
	do
	:: position < LAST && queue[s].entry[position] != c && queue[s].entry[position] != NOBODY -> position++
	:: else -> break
	od;
	skip
}

inline remove(c, s) {
	find(c, s);
	if
	:: queue[s].entry[position] == c ->
		when(position == 0, queue[s].granted = false);
		for (i : position .. LAST - 1) { queue[s].entry[i] = queue[s].entry[i + 1] }
		queue[s].entry[LAST] = NOBODY
	:: else
	fi
}

/* Removes a contender that has not asked for it. Rule 2: that voids every ticket. */
inline expel(c, s) {
	remove(c, s);
#ifdef NO_REMOVAL_IN_TICKET
	client[c].ticket[s] = false
#else
	for (i : 0 .. LAST) { client[i].ticket[s] = false }
#endif
}

inline replicate() {
	for (i : 0 .. LAST) {
		queue[NEW].entry[i] = queue[OLD].entry[i];
		client[i].ticket[NEW] = client[i].ticket[OLD]
	}
	queue[NEW].granted = queue[OLD].granted
}

inline grant(c) {
	client[c].holds = true;
	checkExclusion(client[0].holds + client[1].holds + client[2].holds)
}

inline lapse(c) {
	client[c].holds = false;
	client[c].confirmed = false;
	relies(c, OLD) = false;
	relies(c, NEW) = false
}

/* A waiter creates or refreshes its entry. The old primary can have that confirmed only before the promotion. */
inline request(c, s, isConfirmed) {
	lapse(c);
	find(c, s);
	queue[s].entry[position] = c;
	client[c].movedOn = (s == NEW);
	client[c].ticket[s] = true;
#ifndef NO_EPOCH_IN_TICKET
	client[c].ticket[1 - s] = false;
#endif
	if
	:: isConfirmed ->
		client[c].confirmed = true;
		relies(c, s) = true;
		if
		:: s == OLD ->
			replicate();
			relies(c, NEW) = true
		:: else
		fi;
		when(queue[s].entry[0] == c && queue[s].granted, grant(c))
#ifdef NO_CONFIRMED_ENTRY
	:: else ->
		client[c].confirmed = true;
		relies(c, s) = true
#else
	:: else
#endif
	fi
}

/* The client releases the lock or gives up its place, and does not return. */
inline leave(c, s) {
	lapse(c);
	client[c].done = true;
	client[c].movedOn = false;
	client[c].ticket[OLD] = false;
	client[c].ticket[NEW] = false;
	remove(c, s)
}

#define isUp(s) (s == OLD || promoted)
#define mayAdvance(s) (isUp(s) && queue[s].entry[0] != NOBODY && !queue[s].granted)

/* Rules 1 and 2: the waiter trusts a notification only with a confirmed entry and the expected ticket. */
inline handOff(s) {
	queue[s].granted = true;
	head = queue[s].entry[0];
	when(client[head].confirmed && client[head].ticket[s], grant(head))
}

/* Rule 3: a server skips only those waiters for lack of a subscriber that have called it in its own epoch. */
#ifdef NO_INHERITED_WAITERS
#define maySkip(s) mayAdvance(s)
#else
#define maySkip(s) (mayAdvance(s) && (s == OLD || client[queue[s].entry[0]].movedOn))
#endif

inline skipWaiter(s) {
	head = queue[s].entry[0];
	expel(head, s)
}

inline promote() {
	promoted = true;
#ifndef NO_EPOCH_IN_TICKET
	for (i : 0 .. LAST) { client[i].ticket[NEW] = false }
#endif
}

#define isWaiting(c) (!client[c].done && !client[c].holds)
#define isQueued(c, s) (queue[s].entry[0] == c || queue[s].entry[1] == c || queue[s].entry[2] == c)

#define clientSteps(c) \
	step(isWaiting(c) && !promoted, request(c, OLD, true)) \
	step(isWaiting(c), request(c, OLD, false)) \
	step(isWaiting(c) && promoted, request(c, NEW, true)) \
	step(!client[c].done, leave(c, OLD)) \
	step(!client[c].done && promoted, leave(c, NEW)) \
	step(client[c].confirmed, lapse(c)) \
	step(isQueued(c, OLD) && !relies(c, OLD), expel(c, OLD)) \
	step(isQueued(c, NEW) && !relies(c, NEW) && promoted, expel(c, NEW))

#define serverSteps(s) \
	step(mayAdvance(s), handOff(s)) \
	step(mayAdvance(s), queue[s].granted = true) /* the notification is lost */ \
	step(maySkip(s), skipWaiter(s))

init {
end: /* it is no deadlock if all clients have left */
	do
	clientSteps(0)
	clientSteps(1)
	clientSteps(2)
	serverSteps(OLD)
	serverSteps(NEW)
	step(!promoted, replicate())
	step(!promoted, promote())
	od
}
