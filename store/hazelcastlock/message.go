package hazelcastlock

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/holdfast-go/holdfast/driver"
)

// The requests that are sent, by their numbers in the protocol.
const (
	opAuthenticate  = 0x000100
	opCreateGroup   = 0x1e0100
	opCreateSession = 0x1f0100
	opCloseSession  = 0x1f0200
	opHeartbeat     = 0x1f0300
	opTryLock       = 0x070200
	opUnlock        = 0x070300
)

// The flags of a frame.
const (
	flagWhole = 0xc000 // of the first frame: the message is not a fragment
	flagFinal = 0x2000 // of the last frame
	flagBegin = 0x1000
	flagEnd   = 0x0800
	flagNull  = 0x0400
)

// frame is a part of a message. The first one has all numbers; each text has a frame of its own.
type frame struct {
	flags uint16
	data  []byte
}

// message is a request or an answer.
type message []frame

// maxMessage is more than any answer should have: the largest lists the members and partitions.
const maxMessage = 1 << 22

// Where the numbers begin in the first frame of an answer.
const answerHead = 4 + 8 + 1

// request makes a message of numbers and more frames. Its id is set when it is sent.
func request(op uint32, numbers []byte, rest ...frame) message {
	head := binary.LittleEndian.AppendUint32(make([]byte, 0, 64), op)
	head = binary.LittleEndian.AppendUint64(head, 0)
	head = binary.LittleEndian.AppendUint32(head, 1<<32-1) // for no partition
	return append(message{{flagWhole, append(head, numbers...)}}, rest...)
}

func text(s string) frame { return frame{0, []byte(s)} }

func optional(s string) frame {
	if s == "" {
		return frame{flagNull, nil}
	}
	return text(s)
}

func appendLong[T int64 | uint64](b []byte, v T) []byte {
	return binary.LittleEndian.AppendUint64(b, uint64(v))
}

// uuid is one as it is sent.
type uuid [17]byte

// encode gives the bytes of a request.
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

// readMessage reads one message, which has at least a complete head.
func readMessage(in io.Reader) (message, error) {
	var m message
	head := make([]byte, 6)
	for left := maxMessage; ; {
		if _, err := io.ReadFull(in, head); err != nil {
			return nil, err
		}
		size, flags := int(binary.LittleEndian.Uint32(head)), binary.LittleEndian.Uint16(head[4:])
		if left -= size; size < len(head) || left < 0 {
			return nil, errors.New("an answer of a wrong size")
		}
		f := frame{flags &^ flagFinal, make([]byte, size-len(head))}
		if _, err := io.ReadFull(in, f.data); err != nil {
			return nil, err
		}
		if m = append(m, f); flags&flagFinal == 0 {
			continue
		}
		if len(m[0].data) < answerHead {
			return nil, errors.New("an answer without a head")
		}
		return m, nil
	}
}

func (m message) id() uint64 { return binary.LittleEndian.Uint64(m[0].data[4:]) }

// long gives the number that begins so many bytes after the head; 0 if there is none.
func (m message) long(at int) int64 {
	if b := m[0].data[answerHead:]; len(b) >= at+8 {
		return int64(binary.LittleEndian.Uint64(b[at:]))
	}
	return 0
}

// group gives the id of a CP group as it is sent, and its name.
func (m message) group() (id message, name string, err error) {
	if len(m) < 5 || m[1].flags&flagBegin == 0 || m[len(m)-1].flags&flagEnd == 0 {
		return nil, "", errors.New("an answer without a CP group")
	}
	return slices.Clone(m[1:]), string(m[3].data), nil
}

// err is the error that the message tells, or nil. Its causes follow in the message, which do not matter.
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

// serverError is an error that a member answered.
type serverError struct {
	code uint32
	text string
}

func (e *serverError) Error() string { return fmt.Sprintf("hazelcast: error %d: %s", e.code, e.text) }

// These are not errors to the user.
var (
	errOver    = errors.New("hazelcast: the session has ended")
	errNotHeld = errors.New("hazelcast: not held")
)

// Is gives a meaning to the codes that have one here. After ErrUnavailable the request may have been carried out.
func (e *serverError) Is(target error) bool {
	switch e.code {
	case 85, 89: // the session, the CP group
		return target == errOver
	case 26: // the lock
		return target == errNotHeld
	case 61: // the request
		return target == driver.ErrUnsupported
	case 8, 19, 22, 33, 38, 39, 46, 47, 52, 53, 62, 80, 82, 86, 90, 91, 93:
		return target == driver.ErrUnavailable
	default:
		return false
	}
}
