package helper

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
	_ "time/tzdata" // container images often lack the zone database
	"unicode/utf8"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/validate"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
)

// protocolVersion must change whenever a client of another release could misread a message, or be misread.
const protocolVersion = 1

// A request is a message from the application.
type request struct {
	made      time.Time // when the application made the call
	invalid   error     // set if a field has the wrong type
	badResult error     // why the result cannot be stored

	Op     string       `json:"op"`
	ID     int64        `json:"id"`
	Client int64        `json:"client"`
	Now    *wire.Millis `json:"now_ms"`

	// For "open", along with Label.
	Protocol           int         `json:"protocol"`
	URL                string      `json:"url"`
	Prefix             string      `json:"prefix"` // also for a listing, along with Limit
	PrefixIsVariable   bool        `json:"prefix_is_variable"`
	AccessToken        string      `json:"access_token"`
	DefaultAccessToken string      `json:"default_access_token"`
	Timeout            wire.Millis `json:"timeout_ms"`
	Fake               bool        `json:"fake"`

	// For the calls that hold a lock.
	Name        string       `json:"name"`
	Names       []string     `json:"names"`
	Handle      string       `json:"handle"`
	Within      []int64      `json:"within"`
	Wait        *wire.Millis `json:"wait_ms"`
	TTL         wire.Millis  `json:"ttl_ms"`
	Label       string       `json:"label"`
	Shared      bool         `json:"shared"`
	Limit       int          `json:"limit"`
	Reentrant   bool         `json:"reentrant"`
	HoldAtLeast wire.Millis  `json:"hold_at_least_ms"`
	HoldAtMost  wire.Millis  `json:"hold_at_most_ms"`
	Manual      bool         `json:"manual"`
	Record      bool         `json:"record"` // along with Expect

	// For "once".
	PayloadSHA256 string      `json:"payload_sha256"`
	Retention     wire.Millis `json:"retention_ms"`
	AtMostOnce    bool        `json:"at_most_once"`

	// For "job".
	Expect    wire.Millis `json:"expect_ms"`
	Retry     bool        `json:"retry"`
	OncePer   jobs.Unit   `json:"once_per"`
	At        float64     `json:"at_ms"`
	UTCOffset int         `json:"utc_offset_s"`
	TZ        string      `json:"tz"`

	// For "end".
	Error       *string         `json:"error"`
	Result      json.RawMessage `json:"result"`
	NoEffect    bool            `json:"no_effect"`
	Unencodable bool            `json:"unencodable"`
	Delay       wire.Millis     `json:"delay_ms"`

	// For "detach", "renew" and "break".
	Lease  int64  `json:"lease"`
	Owner  string `json:"owner"`
	Reason string `json:"reason"`
}

var errNotUTF8 = errors.New("it has bytes that are not UTF-8")

// parseRequest decodes a line. It fails only if the line is not JSON apart from its result, because an error ends the
// session, and costs the application all of its leases.
func parseRequest(line []byte) (*request, error) {
	r := &request{}
	err := json.Unmarshal(line, r)
	if _, ok := errors.AsType[*json.SyntaxError](err); ok {
		// The result is the last field. It may be nested too deeply, or come from the application's own encoder.
		if others, _, found := bytes.Cut(line, []byte(`,"result":`)); found {
			r.badResult = err
			err = json.Unmarshal(append(others, '}'), r)
		}
	}
	if !utf8.Valid(r.Result) {
		r.badResult = errNotUTF8
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		// The other fields have been decoded, so only this call needs to fail.
		r.invalid = fmt.Errorf("%w option %s: expected a value of type %s, not %s",
			holdfast.ErrInvalid, wrong.Field, wrong.Type.Kind(), wrong.Value)
		return r, nil
	}
	return r, err
}

// validate checks what Go's client does not.
func (r *request) validate() error {
	switch {
	case r.invalid != nil:
		return r.invalid
	case r.Op == "open" && r.PrefixIsVariable:
		return validate.Variable(validate.PrefixVariable, r.Prefix)
	case r.OncePer == jobs.Day, r.OncePer == jobs.Week, r.OncePer == jobs.Month:
		_, err := validate.LocalZone(r.TZ)
		return err
	case r.Op != "lock_all":
		return nil
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(r.Names)))
	if len(distinct) != r.idCount() {
		return fmt.Errorf("%w names %.200q: expected one or more, each only once", holdfast.ErrInvalid, r.Names)
	}
	return nil
}

