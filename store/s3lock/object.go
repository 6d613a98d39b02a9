package s3lock

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/format"
)

// formatVersion is stored in every object. Raise it for any change that an older client would misread.
const formatVersion = 1

// The directories under the store's prefix.
const (
	locksDir   = "locks/"
	slotsDir   = "slots/"
	resultsDir = "results/"
)

const (
	// maxKeyHead leaves room for a hash and a slot number in the 255 bytes that MinIO allows between slashes.
	maxKeyHead = 180

	// maxVacantSize separates the objects that have neither holders nor a value from all others, whose expiry alone
	// takes them beyond it. Objects are never deleted, so a listing must be able to skip these without reading them.
	maxVacantSize = 100

	parallelReads = 8
)

// A document is the first line of every object, in JSON. A result's value follows it.
type document struct {
	Format int `json:"holdfast"`

	// Nonce makes every version of an object differ, because an ETag may be a hash of the content.
	Nonce string `json:"nonce"`

	Name    string       `json:"name,omitempty"`    // of the lock or result; empty if the object is vacant or a slot
	Token   uint64       `json:"token,omitempty"`   // a lock's latest, or that of a slot's holder
	Holders []*holder    `json:"holders,omitempty"` // of a lock
	Expiry  expiry.Stamp `json:"expiry,omitzero"`   // of a slot or result
}

// An object is an immutable snapshot of one key. If the key does not exist, the document and the ETag are empty.
type object struct {
	document
	value string

	key, etag string
	seenAt    driver.Instant
}

// key returns the key for a lock or result. A long name keeps its beginning, so that listing by prefix still works.
func (b *bucket) key(dir, name string) string {
	escaped := format.EscapeName(name, math.MaxInt)
	if len(escaped) > maxKeyHead {
		escaped = escaped[:maxKeyHead] + format.EscapeName(name, 64)
	}
	return b.prefix + dir + escaped
}

// wholeObject is the byte range that selects everything.
const wholeObject = ""

// get reads the given byte range of an object, which must include its document.
func (b *bucket) get(ctx context.Context, key, byteRange string) (*object, error) {
	input := &s3.GetObjectInput{Bucket: &b.name, Key: &key}
	if byteRange != wholeObject {
		input.Range = &byteRange
	}
	o := &object{key: key, seenAt: driver.Now()}
	var data []byte
	_, err := b.call(ctx, actionGet, key, func(ctx context.Context, option func(*s3.Options)) error {
		output, err := b.client.GetObject(ctx, input, option)
		if err != nil {
			return err
		}
		defer output.Body.Close() //nolint:errcheck // read-only
		o.etag = aws.ToString(output.ETag)
		data, err = io.ReadAll(output.Body)
		return err
	})
	if errors.Is(err, errMissing) {
		return o, nil
	}
	if err != nil {
		return nil, err
	}

	line, value, _ := bytes.Cut(data, []byte("\n"))
	o.value = string(value)
	err = json.Unmarshal(line, &o.document)
	switch {
	case o.Format > formatVersion:
		return nil, fmt.Errorf("%s has format %d, but this version of Holdfast supports only %d; upgrade this client",
			b.url(key), o.Format, formatVersion)
	case err != nil, o.Format < 1, slices.Contains(o.Holders, nil):
		return nil, fmt.Errorf("%s was not written by Holdfast; remove it, or use another prefix", b.url(key))
	}
	return o, nil
}

// getAll is like get for several keys, of which it reads a few at a time.
func (b *bucket) getAll(ctx context.Context, keys []string, byteRange string) ([]*object, error) {
	var all []*object
	for batch := range slices.Chunk(keys, parallelReads) {
		objects := make([]*object, len(batch))
		errs := make([]error, len(batch))
		var wg sync.WaitGroup
		for i, key := range batch {
			wg.Go(func() { objects[i], errs[i] = b.get(ctx, key, byteRange) })
		}
		wg.Wait()
		if err := cmp.Or(errs...); err != nil {
			return nil, err
		}
		all = append(all, objects...)
	}
	return all, nil
}

var errUncertain = fmt.Errorf("%w: the response to a write was lost, and the object has changed", driver.ErrUnavailable)

// replace writes an object, provided that it has not changed since old was read. It returns errConflict only if the
// write has certainly not taken effect.
func (b *bucket) replace(ctx context.Context, old *object, next document, value string) (*object, error) {
	written, attempts, err := b.put(ctx, old, next, value)
	if !errors.Is(err, errConflict) || attempts == 1 {
		return written, err
	}
	// The write may have conflicted with its own first attempt.
	current, err := b.get(ctx, old.key, wholeObject)
	switch {
	case err != nil:
		return nil, err
	case current.Nonce != written.Nonce:
		return nil, errUncertain
	}
	return current, nil
}

