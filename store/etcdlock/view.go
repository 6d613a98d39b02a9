package etcdlock

import (
	"context"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// A queueView is what one contender knows about the entries ahead of it. Its size depends on the contender's limit, but
// not on the length of the queue.
//
// Near the front of the queue, a view is complete: it has every entry that could block the contender. Further back it
// is partial, and has just enough entries to prove that the contender must wait. Entries join only at the back, so
// either statement stays true as long as deletions are applied to the view.
type queueView struct {
	position

	blockers queue
	holder   *entry // the front of the queue, for error messages; nil if it is unknown
}

// A position summarizes a view. It is stored in the contender's entry, so that a retry by any client can restore the
// view with a few lookups instead of a survey. The zero value means that nothing is known.
//
// Keys are given as by [entry.id].
type position struct {
	complete    bool
	crowded     bool   // the view is complete, but the contender is one reader among many; see maxWatchingReaders
	first, last string // the range of keys that contains the view's blockers; empty if it has none
	holderID    string
}

// granted is the position of an entry that is known to hold the lock.
var granted = position{complete: true}

// maxWatchingReaders limits the shared waiters that watch a whole queue. Any number of them can be next at once, and
// each would be told of every other one that gives up.
const maxWatchingReaders = 32

// watchesAll reports whether a waiter should watch every entry instead of just its blockers. It can then take the lock
// without another read, because the same ordered stream would first have reported the deletion of its own entry.
func (p position) watchesAll() bool { return p.complete && !p.crowded }

func (p position) String() string {
	extent := "partial"
	switch {
	case p.crowded:
		extent = "crowded"
	case p.complete:
		extent = "complete"
	}
	return strings.Join([]string{extent, p.first, p.last, p.holderID}, ",")
}

func parsePosition(text string) position {
	fields := strings.Split(text, ",")
	if len(fields) != 4 {
		return position{}
	}
	crowded := fields[0] == "crowded"
	return position{
		complete: crowded || fields[0] == "complete", crowded: crowded,
		first: fields[1], last: fields[2], holderID: fields[3],
	}
}

// A keyRange contains the keys from start up to but excluding end.
type keyRange struct{ start, end string }

func prefixRange(prefix string) keyRange { return keyRange{prefix, clientv3.GetPrefixRangeEnd(prefix)} }

// blockerRange returns the range that contains the blockers, given the key prefix of their queue.
func (p position) blockerRange(prefix string) keyRange {
	return keyRange{prefix + p.first, prefix + p.last + "\x00"}
}

// getAhead returns the operation that reads the entries in keys that are ahead of e. If e has no token because it has
// yet to join, all of them are.
func getAhead(e *entry, keys keyRange, opts ...clientv3.OpOption) clientv3.Op {
	opts = append(opts, clientv3.WithRange(keys.end))
	if e.token != 0 {
		opts = append(opts, clientv3.WithMaxCreateRev(e.token-1))
	}
	return clientv3.OpGet(keys.start, opts...)
}

// A survey is a set of reads that yields a view. etcd cannot look up keys by revision, so the server scans the whole
// queue, as it does for concurrency.Mutex, but it returns only a few entries.
type survey struct {
	reads []clientv3.Op // the first one finds the holder

	// choose selects the blockers from the results of the other reads.
	choose func(pages []*pb.ResponseOp) (blockers queue, complete bool)
}

// newSurvey returns the survey for e's lock mode.
//
// A partial view has one blocker to spare, where possible. The contender then obtains a complete view one hand-off
// before its own.
func newSurvey(e *entry) survey {
	all := prefixRange(e.prefix())
	largest := func(keys keyRange, order clientv3.SortTarget, n int) clientv3.Op {
		return getAhead(e, keys, clientv3.WithSort(order, clientv3.SortDescend), clientv3.WithLimit(int64(n)))
	}
	switch {
	case e.exclusive():
		return survey{[]clientv3.Op{getHolder(e), largest(all, clientv3.SortByCreateRevision, 2)}, chooseForExclusive}
	case e.shared():
		return survey{[]clientv3.Op{getHolder(e), largest(all, clientv3.SortByValue, 2)}, chooseForShared} // see entry.kind
	}
	size := 2*e.limit + 2
	return survey{[]clientv3.Op{
		getHolder(e),
		largest(keyRange{all.start, e.key}, clientv3.SortByKey, size),
		getAhead(e, keyRange{e.key, all.end}, clientv3.WithLimit(int64(size))),
	}, chooseForSemaphore}
}

// newFullSurvey returns a survey that reads every entry ahead of e. A shared contender needs it if there are
// semaphore entries in the queue, because then the other shared entries count too.
func newFullSurvey(e *entry) survey {
	return survey{
		reads:  []clientv3.Op{getHolder(e), getAhead(e, prefixRange(e.prefix()))},
		choose: func(pages []*pb.ResponseOp) (queue, bool) { return rangeQueue(pages[0]), true },
	}
}

// getHolder returns the operation that reads the front of the queue. Finding it takes a scan, which is not worth
// repeating for an error message, so a contender that has found it once only looks whether it is still there.
func getHolder(e *entry) clientv3.Op {
	if e.position.holderID != "" {
		return clientv3.OpGet(e.prefix()+e.position.holderID, clientv3.WithMaxCreateRev(e.token-1))
	}
	oldestFirst := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
	return getAhead(e, prefixRange(e.prefix()), oldestFirst, clientv3.WithLimit(1))
}

// chooseForExclusive is given the two nearest entries, and chooses the farther one.
func chooseForExclusive(pages []*pb.ResponseOp) (blockers queue, complete bool) {
	nearest := rangeQueue(pages[0])
	if len(nearest) < 2 {
		return nearest, true
	}
	return nearest[:1], false
}

// chooseForShared is given two entries: the most recent exclusive ones, or else semaphore entries, or else shared ones.
func chooseForShared(pages []*pb.ResponseOp) (blockers queue, complete bool) {
	found := rangeQueue(pages[0])
	writers := slices.DeleteFunc(slices.Clone(found), func(e *entry) bool { return !e.exclusive() })
	switch {
	case len(writers) == 2:
		return writers[:1], false
	case !slices.ContainsFunc(found, (*entry).semaphore):
		return writers, true
	case !hasMore(pages[0]):
		return found, true
	}
	return writers, false
}

// chooseForSemaphore is given the entries whose keys are closest to the contender's, on each side.
//
// A semaphore's permits are released in any order, so it takes as many entries as its limit to prove that a contender
// must wait. Any entries ahead of it will do, and adjacent keys can share one watch. Owners are random, so these
// entries are a sample of the queue ahead. By the time that too few are left, that queue has shrunk to less than half,
// which makes the number of surveys logarithmic in its length.
func chooseForSemaphore(pages []*pb.ResponseOp) (blockers queue, complete bool) {
	for _, page := range pages {
		if hasMore(page) {
			return rangeQueue(page), false
		}
	}
	return parseQueue(slices.Concat(pages[0].GetResponseRange().GetKvs(), pages[1].GetResponseRange().GetKvs())), true
}

func hasMore(page *pb.ResponseOp) bool { return page.GetResponseRange().GetMore() }

// view interprets the responses to s.reads, for the entry e that s was made for.
func (s survey) queueView(e *entry, responses []*pb.ResponseOp) *queueView {
	v := new(queueView)
	v.blockers, v.complete = s.choose(responses[1:len(s.reads)])
	queueLength := responses[1].GetResponseRange().GetCount()
	waitsForOneWriter := e.shared() && v.complete && len(v.blockers) == 1
	v.crowded = waitsForOneWriter && queueLength > maxWatchingReaders
	for _, blocker := range v.blockers {
		if v.first == "" || blocker.id() < v.first {
			v.first = blocker.id()
		}
		v.last = max(v.last, blocker.id())
	}
	v.holderID = e.position.holderID
	if front := rangeQueue(responses[0]); len(front) > 0 {
		v.holder = front[0]
		v.holderID = v.holder.id()
	}
	return v
}

// blocks reports whether v proves that a contender with the given limit must wait.
func (v *queueView) blocks(limit int) bool { return !v.blockers.admits(limit) }

// grants reports whether v proves that a contender with the given limit holds the lock.
func (v *queueView) grants(limit int) bool { return v.complete && v.blockers.admits(limit) }

// decides reports whether v, which may be nil, proves one or the other.
func (v *queueView) decides(limit int) bool { return v != nil && (v.complete || v.blocks(limit)) }

// maxProofLength keeps a transaction within etcd's default limit of 128 operations, even as part of a full batch.
const maxProofLength = 24

// proof returns a few entries whose existence shows that a contender with the given limit must wait. It returns nil if
// there are none, or if it takes too many, as for a large semaphore.
func (v *queueView) proof(limit int) queue {
	ahead := v.blockers
	// When a crowd gives up, the holder is the likeliest to stay.
	if v.holder != nil && (len(ahead) == 0 || v.holder.token < ahead[0].token) {
		ahead = slices.Concat(queue{v.holder}, ahead)
	}
	for n := 1; n <= min(len(ahead), maxProofLength); n++ {
		if !ahead[:n].admits(limit) {
			return ahead[:n]
		}
	}
	return nil
}

// apply removes a deleted entry from v.
func (v *queueView) apply(deletion *clientv3.Event) {
	v.blockers = slices.DeleteFunc(v.blockers, func(e *entry) bool { return e.deletedBy(deletion) })
	if v.holder != nil && v.holder.deletedBy(deletion) {
		v.holder = nil
	}
}

// heldError returns the [holdfast.ErrHeld] for a contender that v blocks.
func (v *queueView) heldError() error {
	switch {
	case v.holder != nil:
		return driver.HeldError(v.holder.label)
	case v.complete:
		return driver.HeldError(v.blockers[0].label)
	}
	return driver.ErrHeld
}

// survey returns a view that decides whether e holds the lock, and the revision at which it was read. It returns
// ErrLost if e no longer exists.
func (s *store) survey(ctx context.Context, e *entry) (v *queueView, revision int64, err error) {
	for _, next := range []func(*entry) survey{newSurvey, newFullSurvey} {
		survey := next(e)
		response, err := s.readIfExists(ctx, e, survey.reads)
		if err != nil {
			return nil, 0, err
		}
		v = survey.queueView(e, response.Responses)
		revision = response.Header.GetRevision()
		if v.decides(e.limit) {
			break
		}
	}
	return v, revision, nil
}

// readIfExists performs reads at a revision at which e exists, or returns ErrLost.
func (s *store) readIfExists(ctx context.Context, e *entry, reads []clientv3.Op) (txnResult, error) {
	result, err := s.cluster.commit(ctx, clientv3.OpTxn(e.exists(), reads, nil))
	if err == nil && !result.Succeeded {
		err = driver.ErrLost
	}
	return result, err
}
