package holdfast

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-go/holdfast/driver"
)

// Options are those of a client. The zero value, and nil, mean the defaults.
type Options struct {
	// TTL is how long the store keeps a lock that is not renewed: what others wait at most after a crash. It
	// is one for all locks of the client, from 200 ms (some stores need more) to 24 h. 0 means 30 s.
	TTL time.Duration

	// Prefix is put before every name, such as "shop/", so that programs can share a store.
	Prefix string

	// Label says who holds a lock, for people. "" means HOST/PROGRAM[PID].
	Label string

	// Logger gets lost locks and outages of the store as warnings. nil means none.
	Logger *slog.Logger

	// OnEvent is called with what happens, for metrics and traces, by the goroutine that it happens to. It
	// must not block, nor close the client.
	OnEvent func(Event)
}

const (
	maxName  = 1024 // bytes, of a name with its prefix
	maxLabel = 256
)

func (o Options) withDefaults(info *driver.Info) (Options, error) {
	if o.TTL == 0 {
		o.TTL = 30 * time.Second
	}
	if o.Label == "" {
		host, _ := os.Hostname()
		o.Label = fmt.Sprintf("%s/%s[%d]", host, filepath.Base(os.Args[0]), os.Getpid())
	}
	var errs []error
	if least := max(info.MinTTL, 200*time.Millisecond); o.TTL < least || o.TTL > 24*time.Hour {
		errs = append(errs, fmt.Errorf("%w TTL %v: it must be from %v to 24h", ErrInvalid, o.TTL, least))
	}
	errs = append(errs, checkText("prefix", o.Prefix, maxName/2), checkText("label", o.Label, maxLabel))
	return o, errors.Join(errs...)
}

func checkText(what, text string, most int) error {
	if len(text) > most || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return fmt.Errorf("%w %s %.64q: it must be UTF-8 text of at most %d bytes without control characters",
			ErrInvalid, what, text, most)
	}
	return nil
}

// AcquireOption is an option of one call.
type AcquireOption func(*call)

// call is what one acquire asks for.
type call struct {
	driver.Request
	wait      time.Duration // with bounded
	bounded   bool
	reentrant bool
	unfair    bool
}

// Wait bounds the wait. Wait(0) tries once. Without it the wait lasts until ctx ends.
func Wait(d time.Duration) AcquireOption { return func(c *call) { c.wait, c.bounded = d, true } }

// Shared takes a shared lock, as readers do: all who ask for one may hold the name together.
func Shared() AcquireOption { return func(c *call) { c.Limit = -1 } }

// Limit makes the name a semaphore: n may hold it together. All users of the name should give the same n.
func Limit(n int) AcquireOption {
	return func(c *call) {
		if c.Limit = n; n < 1 {
			c.Limit = -2 // refused by newCall
		}
	}
}

// Reentrant lets an acquire share the hold of a lease of the same name that its context comes from. An
// exclusive hold covers any other. The hold is released with the last of its leases.
func Reentrant() AcquireOption { return func(c *call) { c.reentrant = true } }

// Unfair takes no place in the queue: it asks again and again, until the name is free at that moment.
func Unfair() AcquireOption { return func(c *call) { c.unfair = true } }

// Label says who holds the lock, in place of the client's label.
func Label(text string) AcquireOption { return func(c *call) { c.Label = text } }
