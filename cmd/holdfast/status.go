package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

type statusOptions struct {
	wait      time.Duration
	tolerance int
	gated     bool // --tolerance was given
}

func (a *app) statusCommand() *cobra.Command {
	var o statusOptions
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the health of a holdfastd cluster",
		Long: `Show the members of a holdfastd cluster with their versions, the leader, the size of
the database, and how many members can fail without causing an outage.

The exit code is 0 if every member is healthy, 1 if not, and 69 if no daemon responds.
Warnings do not affect it. A daemon on an external store reports only whether it can
reach that store.`,
		Example: `  holdfast status --store holdfasts://a,b,c
  holdfast status --wait 2m && systemctl restart holdfastd
  holdfast status --tolerance 1 --json`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return errors.New("status takes no NAME, and describes a cluster; for a lock, use holdfast show NAME")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return a.status(cmd, &o) },
	}
	cmd.Flags().DurationVar(&o.wait, "wait", 0, "how long to wait for the check to succeed")
	cmd.Flags().IntVar(&o.tolerance, "tolerance", 0,
		"succeed if `N` more members can fail, instead of requiring all to be healthy")
	return cmd
}

func (a *app) status(cmd *cobra.Command, o *statusOptions) error {
	o.gated = cmd.Flags().Changed("tolerance")
	if err := a.validate(cmd, o.validate(), checkDaemonURL(a.store)); err != nil {
		return err
	}
	deadline := time.Now().Add(o.wait)
	for {
		cluster, err := a.fetchCluster()
		again := errors.Is(err, holdfast.ErrUnavailable)
		if err == nil {
			err = o.check(cluster)
			again = err != nil
		}
		if !again || !time.Now().Before(deadline) {
			if cluster != nil {
				a.printCluster(cluster)
			}
			return err
		}
		if !retry.SleepJitter(a.ctx, retryInterval) {
			return a.ctx.Err()
		}
	}
}

func (o *statusOptions) validate() error {
	if o.tolerance < 0 {
		return fmt.Errorf("invalid --tolerance %d: must not be negative", o.tolerance)
	}
	return nil
}

func checkDaemonURL(url string) error {
	scheme := format.StoreScheme(url)
	if scheme == "" || format.IsDaemonURL(url) { // a missing or malformed URL has its own error
		return nil
	}
	return fmt.Errorf("status describes holdfastd, but the store is %s: pass --store holdfast://HOST, "+
		"or check this store with holdfast doctor", scheme)
}

// check returns an error with exit code 1 unless the cluster is as healthy as the options require.
func (o *statusOptions) check(cluster *wire.Cluster) error {
	var text string
	switch {
	case cluster.Problem != "" && o.tolerance == 0: // a full cluster can still tolerate the restart that cures it
		text = "the daemon cannot use its store"
	case !o.gated && !cluster.Healthy:
		text = "not every member is healthy"
	case cluster.FailureTolerance >= o.tolerance:
		return nil
	case cluster.Mode == wire.ModeExternal:
		text = "the failure tolerance of an external store is unknown; omit --tolerance"
	default:
		text = fmt.Sprintf("the failure tolerance is %d, not %d", cluster.FailureTolerance, o.tolerance)
	}
	return &message{Exit: exitFailure, Event: "status", Text: text}
}

// fetchCluster makes one attempt to get the status from a daemon.
func (a *app) fetchCluster() (*wire.Cluster, error) {
	store, err := a.openURL(a.ctx, a.store, 0)
	if err != nil {
		return nil, err
	}
	defer store.Close() //nolint:errcheck // nothing was written
	daemon, ok := store.(*daemonlock.Store)
	if !ok {
		return nil, fmt.Errorf("%w: %s has no status", holdfast.ErrUnsupported, store.Info().Name)
	}
	return daemon.Cluster(a.ctx)
}

// clusterWarnings returns what doctor reports about a daemon's cluster, or nil if there is no cluster.
func (a *app) clusterWarnings() []string {
	if checkDaemonURL(a.store) != nil {
		return nil
	}
	cluster, err := a.fetchCluster()
	if err != nil {
		return []string{"cannot check the daemon's cluster: " + errorText(err)}
	}
	if cluster.Mode != wire.ModeCluster {
		return nil // doctor's own checks cover a single daemon
	}
	var warnings []string
	if cluster.Problem != "" {
		warnings = append(warnings, cluster.Problem)
	}
	for _, m := range cluster.Members {
		if !m.Healthy {
			warnings = append(warnings, fmt.Sprintf("cluster member %s is unhealthy (%s); the failure tolerance is %d",
				m.Address, m.Problem, cluster.FailureTolerance))
		}
	}
	return append(warnings, cluster.Warnings...)
}

func (a *app) printCluster(cluster *wire.Cluster) {
	if a.json {
		printJSON(a.out, cluster)
		return
	}
	switch cluster.Mode {
	case wire.ModeCluster:
		a.printMembers(cluster.Members)
		a.printField("tolerance", describeTolerance(cluster))
	case wire.ModeStandalone:
		a.printField("store", "embedded, standalone")
		a.printField("version", printable(cluster.Version))
		a.printField("tolerance", "0: this daemon has the only copy")
	default:
		a.printField("store", printable(cluster.Store)+", external")
		a.printField("version", printable(cluster.Version))
		a.printField("tolerance", "unknown: it depends on the store, and on the other daemons that use it")
	}
	if cluster.QuotaBytes > 0 {
		a.printField("database", formatMiB(cluster.UsedBytes)+" of "+formatMiB(cluster.QuotaBytes))
	}
	a.printField("problem", printable(cluster.Problem))
	for _, warning := range cluster.Warnings {
		a.printField("warning", printable(warning))
	}
}

func (a *app) printMembers(members []wire.Member) {
	table := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "MEMBER\tVERSION\tDATABASE\tSTATE")
	for _, m := range members {
		state := "follower"
		switch {
		case !m.Healthy:
			state = "unhealthy: " + m.Problem
		case m.Leader:
			state = "leader"
		}
		size := "-"
		if m.UsedBytes > 0 {
			size = formatMiB(m.UsedBytes)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", printable(m.Address), printable(cmp.Or(m.Version, "-")), size,
			printable(state))
	}
	_ = table.Flush() // main reports write errors
	fmt.Fprintln(a.out)
}

func describeTolerance(cluster *wire.Cluster) string {
	switch n := cluster.FailureTolerance; {
	case n == 0 && cluster.Problem != "":
		return "0"
	case n == 0:
		return "0: stopping any healthy member causes an outage"
	case n == 1:
		return "1: any one member can be stopped"
	default:
		return fmt.Sprintf("%d: any %[1]d members can be stopped", n)
	}
}

func formatMiB(bytes int64) string {
	return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(bytes)/(1<<20)), ".0") + " MiB"
}
