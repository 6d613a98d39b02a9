package hazelcastlock

import (
	"encoding/hex"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// unlicensed is how the open-source edition of 5.5 responds to a request for a CP group.
var unlicensed = message{
	{flagUnfragmented, make([]byte, responseHeaderLen)},
	{flagBegin, nil},
	{flagBegin, nil},
	{0, []byte{61, 0, 0, 0}},
	text("java.lang.UnsupportedOperationException"),
	text("CP subsystem is a licensed feature"),
	{flagEnd, nil},
	{flagEnd, nil},
}

func TestWireFormat(t *testing.T) {
	group := message{
		{flagBegin, nil}, {0, appendLong(appendLong(nil, uint64(0)), uint64(0x1122))}, text("default"), {flagEnd, nil},
	}
	uid, _ := hex.DecodeString("007766554433221100ffeeddccbbaa9988")
	c := &contender{session: &session{group: group, id: 7}, name: "lock", threadID: 9}
	const want = "3f00000000c0000207000100000000000000ffffffff07000000000000000900000000000000007766554433221100ffeeddcc" +
		"bbaa9988dc05000000000000060000000010160000000000000000000000000022110000000000000d000000000064656661756c7406" +
		"00000000080a00000000206c6f636b"
	if got := hex.EncodeToString(c.request(opTryLock, uuid(uid), appendLong(nil, int64(1500))...).encode(1)); got != want {
		t.Errorf("tryLock:\n%s, want\n%s", got, want)
	}
	if err := unlicensed.err(); !errors.Is(err, driver.ErrUnsupported) {
		t.Error(err)
	}
}

// A new cluster at the same addresses reuses session IDs, so it must never receive an old session's requests.
func TestReplacedCluster(t *testing.T) {
	sess, c := &session{clusterID: "old", confirmedAt: driver.Now()}, &conn{clusterID: "new"}
	s := &store{ttl: time.Hour, session: sess, lastDial: &dialAttempt{conn: c, done: make(chan struct{})}}
	close(s.lastDial.done)
	if s.checkCluster(c) == nil {
		t.Error("accepted another cluster while the session is still trusted")
	}
	sess.confirmedAt = sess.confirmedAt.Add(-s.ttl)
	if err := s.checkCluster(c); err != nil {
		t.Errorf("after one TTL: %v", err)
	}
	if err := s.heartbeat(t.Context(), sess, 0); !errors.Is(err, errSessionExpired) {
		t.Errorf("heartbeat = %v, want %v", err, errSessionExpired)
	}
}

// fakeMember returns a connection to a member that ignores all requests, sends data, and disconnects.
func fakeMember(data []byte) *conn {
	client, server := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, server) }()
	go func() {
		_, _ = server.Write(data)
		_ = server.Close()
	}()
	return newConn(client)
}

// FuzzResponses checks that no input causes a panic or leaves a call unfinished.
func FuzzResponses(f *testing.F) {
	f.Add(unlicensed.encode(1))
	f.Add(newRequest(1, make([]byte, 9), unlicensed[1:]...).encode(2))
	f.Add(append(newRequest(1, appendLong(nil, int64(7))).encode(1), 1, 0, 0, 0, 0, 0))
	f.Fuzz(func(t *testing.T, data []byte) {
		c := fakeMember(data)
		var calls []*call
		for range 3 {
			calls = append(calls, c.send(newRequest(opHeartbeat, nil), &call{}))
		}
		c.readLoop()
		for _, r := range calls {
			if m, err := r.wait(t.Context()); err == nil {
				_, _, _ = m.group()
				_, _ = m.long(8), m.boolean()
			}
		}
		c = fakeMember(data)
		_ = c.authenticate(newUUID(), "dev", "", "")
		c.close(net.ErrClosed)
	})
}
