package zk

import (
	"cmp"
	"encoding/binary"
	"errors"
	"strconv"

	"github.com/holdfast-go/holdfast/driver"
)

// The requests that are sent, by their numbers in the protocol.
const (
	opCreate          = 1
	opDelete          = 2
	opGetData         = 4
	opGetChildren     = 8
	opSync            = 9
	opCheck           = 13
	opMulti           = 14
	opCreateContainer = 19
	opMultiRead       = 22
	opAuth            = 100
	opGetEphemerals   = 103
	opClose           = -11
)

// Mode is the kind of a node.
type Mode int32

// The kinds of nodes. The server deletes a container some time after its last child has gone.
const (
	Persistent          Mode = 0
	EphemeralSequential Mode = 3
	Container           Mode = 4
)

// ACL says who may do everything with a node; others may do nothing.
type ACL struct{ Scheme, ID string }

// The usual ACLs.
var (
	Anyone  = ACL{"world", "anyone"}
	Creator = ACL{"auth", ""} // the user who made the node
)

// Op is a request. Paths begin with a slash.
type Op struct {
	code int32
	body []byte
	path string // that is watched
}

// Create makes a node. A sequential one gets a number at the end of its name.
func Create(path string, data []byte, acl ACL, mode Mode) Op {
	b := appendBytes(appendBytes(nil, path), data)
	b = appendBytes(appendBytes(appendInt(appendInt(b, 1), 31), acl.Scheme), acl.ID) // one entry, all rights
	op := Op{code: opCreate, body: appendInt(b, int32(mode))}
	if mode == Container {
		op.code = opCreateContainer
	}
	return op
}

// Delete deletes a node.
func Delete(path string) Op { return Op{code: opDelete, body: appendInt(appendBytes(nil, path), -1)} }

// GetData reads a node.
func GetData(path string) Op { return Op{code: opGetData, body: append(appendBytes(nil, path), 0)} }

func watch(path string) Op {
	return Op{code: opGetData, body: append(appendBytes(nil, path), 1), path: path}
}

// GetChildren lists the names of a node's children, in no order.
func GetChildren(path string) Op {
	return Op{code: opGetChildren, body: append(appendBytes(nil, path), 0)}
}

// GetEphemerals lists the paths of the session's own ephemeral nodes that begin with prefix, in no order.
func GetEphemerals(prefix string) Op {
	return Op{code: opGetEphemerals, body: appendBytes(nil, prefix)}
}

// Sync lets the requests after it see all that was written before.
func Sync(path string) Op { return Op{code: opSync, body: appendBytes(nil, path)} }

// Check changes nothing, but the answer proves as that of any write that a majority of the servers took part and
// that the session lived. The node must exist.
func Check(path string) Op {
	return multi(opMulti, []Op{{code: opCheck, body: appendInt(appendBytes(nil, path), -1)}})
}

// multi makes one request of several writes, which are carried out all or not at all, or of several reads.
func multi(code int32, ops []Op) Op {
	var b []byte
	for _, op := range ops {
		b = append(appendInt(append(appendInt(b, op.code), 0), -1), op.body...)
	}
	return Op{code: code, body: appendInt(append(appendInt(b, -1), 1), -1)}
}

// Stat is what the server knows of a node beside its data.
type Stat struct {
	Czxid int64 // the number of the transaction that made the node
	Ctime int64 // when, in ms since 1970
	Owner int64 // the session of an ephemeral node
}

// Reply is the answer to a request.
type Reply struct {
	Err  error // an ErrorCode, or nil
	Zxid int64 // the number of the transaction, if it was a write
	body []byte
}

var errShort = errors.New("zookeeper: an answer is too short")

// Path reads the answer to Create.
func (r *Reply) Path() (string, error) {
	d := decoder{b: r.body}
	path := d.text()
	return path, cmp.Or(r.Err, d.err)
}

// Node reads the answer to GetData.
func (r *Reply) Node() (text string, stat Stat, err error) {
	if r.Err != nil {
		return "", stat, r.Err
	}
	d := decoder{b: r.body}
	text, stat.Czxid = d.text(), d.long()
	d.take(8)
	stat.Ctime = d.long()
	d.take(8 + 3*4)
	stat.Owner = d.long()
	return text, stat, d.err
}

// List reads the answer to GetChildren and GetEphemerals.
func (r *Reply) List() ([]string, error) {
	if r.Err != nil {
		return nil, r.Err
	}
	d := decoder{b: r.body}
	n := int(d.int())
	if n < 0 || n > len(r.body)/4 {
		return nil, errShort
	}
	list := make([]string, n)
	for i := range list {
		list[i] = d.text()
	}
	return list, d.err
}

// Checked reads the answer to Check.
func (r *Reply) Checked() error { return r.parts(1)[0].Err }

// parts reads the answer to multi.
func (r *Reply) parts(n int) []Reply {
	d, parts := decoder{b: r.body, err: r.Err}, make([]Reply, n)
	for i := range parts {
		kind := d.int()
		d.take(1 + 4)
		body := d.b
		switch kind {
		case -1:
			parts[i].Err = ErrorCode(d.int())
		case opCreate:
			d.text()
		case opGetChildren:
			for left := d.int(); left > 0 && d.err == nil; left-- {
				d.text()
			}
		}
		if d.err != nil {
			parts[i].Err = d.err
		}
		parts[i].Zxid, parts[i].body = r.Zxid, body[:len(body)-len(d.b)]
	}
	return parts
}

func appendInt(b []byte, v int32) []byte { return binary.BigEndian.AppendUint32(b, uint32(v)) }

func appendLong(b []byte, v int64) []byte { return binary.BigEndian.AppendUint64(b, uint64(v)) }

func appendBytes[T string | []byte](b []byte, data T) []byte {
	return append(appendInt(b, int32(len(data))), data...)
}

// decoder reads the parts of an answer. After an error it gives zeros.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) take(n int) []byte {
	if n < 0 || n > len(d.b) {
		d.err, d.b = errShort, nil
		return make([]byte, 8)
	}
	part := d.b[:n]
	d.b = d.b[n:]
	return part
}

func (d *decoder) int() int32 { return int32(binary.BigEndian.Uint32(d.take(4))) }

func (d *decoder) long() int64 { return int64(binary.BigEndian.Uint64(d.take(8))) }

func (d *decoder) text() string { return string(d.take(max(0, int(d.int())))) } // -1 means none

// ErrorCode is an error that the server answered.
type ErrorCode int32

// Codes that the server answers.
const (
	errConnectionLoss   ErrorCode = -4
	ErrUnimplemented    ErrorCode = -6
	errOperationTimeout ErrorCode = -7
	ErrNoNode           ErrorCode = -101
	errNoAuth           ErrorCode = -102
	ErrNodeExists       ErrorCode = -110
	errSessionExpired   ErrorCode = -112
	errSessionMoved     ErrorCode = -118
	errNotReadOnly      ErrorCode = -119
	errThrottled        ErrorCode = -127
)

func (c ErrorCode) Error() string {
	switch c {
	case ErrNoNode:
		return "zookeeper: no such node"
	case errNoAuth:
		return "zookeeper: no permission"
	default:
		return "zookeeper: error " + strconv.Itoa(int(c))
	}
}

// Is makes errors that may pass match [driver.ErrUnavailable].
func (c ErrorCode) Is(target error) bool {
	switch c {
	case errConnectionLoss, errOperationTimeout, errSessionExpired, errSessionMoved, errNotReadOnly, errThrottled:
		return target == driver.ErrUnavailable
	default:
		return false
	}
}
