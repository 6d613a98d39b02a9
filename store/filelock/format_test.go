package filelock

import (
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// Every later version must read what this one has written.
func TestFormatIsStable(t *testing.T) {
	if got, want := string(encodeHeader("a/b")), "holdfast lock file, format 1\na/b\n"; got != want {
		t.Errorf("header = %q, want %q", got, want)
	}
	const slot = "221cdd12" + "04" + "01" + "0200" + "0100000000000000" + "ffffffffffffffff" + "0200000000000000" +
		"0300000000000000" + "0400000000000000" + "0500000000000000" + "0600000000000000" + "6f" + "6c62"
	want := entry{
		state: bound, token: 1, limit: driver.SharedLimit, ttl: 2, keep: 3, written: moment{4, 5, 6},
		owner: []byte("o"), label: []byte("lb"),
	}
	data := want.encode()
	if got := hex.EncodeToString(data); got != slot {
		t.Errorf("slot = %s, want %s", got, slot)
	}
	if got, ok := decodeEntry(data, 0); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("decodeEntry = %+v, %t; want %+v", got, ok, want)
	}
	for i := range data {
		data[i] ^= 0x40
		if got, ok := decodeEntry(data, 0); ok || got.state != vacant {
			t.Errorf("decodeEntry accepts a slot whose byte %d has changed", i)
		}
		data[i] ^= 0x40
	}
}

func TestUnknownFilesAreRefusedAndKept(t *testing.T) {
	for content, want := range map[string]string{
		"holdfast lock file, format 2\njob\n": "has format 2, but this version of Holdfast knows only format 1; upgrade",
		"somebody's notes":                    "not a lock file of Holdfast",
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "job.hold")
		storetest.Must(t, os.WriteFile(path, []byte(content), 0o600))
		c := openDir(t, dir)
		_, acquireErr := c.Acquire(t.Context(), "job") // which would wait forever for a temporary error
		_, inspectErr := c.Inspect(t.Context(), "job")
		for _, err := range []error{acquireErr, inspectErr} {
			if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
				t.Errorf("error = %v, want one with the path and %q", err, want)
			}
		}
		storetest.Must(t, c.Close())
		if data, err := os.ReadFile(path); string(data) != content {
			t.Errorf("the file now has %q, %v; want %q", data, err, content)
		}
	}
}

// A file that was not synced can come back with its size, but without its data.
func TestFileOfZerosIsAFreeLock(t *testing.T) {
	dir := t.TempDir()
	storetest.Must(t, os.WriteFile(filepath.Join(dir, "job.hold"), make([]byte, 4000), 0o600))
	s := openStore(t, dir)
	mustAcquire(t, s, request(driver.ExclusiveLimit))
	wantHeld(t, s)
	if info := mustInspect(t, s); info.Name != "job" || len(info.Holders) != 1 {
		t.Errorf("lock = %+v, want job with one holder", info)
	}
}

func TestFileShrinksAfterACrowd(t *testing.T) {
	s := openStore(t, t.TempDir())
	var holds []*driver.Hold
	for range 100 {
		holds = append(holds, mustAcquire(t, s, request(driver.SharedLimit)))
	}
	for _, h := range holds {
		storetest.Must(t, s.Release(t.Context(), h, 0))
	}
	if h, last := mustAcquire(t, s, request(driver.ExclusiveLimit)), holds[len(holds)-1]; h.Token <= last.Token {
		t.Errorf("token %d after %d", h.Token, last.Token)
	}
	wantSlotsAtMost(t, s, 1)
}

func TestCrashedReadersDoNotFillTheFile(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustAcquire(t, s, request(driver.SharedLimit))
	for range 100 {
		s.closePin(pinOf(mustAcquire(t, s, request(driver.SharedLimit))))
	}
	wantSlotsAtMost(t, s, 2)
}

func wantSlotsAtMost(t *testing.T, s *store, slots int64) {
	t.Helper()
	info, err := os.Stat(s.path("job"))
	storetest.Must(t, err)
	if limit := headerSize + slots*slotSize; info.Size() > limit {
		t.Errorf("the file has %d bytes, want at most %d", info.Size(), limit)
	}
}

// No client comes back to a lock whose delay or TTL has ended, if each name is used once.
func TestFilesOfExpiredHoldsAreSwept(t *testing.T) {
	s := openStore(t, t.TempDir())
	leave := func(name string, delay time.Duration) {
		r := request(driver.ExclusiveLimit)
		r.Name = name
		storetest.Must(t, s.Release(t.Context(), mustAcquire(t, s, r), delay))
		s.discardIdle()
	}
	leave("expiring", driver.MinTTL)
	leave("job", time.Hour)
	storetest.WaitFor(t, "the sweep", func() bool {
		for range leftoversPerSweep {
			wantHeld(t, s)
			s.discardIdle()
		}
		_, fileErr := os.Stat(s.path("expiring"))
		_, markerErr := os.Lstat(markerPath(s.path("expiring")))
		return errors.Is(fileErr, os.ErrNotExist) && errors.Is(markerErr, os.ErrNotExist)
	})
}
