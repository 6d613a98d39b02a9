package quota

import (
	"container/heap"
	"container/list"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	// newcomerRoom is how many connections may be open beyond the limit while they have not authenticated. The daemon
	// can tell a renewal from a flood only after reading the request, so there must always be room for one more.
	newcomerRoom = 1000

	// minResidence protects a connection whose first request or last response is still on its way.
	minResidence = 250 * time.Millisecond

	evictionRetryDelay = 5 * time.Millisecond
)

var errEvicted = errors.New("closed an anonymous or idle connection to make room for a new one; see --max-connections")

// Listen returns a listener whose connections are in the meter's table. When that is full, Accept closes an anonymous
// or idle connection, and may wait briefly for one to be old enough. Anonymous connections also share a limited part of
// the CPU; see socket.Read. TLS must be layered on top of the result.
func (m *Meter) Listen(l net.Listener) net.Listener { return &listener{l, m} }

// Connections returns how many connections are open, how many of those have not authenticated, and the limit.
func (m *Meter) Connections() (open, anonymous, limit int) {
	t := &m.sockets
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open, t.anonymous.size, t.limit
}

type listener struct {
	net.Listener
	meter *Meter
}

func (l *listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	s := &socket{Conn: conn, table: &l.meter.sockets, gone: make(chan struct{})}
	for {
		added, victim, caller := s.table.add(s)
		if victim != nil {
			_ = victim.Close()
			l.meter.rejections.add(caller, evicted, errEvicted, "remote", victim.RemoteAddr().String())
		}
		if added {
			return s, nil
		}
		// Later connections wait in the kernel's backlog.
		time.Sleep(evictionRetryDelay) //nolint:forbidigo // Accept has no context
	}
}

// A socket is a connection from [Meter.Listen]. It is anonymous until its first request is admitted, and then
// alternates between busy and idle. Behind a proxy, each of its requests may have a different caller.
type socket struct {
	net.Conn
	table *socketTable
	gone  chan struct{} // closed when the socket leaves the table

	admitted  atomic.Bool // it has been charged to a caller at least once
	hadPermit atomic.Bool
	permit    atomic.Pointer[time.Timer] // non-nil while it has a permit, which the timer releases

	// These fields are guarded by socketTable.mu.
	closed  bool
	charges int            // more than one with HTTP/2
	group   *group         // nil while the socket is busy or closed
	element *list.Element  // in group.sockets
	since   driver.Instant // when it joined the group
}

// socketOf returns the socket that conn is or wraps, or nil.
func socketOf(conn net.Conn) *socket {
	for {
		switch c := conn.(type) {
		case *socket:
			return c
		case interface{ NetConn() net.Conn }:
			conn = c.NetConn()
		default:
			return nil
		}
	}
}

// NetConn returns the underlying connection.
func (s *socket) NetConn() net.Conn { return s.Conn }

// Close implements [net.Conn].
func (s *socket) Close() error {
	s.releasePermit()
	s.table.mu.Lock()
	s.table.remove(s)
	s.table.mu.Unlock()
	return s.Conn.Close()
}

// A socketTable bounds the daemon's open connections, on all its listeners.
type socketTable struct {
	limit int // on authenticated connections
	room  int // for anonymous ones, in addition to what the others leave unused

	permits chan struct{} // has a value for each one in use; nil if there are no anonymous peers to restrain

	mu        sync.Mutex
	open      int
	anonymous pool // grouped by the peer's network
	idle      pool // grouped by the caller of the latest request
}

// setCapacity leaves a quarter of the process's file descriptors to the store.
func (t *socketTable) setCapacity(maxConnections, files int) {
	available := max(files/4*3, 4)
	t.room = min(newcomerRoom, available/4)
	t.limit = min(maxConnections, available-t.room)
}

