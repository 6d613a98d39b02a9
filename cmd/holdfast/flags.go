package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/stores"
	"github.com/holdfast-go/holdfast/store/filelock"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// flags are those of all commands, each of which has some.
type flags struct {
	store, prefix string
	second        string // the store to use while the first is down
	failOpen      bool   // or none
	json, quiet   bool

	ttl     time.Duration
	wait    time.Duration // or forever
	opening time.Duration // how long it took to open the store, which is a part of the wait
	shared  bool
	slots   int
	label   string

	elects, keeps       bool // elect, cron
	skip, kill, oneHost bool
	grace               time.Duration

	token, owner, reason string

	problems []string // what is wrong with the call
	unknown  bool     // a flag was unknown, so its value may stand among the arguments
}

const forever = -1

// value is a flag's value. What is wrong with it is noted, and does not end the parsing.
type value struct {
	text, kind string
	set        func(string) error
	problem    func(string)
}

func (v *value) String() string { return v.text }
func (v *value) Type() string   { return v.kind }

func (v *value) Set(text string) error {
	v.text = text
	if err := v.set(text); err != nil {
		v.problem(fmt.Sprintf("%q: %s", text, strings.TrimPrefix(err.Error(), "time: ")))
	}
	return nil
}

// flag defines a flag. Its default is set by check, since commands share fields.
func (f *flags) flag(set *pflag.FlagSet, name, kind, preset, usage string, parse func(string) error) {
	set.Var(&value{preset, kind, parse, func(text string) { f.problem("--%s %s", name, text) }}, name, usage)
}

func duration(to *time.Duration) func(string) error {
	return func(text string) (err error) {
		if *to, err = time.ParseDuration(text); err != nil {
			return errors.New("a time has a unit, such as 90s or 1m30s")
		} else if *to < 0 {
			return errors.New("it is negative")
		}
		return nil
	}
}

// lifetime is a duration that is not 0.
func lifetime(to *time.Duration) func(string) error {
	return func(text string) error {
		if err := duration(to)(text); err != nil || *to > 0 {
			return err
		}
		return errors.New("it must be from 200ms to 24h")
	}
}

// choice takes one of two words; to tells whether it was the second.
func choice(to *bool, first, second string) func(string) error {
	return func(text string) error {
		if *to = text == second; !*to && text != first {
			return fmt.Errorf("it must be %s or %s", first, second)
		}
		return nil
	}
}

func (f *flags) common(set *pflag.FlagSet) {
	set.StringVar(&f.store, "store", os.Getenv("HOLDFAST_STORE"), "`URL` of the store (default $HOLDFAST_STORE or files)")
	set.StringVar(&f.prefix, "prefix", os.Getenv("HOLDFAST_PREFIX"), "`text` before all names (default $HOLDFAST_PREFIX)")
	set.Lookup("store").DefValue, set.Lookup("prefix").DefValue = "", "" // a URL may have a password
	set.BoolVar(&f.json, "json", false, "print JSON: times in milliseconds, tokens as text")
	set.BoolVar(&f.quiet, "quiet", false, "print errors only")
}

// lockFlags are for commands that acquire. wait is the default of --wait.
func (f *flags) lockFlags(set *pflag.FlagSet, wait string) {
	f.holderFlags(set)
	f.flag(set, "wait", "time", wait, "how long to wait for the lock: 0, a time, or forever", func(text string) error {
		if text == "forever" {
			f.wait = forever
			return nil
		}
		return duration(&f.wait)(text)
	})
	set.BoolVar(&f.shared, "shared", false, "hold it together with others who hold it shared")
	slots := func(text string) (err error) {
		if f.slots, err = strconv.Atoi(text); err != nil || f.slots < 1 {
			return errors.New("it must be a number from 1 on")
		}
		return nil
	}
	f.flag(set, "slots", "number", "", "so many may hold it together; all must give the same number", slots)
}

func (f *flags) holderFlags(set *pflag.FlagSet) {
	f.flag(set, "ttl", "time", "30s", "how long the lock outlives a holder that has died", lifetime(&f.ttl))
	set.StringVar(&f.label, "label", "", "who we are, for people (default HOST/COMMAND[PID])")
}

// commandFlags are for commands that run another.
func (f *flags) commandFlags(set *pflag.FlagSet) {
	f.flag(set, "grace", "time", "10s", "time from TERM to KILL", duration(&f.grace))
	f.flag(set, "on-lost", "term|kill", "term", "how to end the command after a loss", choice(&f.kill, "term", "kill"))
}

func (f *flags) problem(format string, args ...any) {
	f.problems = append(f.problems, fmt.Sprintf(format, args...))
}

// options are those of the client.
func (f *flags) options() *holdfast.Options {
	return &holdfast.Options{TTL: f.ttl, Prefix: f.prefix, Label: f.label}
}

// request is what an acquire asks for.
func (f *flags) request() (opts []holdfast.AcquireOption) {
	if f.wait > 0 {
		opts = append(opts, holdfast.Wait(max(f.wait-f.opening, min(f.wait, time.Second))))
	} else if f.wait == 0 {
		opts = append(opts, holdfast.Wait(0))
	}
	if f.shared {
		opts = append(opts, holdfast.Shared())
	}
	if f.slots > 0 {
		opts = append(opts, holdfast.Limit(f.slots))
	}
	return opts
}

// check gives one error for all that is wrong with a call, before the store is asked. It resolves --store.
func (f *flags) check(cmd *cobra.Command, names ...string) error {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if v, ok := flag.Value.(*value); ok && !flag.Changed && v.text != "" {
			_ = v.set(v.text)
		}
	})
	if f.shared && f.slots > 0 {
		f.problem("--shared and --slots exclude each other")
	}
	if f.second != "" && f.failOpen {
		f.problem("--fallback and --fail-open exclude each other")
	}
	f.try(names)
	_, set := os.LookupEnv("HOLDFAST_STORE")
	if f.store == "" && (set || cmd.Flags().Changed("store")) {
		f.problem("the URL of the store is empty: --store or HOLDFAST_STORE")
	}
	if f.problems == nil && f.store == "" {
		dir, warning, err := filelock.DefaultDir()
		if warning != "" {
			fmt.Fprintln(os.Stderr, "holdfast: warning:", warning)
		}
		if err != nil {
			return &message{Exit: 69, Event: "store", Text: err.Error()}
		}
		f.store = "file://" + dir
	}
	return f.usage(cmd)
}

// try takes the names in memory: the library knows what is wrong with them, and with the options.
func (f *flags) try(names []string) {
	if len(names) == 0 || names[0] == "" {
		names = []string{"any"}
	}
	locks, err := holdfast.New(memlock.New(), f.options())
	if err == nil {
		_, err = locks.AcquireAll(context.Background(), names, f.request()...)
		_ = locks.Close()
	}
	if e, ok := errors.AsType[*holdfast.Error](err); ok {
		f.problem("%v", e.Err)
	}
}

// usage is nil if nothing is wrong.
func (f *flags) usage(cmd *cobra.Command) error {
	if f.problems == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for flag, url := range map[string]string{"--store or HOLDFAST_STORE": f.store, "--fallback": f.second} {
		if url == "" {
			continue
		}
		if store, err := stores.Open(ctx, url, 0); err == nil { // only a wrong URL is found without a call
			_ = store.Close()
		} else if errors.Is(err, holdfast.ErrInvalid) {
			f.problem("%s: %v", flag, err)
		}
	}
	text := strings.Join(f.problems, "\n") + "\nSee " + cmd.CommandPath() + " --help"
	return &message{Exit: 64, Event: "usage", Text: text}
}
