package hazelcastlock

import (
	"bufio"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

// refusal is what a member of the open edition of 5.5 answers to a request for a CP group.
var refusal = message{
	{flagWhole, make([]byte, answerHead)},
	{flagBegin, nil},
	{flagBegin, nil},
	{0, []byte{61, 0, 0, 0}},
	text("java.lang.UnsupportedOperationException"),
	text("CP subsystem is a licensed feature"),
	{flagEnd, nil},
	{flagEnd, nil},
}

func TestRequest(t *testing.T) {
	group := message{
		{flagBegin, nil}, {0, appendLong(appendLong(nil, uint64(0)), uint64(0x1122))}, text("default"), {flagEnd, nil},
	}
	uid, _ := hex.DecodeString("007766554433221100ffeeddccbbaa9988")
	p := &party{session: &session{group: group, id: 7}, name: "lock", thread: 9}
	const want = "3f00000000c0000207000100000000000000ffffffff07000000000000000900000000000000007766554433221100ffeeddcc" +
		"bbaa9988dc05000000000000060000000010160000000000000000000000000022110000000000000d000000000064656661756c7406" +
		"00000000080a00000000206c6f636b"
	if got := hex.EncodeToString(p.tryLock(uuid(uid), 1500).encode(1)); got != want {
		t.Errorf("tryLock:\n%s, want\n%s", got, want)
	}
	if err := refusal.err(); !errors.Is(err, driver.ErrUnsupported) {
		t.Error(err)
	}
}

// The members of a new cluster at the old addresses give the old numbers of sessions again.
func TestNewCluster(t *testing.T) {
	s := &Store{conn: &conn{cluster: "new"}}
	if _, err := s.ask(t.Context(), &session{cluster: "old"}, request(opHeartbeat, nil)); !errors.Is(err, errOver) {
		t.Errorf("a request in the session of another cluster: %v, want %v", err, errOver)
	}
}

// member gives a connection to a member that says something, whatever it is asked, and goes.
func member(says []byte) net.Conn {
	here, there := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, there) }()
	go func() {
		_, _ = there.Write(says)
		_ = there.Close()
	}()
	return here
}

// A connection takes any bytes without harm, and ends all calls.
func FuzzAnswers(f *testing.F) {
	f.Add(refusal.encode(1))
	f.Add(request(1, make([]byte, 9), refusal[1:]...).encode(2)) // a lock that comes late
	f.Add(append(request(1, appendLong(nil, int64(7))).encode(1), 1, 0, 0, 0, 0, 0))
	f.Fuzz(func(t *testing.T, answers []byte) {
		s := &Store{ctx: t.Context(), login: func() (string, string, error) { return "", "", nil }}
		x := &session{}
		calls := map[uint64]*call{1: newCall(x), 2: newCall(x), 3: newCall(x)}
		calls[2].party = &party{session: x, over: true}
		all := slices.Collect(maps.Values(calls))
		c := &conn{store: s, net: member(answers), calls: calls, last: 3}
		c.serve(bufio.NewReader(c))
		for _, r := range all {
			if m, err := r.wait(t.Context()); err == nil {
				_, _, _ = m.group()
			}
		}
		c = &conn{store: s, net: member(answers)}
		_ = s.authenticate(c, bufio.NewReader(c))
		_ = c.net.Close()
	})
}