// put sends the conditional write for replace. It returns the object that it has tried to write even after an error.
func (b *bucket) put(ctx context.Context, old *object, next document, value string) (_ *object, attempts int, _ error) {
	next.Format = formatVersion
	next.Nonce = rand.Text()[:16]
	o := &object{document: next, value: value, key: old.key, seenAt: driver.Now()}
	line, err := json.Marshal(next)
	if err != nil {
		return o, 0, err
	}
	input := &s3.PutObjectInput{Bucket: &b.name, Key: &o.key, Body: strings.NewReader(string(line) + "\n" + value)}
	switch {
	case old.etag == "":
		input.IfNoneMatch = new("*")
	case b.unquoteETags:
		input.IfMatch = new(strings.Trim(old.etag, `"`))
	default:
		input.IfMatch = &old.etag
	}
	attempts, err = b.call(ctx, actionPut, o.key, func(ctx context.Context, option func(*s3.Options)) error {
		output, err := b.client.PutObject(ctx, input, option)
		if err != nil {
			return err
		}
		o.etag = aws.ToString(output.ETag)
		if o.etag == "" {
			return errors.New("the response has no ETag, so it may not come from an S3 server")
		}
		return nil
	})
	if errors.Is(err, errMissing) { // Amazon's response if the object has been deleted
		err = errConflict
	}
	return o, attempts, err
}

var errContended = fmt.Errorf("%w: other clients keep changing the object", driver.ErrRefused)

// retryConflicts calls attempt until it returns anything but errConflict, and starts no retry after patience has
// elapsed. Contention is never reported as an outage, which would justify a fallback.
func retryConflicts(ctx context.Context, patience time.Duration, attempt func() error) error {
	const maxBackoff = 500 * time.Millisecond
	giveUpAt := driver.Now().Add(patience)
	for conflicts := 0; ; conflicts++ {
		start := driver.Now()
		err := attempt()
		if conflicts > 0 && driver.IsOutage(err) && ctx.Err() != nil {
			return errContended
		}
		if !errors.Is(err, errConflict) {
			return err
		}
		// Each attempt is a window for the next conflict, so its duration is the unit that spreads contenders out.
		backoff := min(time.Duration(conflicts)*driver.Now().Sub(start), maxBackoff)
		if driver.Now() >= giveUpAt || !retry.SleepJitter(ctx, backoff) {
			return errContended
		}
	}
}

// list returns one page of the keys in a directory.
func (b *bucket) list(ctx context.Context, input *s3.ListObjectsV2Input) (page *s3.ListObjectsV2Output, err error) {
	input.Bucket = &b.name
	input.Delimiter = new("/") // leaves out any store whose prefix is inside this one's
	_, err = b.call(ctx, actionList, *input.Prefix, func(ctx context.Context, option func(*s3.Options)) error {
		page, err = b.client.ListObjectsV2(ctx, input, option)
		return err
	})
	return page, err
}

// scan yields the objects in dir that are not vacant and whose names begin with prefix, and stops after an error. It
// occupies no slot of the gate while it yields.
func (b *bucket) scan(ctx context.Context, dir, prefix, byteRange string) iter.Seq2[*object, error] {
	return func(yield func(*object, error) bool) {
		for keys, err := range b.occupiedKeys(ctx, dir, prefix) {
			var objects []*object
			if err == nil {
				err = b.admit(ctx, func() error {
					objects, err = b.getAll(ctx, keys, byteRange)
					return err
				})
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for _, o := range objects {
				// The key differs for an object that has just been vacated, and for a copy that someone has made.
				wanted := strings.HasPrefix(o.Name, prefix) && o.key == b.key(dir, o.Name)
				if wanted && !yield(o, nil) {
					return
				}
			}
		}
	}
}

// occupiedKeys yields in small batches the keys that scan must read.
func (b *bucket) occupiedKeys(ctx context.Context, dir, prefix string) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		escaped := format.EscapeName(prefix, math.MaxInt)
		input := &s3.ListObjectsV2Input{Prefix: new(b.prefix + dir + escaped[:min(len(escaped), maxKeyHead)])}
		for {
			var page *s3.ListObjectsV2Output
			err := b.admit(ctx, func() (err error) {
				page, err = b.list(ctx, input)
				return err
			})
			if err != nil {
				yield(nil, err)
				return
			}
			var keys []string
			for _, listed := range page.Contents {
				if aws.ToInt64(listed.Size) > maxVacantSize {
					keys = append(keys, aws.ToString(listed.Key))
				}
			}
			for batch := range slices.Chunk(keys, parallelReads) {
				if !yield(batch, nil) {
					return
				}
			}
			if !aws.ToBool(page.IsTruncated) {
				return
			}
			input.ContinuationToken = page.NextContinuationToken
		}
	}
}