// add tries to add an anonymous socket. If it has removed a victim to make room, the caller must close that. The
// victim's caller is empty if it was anonymous.
func (t *socketTable) add(s *socket) (added bool, victim *socket, caller string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open >= t.limit+t.room {
		// Busy sockets never exceed the limit, so the chosen pool is not empty.
		from := &t.anonymous
		if t.anonymous.size < t.room {
			from = &t.idle
		}
		largest := from.groups[0]
		victim = largest.oldest()
		if driver.Now().Sub(victim.since) < minResidence {
			return false, nil, ""
		}
		if from == &t.idle {
			caller = largest.key
		}
		t.remove(victim)
	}
	t.open++
	t.anonymous.join(s, networkOf(s.RemoteAddr()))
	return true, victim, caller
}

// remove requires t.mu.
func (t *socketTable) remove(s *socket) {
	if !s.closed {
		s.closed = true
		close(s.gone)
		t.open--
		s.leaveGroup()
	}
}

func (t *socketTable) markBusy(s *socket) {
	if s == nil {
		return
	}
	s.admitted.Store(true)
	s.releasePermit()
	t.mu.Lock()
	defer t.mu.Unlock()
	s.charges++
	s.leaveGroup()
}

func (t *socketTable) markIdle(s *socket, caller string) {
	if s == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s.charges--
	if s.charges == 0 && !s.closed {
		t.idle.join(s, caller)
	}
}

func (t *socketTable) idleCount(caller string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g := t.idle.byKey[caller]; g != nil {
		return g.sockets.Len()
	}
	return 0
}

// networkOf identifies a peer by its IPv4 address or, since one host can have a whole subnet, its IPv6 /64.
func networkOf(address net.Addr) string {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return ""
	}
	if v4 := tcp.IP.To4(); v4 != nil {
		return string(v4)
	}
	return string(tcp.IP.Mask(net.CIDRMask(64, 128)))
}

// A pool holds sockets that may be evicted. The next victim is the oldest socket of the largest group, so a flood
// displaces its own connections first.
type pool struct {
	size   int
	byKey  map[string]*group
	groups groupHeap
}

type group struct {
	pool    *pool
	key     string
	index   int       // in pool.groups
	sockets list.List // of *socket, oldest first; never empty

	// These are the queues for a socket's first permit and for later ones. Each has a value while its head is waiting
	// for socketTable.permits.
	arriving, continuing chan struct{}
}

func (g *group) oldest() *socket {
	s, _ := g.sockets.Front().Value.(*socket)
	return s
}

func (p *pool) join(s *socket, key string) {
	g, exists := p.byKey[key]
	if !exists {
		g = &group{pool: p, key: key, arriving: make(chan struct{}, 1), continuing: make(chan struct{}, 1)}
	}
	s.group = g
	s.element = g.sockets.PushBack(s)
	s.since = driver.Now()
	p.size++
	if exists {
		heap.Fix(&p.groups, g.index)
		return
	}
	if p.byKey == nil {
		p.byKey = map[string]*group{}
	}
	p.byKey[key] = g
	heap.Push(&p.groups, g)
}

func (s *socket) leaveGroup() {
	g := s.group
	if g == nil {
		return
	}
	s.group = nil
	g.pool.size--
	if g.sockets.Len() == 1 {
		heap.Remove(&g.pool.groups, g.index)
		delete(g.pool.byKey, g.key)
		return
	}
	g.sockets.Remove(s.element)
	heap.Fix(&g.pool.groups, g.index)
}

// groupHeap implements [heap.Interface], with the largest group first.
type groupHeap []*group

func (h *groupHeap) Len() int { return len(*h) }

func (h *groupHeap) Less(i, j int) bool {
	a := (*h)[i]
	b := (*h)[j]
	if a.sockets.Len() != b.sockets.Len() {
		return a.sockets.Len() > b.sockets.Len()
	}
	return a.oldest().since < b.oldest().since
}

func (h *groupHeap) Swap(i, j int) {
	groups := *h
	groups[i], groups[j] = groups[j], groups[i]
	groups[i].index = i
	groups[j].index = j
}

func (h *groupHeap) Push(value any) {
	g, _ := value.(*group)
	g.index = len(*h)
	*h = append(*h, g)
}

func (h *groupHeap) Pop() any {
	last := len(*h) - 1
	g := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return g
}
