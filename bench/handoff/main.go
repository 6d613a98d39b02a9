// Handoff measures the hand-off gap: how long a contended lock sits idle between two holders.
//
// Usage:
//
//	go run ./bench/handoff [flags] [STORE[/MODE] ...]
//
// Without arguments it measures every store and mode. For a short run, try:
//
//	go run ./bench/handoff -clients 16 -duration 2s postgres/lease
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/bench/internal/page"
)

const introduction = `## Hand-off gap

The hand-off gap is how long a contended lock sits idle between two holders. It cannot be shorter than one network round
trip. Each contender is a separate client that reaches the server through a relay, which adds %v in each direction.
It holds the lock for %v and pauses for %v before it queues again. Each row runs for %v after a warm-up.

The gap in round trips is the mean gap divided by the median round trip through the idle relay. A client counts as
starved if it got less than half of an equal share of the grants.

%s

| Store | Mode | Clients | Round trip | Median gap | Mean gap | Gap in round trips | Target | Longest wait | Starved |
|---|---|---:|---:|---:|---:|---:|---|---:|---:|
`

type options struct {
	clients  []int
	duration time.Duration
	latency  time.Duration
	pagePath string
}

func main() {
	opts := options{clients: []int{16, 128}}
	flag.Func("clients", "comma-separated `numbers` of contenders (default 16,128)", opts.setClients)
	flag.DurationVar(&opts.duration, "duration", 8*time.Second, "length of each measurement")
	flag.DurationVar(&opts.latency, "latency", time.Millisecond, "delay added in each direction")
	flag.StringVar(&opts.pagePath, "write", "", "also replace this benchmark's section of the Markdown `file`")
	flag.Parse()
	if err := run(&opts, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "handoff:", err)
		os.Exit(1)
	}
}

func (o *options) setClients(list string) error {
	o.clients = nil
	for field := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(field)
		if err != nil || n < 2 {
			return errors.New("expected numbers of at least 2")
		}
		o.clients = append(o.clients, n)
	}
	return nil
}

func run(opts *options, args []string) error {
	selected, err := selectStores(args)
	if err != nil {
		return err
	}
	var section strings.Builder
	out := io.MultiWriter(os.Stdout, &section)
	fmt.Fprintf(out, introduction, opts.latency, holdTime, thinkTime, opts.duration, page.Environment())
	for _, s := range selected {
		if err := report(out, s, opts); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	if opts.pagePath == "" {
		return nil
	}
	return page.WriteSection(opts.pagePath, section.String())
}

// selectStores resolves arguments of the form STORE or STORE/MODE.
func selectStores(args []string) ([]store, error) {
	if len(args) == 0 {
		return stores, nil
	}
	var selected []store
	for _, arg := range args {
		name, mode, hasMode := strings.Cut(arg, "/")
		i := slices.IndexFunc(stores, func(s store) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown store %q: expected a name such as %s", name, stores[0].name)
		}
		s := stores[i]
		if hasMode {
			s.modes = []string{mode}
		}
		selected = append(selected, s)
	}
	return selected, nil
}

// report starts the store's server and writes a table row for each mode and number of clients.
func report(out io.Writer, s store, opts *options) error {
	srv, err := s.start()
	if err != nil {
		return err
	}
	defer srv.close()
	for _, mode := range s.modes {
		for _, clients := range opts.clients {
			roundTrip, err := measureRoundTrip(opts.latency)
			if err != nil {
				return err
			}
			r, err := measure(srv, mode, clients, opts)
			if err != nil {
				return fmt.Errorf("mode=%s with %d clients: %w", mode, clients, err)
			}
			gap, verdict := float64(r.meanGap)/float64(roundTrip), "–"
			if target, ok := s.targets[mode][clients]; ok {
				verdict = fmt.Sprintf("%v, %s", target, page.Verdict(gap <= target && r.starved == 0))
			}
			fmt.Fprintf(out, "| %s | %s | %d | %s | %s | %s | %.1f | %s | %.2f s | %d |\n", srv.title, mode, clients,
				millis(roundTrip), millis(r.medianGap), millis(r.meanGap), gap, verdict, r.maxWait.Seconds(), r.starved)
		}
	}
	return nil
}

func millis(d time.Duration) string { return fmt.Sprintf("%.1f ms", d.Seconds()*1000) }
