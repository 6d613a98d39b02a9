//go:build linux && integration

package main

import "testing"

func TestCountRequests(t *testing.T) {
	const (
		grpcData = "\x00\x00\x01\x00\x00\x00\x00\x00\x01x"
		grpcAck  = "\x00\x00\x00\x04\x01\x00\x00\x00\x00"
	)
	for name, tt := range map[string]struct {
		protocol    protocol
		twoRequests string
	}{
		"Redis":      {redisProtocol, "*2\r\n$3\r\nGET\r\n$5\r\n*\r\n*1\r\n*1\r\n$4\r\nPING\r\n"},
		"HTTP":       {httpProtocol, "POST / HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}GET / HTTP/1.1\r\n\r\n"},
		"gRPC":       {grpcProtocol, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + grpcData + grpcAck + grpcData},
		"ZooKeeper":  {zookeeperProtocol, "\x00\x00\x00\x04abcd\x00\x00\x00\x01a"},
		"Hazelcast":  {hazelcastProtocol, "CP2\x07\x00\x00\x00\x00\xc0a\x06\x00\x00\x00\x00\x20\x06\x00\x00\x00\x00\xe0"},
		"PostgreSQL": {postgresProtocol, "\x00\x00\x00\x08\x00\x03\x00\x00B\x00\x00\x00\x05QS\x00\x00\x00\x04"},
		"MySQL":      {mysqlProtocol, "\x05\x00\x00\x00\x03DO 1\x01\x00\x00\x00\x0e"},
	} {
		got := 0
		for n := range len(tt.twoRequests) + 1 { // a measurement can end in the middle of a frame
			got = tt.protocol.count([][]byte{[]byte(tt.twoRequests[:n])})
		}
		if got != 2 {
			t.Errorf("%s: counted %d requests, want 2", name, got)
		}
	}
}
