package main

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

func TestDropsAcquiresAbandonedDuringPause(t *testing.T) {
	t.Parallel()
	p := startDaemon(t, "--store", "memory://")
	resume := p.Pause()
	const body = `{"name":"abandoned","request_id":"1"}`
	request := fmt.Sprintf("POST /v1/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	var conns []net.Conn
	for range 20 {
		conn := send(t, p.Addr(), request)
		must(t, conn.(*net.TCPConn).CloseWrite())
		conns = append(conns, conn)
	}
	resume()
	for _, conn := range conns {
		receive(conn)
	}
	if locks := p.get("/v1/locks"); strings.Contains(locks, "abandoned") {
		t.Errorf("the lock was granted: %s", locks)
	}
}
