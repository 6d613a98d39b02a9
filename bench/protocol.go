//go:build linux && integration

package main

import (
	"bytes"
	"encoding/binary"
	"strconv"
)

// A protocol finds the requests in the data that a client sends. Counting them on the wire treats all libraries alike,
// and includes pipelined requests, subscriptions and keepalives.
type protocol struct {
	preamble int // bytes before the first frame
	header   int // bytes that frame needs

	// frame returns the size of the frame at the start of data, and whether it counts as a request.
	frame func(data []byte) (size int, request bool)
}

// count returns the number of requests in streams, each of which begins at the start of a connection.
func (p protocol) count(streams [][]byte) int {
	requests := 0
	for _, data := range streams {
		for offset := p.preamble; offset+p.header <= len(data); {
			size, request := p.frame(data[offset:])
			offset += max(size, p.header)
			if request {
				requests++
			}
		}
	}
	return requests
}

var crlf = []byte("\r\n")

// redisProtocol counts commands. A script is one command.
var redisProtocol = protocol{header: 1, frame: func(data []byte) (int, bool) {
	line, _, _ := bytes.Cut(data, crlf)
	size := len(line) + len(crlf)
	if data[0] == '$' {
		length, _ := strconv.Atoi(string(line[1:]))
		size += length + len(crlf)
	}
	return size, data[0] == '*'
}}

// httpProtocol counts HTTP/1.1 request lines.
var httpProtocol = protocol{header: 1, frame: func(data []byte) (int, bool) {
	line, _, _ := bytes.Cut(data, crlf)
	return len(line) + len(crlf), bytes.HasSuffix(line, []byte(" HTTP/1.1"))
}}

// grpcProtocol counts nonempty HTTP/2 DATA frames. Each carries one small message of a call or stream.
var grpcProtocol = protocol{preamble: 24, header: 9, frame: func(data []byte) (int, bool) {
	const dataFrame = 0
	length := int(binary.BigEndian.Uint32(data) >> 8)
	return 9 + length, data[3] == dataFrame && length > 0
}}

// zookeeperProtocol counts packets.
var zookeeperProtocol = protocol{header: 4, frame: func(data []byte) (int, bool) {
	return 4 + int(binary.BigEndian.Uint32(data)), true
}}

// hazelcastProtocol counts the final frame of each message.
var hazelcastProtocol = protocol{preamble: 3, header: 6, frame: func(data []byte) (int, bool) {
	const finalFlag = 1 << 13
	return int(binary.LittleEndian.Uint32(data)), binary.LittleEndian.Uint16(data[4:])&finalFlag != 0
}}

// postgresProtocol counts startup, Query and Sync messages.
var postgresProtocol = protocol{header: 5, frame: func(data []byte) (int, bool) {
	if data[0] == 0 { // startup messages have no type byte
		return int(binary.BigEndian.Uint32(data)), true
	}
	return 1 + int(binary.BigEndian.Uint32(data[1:])), data[0] == 'Q' || data[0] == 'S'
}}

// mysqlProtocol counts packets.
var mysqlProtocol = protocol{header: 4, frame: func(data []byte) (int, bool) {
	return 4 + int(binary.LittleEndian.Uint32(data)&0xffffff), true
}}
