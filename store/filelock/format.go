package filelock

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// A lock file has a header of two lines, followed by slots:
//
//	holdfast lock file, format VERSION
//	NAME
//
// Every later format must keep the first line, so that this version can refuse the file. A slot is one disk sector, so
// neither a killed process nor a power failure leaves a part of one. Its integers are little-endian:
//
//	 0  CRC-32C of the rest     4  state        5  length of the owner   6  length of the label
//	 8  token                  16  limit       24  TTL                  32  keep
//	40  boot ID                48  uptime      56  wall clock           64  owner and label
const (
	formatVersion = 1
	magic         = "holdfast lock file, format "

	slotSize   = 512
	headerSize = 3 * slotSize
	textOffset = 64 // in a slot
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A state says what keeps an entry alive: its time, its pin, or both. The values are part of the format.
type state uint8

const (
	vacant          state = iota // nothing; the slot only remembers its last token
	waiting                      // its time and its pin together
	waitingDetached              // its time
	leased                       // its time
	bound                        // its pin or its time, whichever lasts longer
)

// An entry is a holder or a waiter. Its owner and label may point into the buffer that it was read from.
type entry struct {
	offset int64 // of its slot
	state  state
	token  uint64
	limit  int
	ttl    time.Duration

	// The entry's time ends when keep has elapsed since written.
	written moment
	keep    time.Duration

	owner, label []byte
}

func (e *entry) isGranted() bool { return e.state == leased || e.state == bound }

func (e *entry) remaining(at moment) time.Duration { return max(e.keep-at.sub(e.written), 0) }

// extend makes the entry's time last for at least d.
func (e *entry) extend(at moment, d time.Duration) {
	e.keep = max(e.remaining(at), d)
	e.written = at
}

// encode returns the used part of the entry's slot.
func (e *entry) encode() []byte {
	label := e.label[:min(len(e.label), slotSize-textOffset-len(e.owner))]
	slot := make([]byte, 4, textOffset+len(e.owner)+len(label))
	slot = append(slot, byte(e.state), byte(len(e.owner)))
	slot = binary.LittleEndian.AppendUint16(slot, uint16(len(label)))
	for _, n := range [...]uint64{
		e.token, uint64(e.limit), uint64(e.ttl), uint64(e.keep),
		e.written.boot, uint64(e.written.uptime), uint64(e.written.wall),
	} {
		slot = binary.LittleEndian.AppendUint64(slot, n)
	}
	slot = append(append(slot, e.owner...), label...)
	binary.LittleEndian.PutUint32(slot, crc32.Checksum(slot[4:], castagnoli))
	return slot
}

// decodeEntry decodes the slot at the start of data. If the slot was never written, or is being written, it returns a
// vacant entry and false.
func decodeEntry(data []byte, offset int64) (entry, bool) {
	if len(data) < textOffset {
		return entry{offset: offset}, false
	}
	ownerEnd := textOffset + int(data[5])
	end := ownerEnd + int(binary.LittleEndian.Uint16(data[6:]))
	if end > len(data) || binary.LittleEndian.Uint32(data) != crc32.Checksum(data[4:end], castagnoli) {
		return entry{offset: offset}, false
	}
	number := func(at int) uint64 { return binary.LittleEndian.Uint64(data[at:]) }
	return entry{
		offset: offset, state: state(data[4]), token: number(8), limit: int(number(16)),
		ttl: time.Duration(number(24)), keep: time.Duration(number(32)),
		written: moment{boot: number(40), uptime: time.Duration(number(48)), wall: time.Duration(number(56))},
		owner:   data[textOffset:ownerEnd], label: data[ownerEnd:end],
	}, true
}

func encodeHeader(name string) []byte {
	return []byte(magic + strconv.Itoa(formatVersion) + "\n" + name + "\n")
}

// decodeHeader returns the name of the lock whose file begins with data. The name is empty if the header has not been
// written yet, or a power failure has replaced it with zeros.
func decodeHeader(data []byte, path string) (name []byte, _ error) {
	if len(data) == 0 || data[0] == 0 {
		return nil, nil
	}
	rest, isOurs := bytes.CutPrefix(data[:min(len(data), headerSize)], []byte(magic))
	if !isOurs {
		return nil, fmt.Errorf("%w: %s; move it, or use a directory that only Holdfast uses", errForeign, path)
	}
	version, rest, _ := bytes.Cut(rest, []byte("\n"))
	if string(version) != strconv.Itoa(formatVersion) {
		return nil, fmt.Errorf("%w: lock file %s has format %.20s, but this version of Holdfast knows only format %d; "+
			"upgrade this program", driver.ErrUnsupported, path, version, formatVersion)
	}
	name, _, _ = bytes.Cut(rest, []byte("\n"))
	return name, nil
}