// isRun reports whether the call records its work, and so lasts until that has ended.
func (r *request) isRun() bool { return r.Op == "once" || r.Op == "job" }

// isJob reports whether the call is one start of a scheduled job, which other hosts make at the same time.
func (r *request) isJob() bool { return r.Op == "job" || r.Record }

// idCount returns how many consecutive IDs the call has, each of which gets its own "done".
func (r *request) idCount() int {
	if r.Op != "lock_all" {
		return 1
	}
	return max(len(r.Names), 1)
}

// waitLeft returns how much of the call's wait remains.
func (r *request) waitLeft() time.Duration {
	wait := time.Duration(math.MaxInt64)
	if r.Wait != nil {
		wait = r.Wait.Duration()
	} else if r.OncePer != "" {
		wait = jobs.PeriodWait
	}
	return max(wait-time.Since(r.made), 0)
}

// options appends the options that every kind of acquire has to the given ones.
func (r *request) options(opts ...holdfast.AcquireOption) []holdfast.AcquireOption {
	if r.Wait != nil {
		opts = append(opts, holdfast.Wait(r.waitLeft()))
	}
	if r.TTL != 0 {
		opts = append(opts, holdfast.TTL(r.TTL.Duration()))
	}
	if r.Label != "" {
		opts = append(opts, holdfast.Label(r.Label))
	}
	return opts
}

// lockOptions appends the options of "lock" and "lock_all" to the given ones.
func (r *request) lockOptions(opts ...holdfast.AcquireOption) []holdfast.AcquireOption {
	opts = append(opts, holdfast.HoldAtLeast(r.HoldAtLeast.Duration()), holdfast.HoldAtMost(r.HoldAtMost.Duration()))
	if r.Limit != 0 {
		opts = append(opts, holdfast.Limit(r.Limit))
	}
	if r.Shared {
		opts = append(opts, holdfast.Shared())
	}
	if r.Reentrant {
		opts = append(opts, holdfast.Reentrant())
	}
	if r.Record {
		retries := engine.FullRetries
		if r.HoldAtLeast > 0 {
			retries = engine.ScheduledRetries
		}
		opts = append(opts, func(o *engine.AcquireOptions) { o.Retries, o.Due = retries, r.made })
	}
	return r.options(opts...)
}

// schedule returns the schedule of a "job".
func (r *request) schedule() jobs.Schedule {
	s := jobs.Schedule{
		HoldAtLeast: r.HoldAtLeast.Duration(), HoldAtMost: r.HoldAtMost.Duration(),
		OncePer: r.OncePer, Expect: r.Expect.Duration(), At: r.made,
	}
	if r.OncePer != "" {
		s.At = time.UnixMilli(int64(r.At))
		// A client without a zone database takes any TZ for UTC. Otherwise it has looked up the job's zone itself.
		named, _ := validate.LocalZone(r.TZ)
		s.Zone = cmp.Or(named, time.FixedZone("", r.UTCOffset))
	}
	return s
}

// An event is a message to the application.
type event struct {
	Event string   `json:"event"`
	ID    int64    `json:"id,omitempty"`
	Error *failure `json:"error,omitempty"`

	// For "granted", "extended" and "stop".
	Name          string      `json:"name,omitempty"`
	Token         uint64      `json:"token,string,omitempty"`
	TTL           wire.Millis `json:"ttl_ms,omitempty"`
	Until         wire.Millis `json:"until_ms,omitempty"`
	Interruptions int         `json:"interruptions,omitempty"`
	Lost          bool        `json:"lost,omitempty"`

	// For "done".
	Replayed bool             `json:"replayed,omitempty"`
	Handle   string           `json:"handle,omitempty"`
	Holders  []wire.Contender `json:"holders,omitempty"`
	Waiters  []wire.Contender `json:"waiters,omitempty"`
	Paused   *wire.Pause      `json:"paused,omitempty"`
	Locks    []wire.Lock      `json:"locks,omitempty"`
	Jobs     []jobInfo        `json:"jobs,omitempty"`
	More     bool             `json:"more,omitempty"`
	Removed  int              `json:"removed,omitempty"`
	MinTTL   wire.Millis      `json:"min_ttl_ms,omitempty"`
	Detach   bool             `json:"detach,omitempty"`

	// For "log".
	Client  int64  `json:"client,omitempty"`
	Message string `json:"message,omitempty"`

	// For "done". It must be the last field, so that a client can cut it from the line without decoding it.
	Result json.RawMessage `json:"result,omitempty"`
}
