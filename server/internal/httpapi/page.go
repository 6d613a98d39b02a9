package httpapi

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/quota"
)

// Sizes are estimates of the entries' JSON, in bytes.
const (
	maxPageSize   = 2 << 20
	maxWindowSize = 32 << 20
	entryOverhead = 200 // for the field names and numbers of an entry or a contender

	windowLifetime = 30 * time.Second
)

type listQuery struct {
	Prefix string `query:"prefix" doc:"Include only names that begin with this prefix"`
	Limit  int    `query:"limit" minimum:"1" maximum:"1000000" default:"1000" doc:"Most entries; a page may have fewer"`
	Cursor string `query:"cursor" doc:"The previous page's next. Any daemon accepts it"`
}

// A pager divides listings into pages, in order of a key.
//
// Stores list in no particular order and cannot resume, so a page takes a whole scan, of which the pager keeps the
// entries that follow the cursor. To spare most of these scans, it keeps a window of many pages for each caller's
// latest listing. The cursor contains the last key, so a daemon without the window just scans again.
type pager[T any] struct {
	meter   *quota.Meter
	key     func(*T) string
	size    func(*T) int
	windows sync.Map // of *window[T], by *auth.Caller
}

// A window is a run of consecutive entries from one scan. It is immutable once it has been filled.
type window[T any] struct {
	id        string
	prefix    string
	after     string // the entries' keys are greater
	entries   []T
	truncated bool // the scan found more entries beyond these
}

// page returns the page of scan that q selects, which is never nil, and the cursor of the next one, if there is one.
func (p *pager[T]) page(
	ctx context.Context, caller *auth.Caller, q *listQuery, scan iter.Seq2[T, error],
) (entries []T, next string, err error) {
	id, encodedKey, _ := strings.Cut(q.Cursor, ".")
	decodedKey, err := base64.RawURLEncoding.DecodeString(encodedKey)
	if err != nil || q.Cursor != "" && encodedKey == "" {
		return nil, "", fmt.Errorf("%w cursor %.32q: pass the previous page's next unchanged", driver.ErrInvalid, q.Cursor)
	}
	after := string(decodedKey)

	var rest []T
	value, _ := p.windows.Load(caller)
	w, found := value.(*window[T])
	if found && w.id == id && w.prefix == q.Prefix && w.after <= after {
		rest = p.entriesAfter(w, after)
	}
	scanned := len(rest) == 0
	if scanned {
		w = &window[T]{id: rand.Text()[:12], prefix: q.Prefix, after: after, entries: []T{}}
		if err := p.fill(ctx, caller, w, scan); err != nil {
			return nil, "", err
		}
		rest = w.entries
	}

	n := min(p.countThatFit(rest, maxPageSize), q.Limit)
	if n == len(rest) {
		p.windows.CompareAndDelete(caller, w)
	} else if scanned {
		p.keep(caller, w)
	}
	if n < len(rest) || w.truncated {
		next = w.id + "." + base64.RawURLEncoding.EncodeToString([]byte(p.key(&rest[n-1])))
	}
	// A copy keeps a response that is not being read from retaining the whole window.
	return slices.Clone(rest[:n]), next, nil
}

func (p *pager[T]) keep(caller *auth.Caller, w *window[T]) {
	p.windows.Store(caller, w)
	id := w.id // the timer must not retain a window that has been replaced
	time.AfterFunc(windowLifetime, func() {
		value, _ := p.windows.Load(caller)
		if current, ok := value.(*window[T]); ok && current.id == id {
			p.windows.CompareAndDelete(caller, current)
		}
	})
}

func (p *pager[T]) entriesAfter(w *window[T], key string) []T {
	compare := func(e T, key string) int { return strings.Compare(p.key(&e), key) }
	i, found := slices.BinarySearchFunc(w.entries, key, compare)
	if found {
		i++
	}
	return w.entries[i:]
}

// fill gives w the first entries after w.after, using a bounded amount of memory however many the scan yields.
func (p *pager[T]) fill(ctx context.Context, caller *auth.Caller, w *window[T], scan iter.Seq2[T, error]) error {
	free, err := p.meter.List(ctx, caller)
	if err != nil {
		return err
	}
	defer free()
	var last string // of a truncated window
	added := 0
	for entry, err := range scan {
		if err != nil {
			return err
		}
		key := p.key(&entry)
		if key <= w.after || w.truncated && key > last {
			continue
		}
		w.entries = append(w.entries, entry)
		added += p.size(&entry)
		if added > maxWindowSize/2 {
			p.trim(w)
			last = p.key(&w.entries[len(w.entries)-1])
			added = 0
		}
	}
	p.trim(w)
	return nil
}

// trim sorts the entries, and drops repeated ones and those that do not fit.
func (p *pager[T]) trim(w *window[T]) {
	slices.SortFunc(w.entries, func(a, b T) int { return strings.Compare(p.key(&a), p.key(&b)) })
	w.entries = slices.CompactFunc(w.entries, func(a, b T) bool { return p.key(&a) == p.key(&b) })
	if n := p.countThatFit(w.entries, maxWindowSize); n < len(w.entries) {
		w.entries = slices.Delete(w.entries, n, len(w.entries))
		w.truncated = true
	}
}

// countThatFit returns how many of the first entries fit in size. The first one always does.
func (p *pager[T]) countThatFit(entries []T, size int) int {
	for i := range entries {
		size -= p.size(&entries[i])
		if size < 0 && i > 0 {
			return i
		}
	}
	return len(entries)
}
