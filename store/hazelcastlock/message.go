package hazelcastlock

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"

	"github.com/holdfast-go/holdfast/driver"
)

// Message types, as defined by the Hazelcast Open Binary Client Protocol, version 2.
const (
	opAuthenticate  = 0x000100
	opCreateGroup   = 0x1e0100
	opCreateSession = 0x1f0100
	opCloseSession  = 0x1f0200
	opHeartbeat     = 0x1f0300
	opTryLock       = 0x070200
	opUnlock        = 0x070300
)

// Frame flags.
const (
	flagUnfragmented = 0xc000 // set on the first frame of an unfragmented message
	flagFinal        = 0x2000 // set on the last frame
	flagBegin        = 0x1000
	flagEnd          = 0x0800
	flagNull         = 0x0400
)

// frame is a part of a message. The first frame holds all fixed-size fields, and each string has its own frame.
type frame struct {
	flags uint16
	data  []byte
}

// message is a request or a response.
type message []frame

// maxMessage bounds the size of a response. The largest expected one lists the members and partitions.
const maxMessage = 1 << 22

// responseHeaderLen is the size of the message type, correlation ID and backup count that begin a response.
const responseHeaderLen = 4 + 8 + 1

// newRequest builds a message from its fixed-size fields and remaining frames. The correlation ID is set by encode.
func newRequest(op uint32, fields []byte, rest ...frame) message {
	header := binary.LittleEndian.AppendUint32(make([]byte, 0, 64), op)
	header = binary.LittleEndian.AppendUint64(header, 0)
	header = binary.LittleEndian.AppendUint32(header, 1<<32-1) // no partition
	return append(message{{flagUnfragmented, append(header, fields...)}}, rest...)
}

func text(s string) frame { return frame{0, []byte(s)} }

func nullableText(s string) frame {
	if s == "" {
		return frame{flagNull, nil}
	}
	return text(s)
}

func appendLong[T int64 | uint64](b []byte, v T) []byte {
	return binary.LittleEndian.AppendUint64(b, uint64(v))
}

// uuid is a UUID in wire format: a null flag followed by 16 bytes.
type uuid [17]byte

func newUUID() uuid {
	return uuid(appendLong(appendLong([]byte{0}, rand.Uint64()), rand.Uint64()))
}

// encode sets the correlation ID and returns the message in wire format.
func (m message) encode(id uint64) []byte {
	binary.LittleEndian.PutUint64(m[0].data[4:], id)
	b := make([]byte, 0, 256)
	for i, f := range m {
		if i == len(m)-1 {
			f.flags |= flagFinal
		}
		b = binary.LittleEndian.AppendUint32(b, uint32(6+len(f.data)))
		b = append(binary.LittleEndian.AppendUint16(b, f.flags), f.data...)
	}
	return b
}

// readMessage reads one message, and verifies that it has a complete header.
func readMessage(in io.Reader) (message, error) {
	var m message
	header := make([]byte, 6)
	remaining := maxMessage
	for {
		if _, err := io.ReadFull(in, header); err != nil {
			return nil, err
		}
		size := int(binary.LittleEndian.Uint32(header))
		flags := binary.LittleEndian.Uint16(header[4:])
		if size < len(header) || size > remaining {
			return nil, errors.New("invalid response size")
		}
		remaining -= size
		f := frame{flags &^ flagFinal, make([]byte, size-len(header))}
		if _, err := io.ReadFull(in, f.data); err != nil {
			return nil, err
		}
		m = append(m, f)
		if flags&flagFinal == 0 {
			continue
		}
		if len(m[0].data) < responseHeaderLen {
			return nil, errors.New("truncated response header")
		}
		return m, nil
	}
}

func (m message) id() uint64 { return binary.LittleEndian.Uint64(m[0].data[4:]) }

// long returns the 64-bit field at the given offset after the header, or 0 if the response is too short.
func (m message) long(offset int) int64 {
	if b := m[0].data[responseHeaderLen:]; len(b) >= offset+8 {
		return int64(binary.LittleEndian.Uint64(b[offset:]))
	}
	return 0
}

// boolean returns the value of a response that consists of one boolean.
func (m message) boolean() bool {
	return len(m[0].data) > responseHeaderLen && m[0].data[responseHeaderLen] != 0
}

// group decodes a response that contains a CP group, and returns the group's ID in wire format and its name.
func (m message) group() (id message, name string, err error) {
	if len(m) < 5 || m[1].flags&flagBegin == 0 || m[len(m)-1].flags&flagEnd == 0 {
		return nil, "", errors.New("hazelcast: response contains no CP group")
	}
	return slices.Clone(m[1:]), string(m[3].data), nil
}

// err returns the error in a response, without its chain of causes, or nil.
func (m message) err() error {
	switch {
	case binary.LittleEndian.Uint32(m[0].data) != 0:
		return nil
	case len(m) < 6 || len(m[3].data) < 4:
		return errors.New("hazelcast: unknown error")
	}
	code := binary.LittleEndian.Uint32(m[3].data)
	return &serverError{code, fmt.Sprintf("%.200s: %.500s", m[4].data, m[5].data)}
}

// serverError is an error returned by a member.
type serverError struct {
	code uint32
	text string
}

func (e *serverError) Error() string { return fmt.Sprintf("hazelcast: error %d: %s", e.code, e.text) }

// Conditions that the driver handles itself.
var (
	errSessionExpired = errors.New("hazelcast: session expired")
	errNotOwner       = errors.New("hazelcast: not the lock owner")
	errWaitCanceled   = errors.New("hazelcast: wait canceled")
)

// Is classifies the protocol's error codes. After [holdfast.ErrUnavailable], the outcome of the request is unknown.
func (e *serverError) Is(target error) bool {
	switch e.code {
	case 85, 89: // session expired, CP group destroyed
		return target == errSessionExpired
	case 86: // wait key canceled
		return target == errWaitCanceled
	case 26: // illegal monitor state
		return target == errNotOwner
	case 61: // unsupported operation
		return target == driver.ErrUnsupported
	case 3, 64, 65: // authentication, access control, login
		return target == driver.ErrDenied || target == driver.ErrRefused || target == driver.ErrUnavailable
	case 20, 44: // overload, rejected execution
		return target == driver.ErrRefused || target == driver.ErrUnavailable
	case 8, 19, 33, 39, 53, 62, 79, 82, // membership changes
		22, 38, 47, 50, 52, 54, // network errors and timeouts
		46,                 // other retryable errors
		80, 90, 91, 92, 93: // Raft leader changes
		return target == driver.ErrUnavailable
	default:
		return false
	}
}
