// Command holdfastd serves locks to programs of every language. See docs/daemon/running.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-go/holdfast/cmd/internal/stores"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server"
)

// daemon has the flags.
type daemon struct {
	listen, redis     []string
	store, data       string
	tokens, cert, key string
	connections       int64 // the most of each address
	unsafe            bool
	options           server.Options
	role, prefix      string // of a new token
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := command().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "holdfastd:", err)
		os.Exit(1)
	}
}

func command() *cobra.Command {
	d := &daemon{}
	root := &cobra.Command{
		Use: "holdfastd", Short: "Serve locks to programs of every language", Args: cobra.NoArgs,
		Long: "Serve locks to programs of every language, over HTTP.\n\n" +
			"Each flag is an environment variable too: HOLDFASTD_STORE is --store. A flag wins.",
		SilenceErrors: true, SilenceUsage: true,
		PreRunE: func(cmd *cobra.Command, _ []string) error { return environment(cmd.Flags()) },
		RunE:    func(cmd *cobra.Command, _ []string) error { return d.run(cmd.Context()) },
	}
	f := root.Flags()
	f.SortFlags = false
	f.StringSliceVar(&d.listen, "listen", []string{"127.0.0.1:4653"},
		"`addresses` to serve; /PATH is a unix socket, which only this user can reach")
	f.StringSliceVar(&d.redis, "redis-listen", nil,
		"the same for the protocol of Redis, for programs that cannot renew a lock")
	f.StringVar(&d.store, "store", "", "`URL` of the store of the locks (default: one of its own, in the data directory)")
	f.StringVar(&d.data, "data", dataDir(), "`directory` of its own store")
	f.DurationVar(&d.options.TTL, "ttl", 30*time.Second, "how long a lock lasts that its holder does not renew")
	f.IntVar(&d.options.MaxLocks, "max-locks", 10_000, "how many locks each caller may have or wait for")
	f.Int64Var(&d.connections, "max-connections", 10_000, "how many connections each address serves at a time")
	f.StringVar(&d.tokens, "tokens", "", "`file` with who may call; see holdfastd token --help")
	f.StringVar(&d.cert, "tls-cert", "", "`file` with the certificate, for TLS")
	f.StringVar(&d.key, "tls-key", "", "`file` with its key")
	f.StringSliceVar(&d.options.AllowedHosts, "host", nil, "`names` by which callers without a token may call, beside localhost")
	f.BoolVar(&d.unsafe, "unsafe-network", false,
		"serve other hosts without tokens or TLS: everybody on the network can take and free locks")
	root.AddCommand(d.tokenCommand())
	return root
}

// environment sets the flags that are not given from variables.
func environment(f *pflag.FlagSet) error {
	var errs []error
	f.VisitAll(func(flag *pflag.Flag) {
		name := "HOLDFASTD_" + strings.ToUpper(strings.ReplaceAll(flag.Name, "-", "_"))
		if text, ok := os.LookupEnv(name); ok && !flag.Changed {
			if err := f.Set(flag.Name, text); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", name, err))
			}
		}
	})
	return errors.Join(errs...)
}

// dataDir is that of the systemd unit, else one of the user.
func dataDir() string {
	if dir := os.Getenv("STATE_DIRECTORY"); dir != "" {
		return dir
	}
	if os.Getuid() == 0 {
		return "/var/lib/holdfast"
	}
	return filepath.Join(cmp.Or(os.Getenv("XDG_STATE_HOME"), os.Getenv("HOME")+"/.local/state"), "holdfast")
}

func (d *daemon) open(ctx context.Context) (driver.Store, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if d.store == "" {
		return openOwn(ctx, d.data)
	}
	for told := false; ; told = true {
		store, err := stores.Open(ctx, d.store, d.options.TTL)
		if !errors.Is(err, driver.ErrUnavailable) {
			return store, err
		}
		if !told {
			slog.Warn("the store does not answer; trying again for a minute", "error", err)
		}
		if !driver.SleepJitter(ctx, time.Second) {
			return nil, err
		}
	}
}

func (d *daemon) run(ctx context.Context) error {
	if d.tokens != "" {
		text, err := os.ReadFile(d.tokens)
		if err == nil {
			d.options.AccessTokens, err = server.ParseAccessTokens(string(text))
		}
		if err != nil {
			return fmt.Errorf("--tokens: %w", err)
		}
	}
	web, err := d.listeners(ctx, d.listen, tooManyHTTP)
	if err != nil {
		return err
	}
	redis, err := d.listeners(ctx, d.redis, tooManyRedis)
	if err != nil {
		return err
	}
	d.options.Logger = slog.Default()
	if d.options.OnEvent, d.options.Metrics, err = metrics(); err != nil {
		return err
	}
	store, err := d.open(ctx)
	if err != nil {
		return err
	}
	s, err := server.New(store, &d.options)
	if err != nil {
		return err
	}
	for _, w := range store.Info().Warnings {
		slog.Warn(w)
	}
	return serve(ctx, s, web, redis)
}

func (d *daemon) tokenCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "token NAME", Short: "Make a token for a caller", Args: cobra.ExactArgs(1),
		Long: "Make a token for a caller. Its line for the file of --tokens goes to stdout, the secret to stderr:\n\n" +
			"  holdfastd token shop --prefix shop/ >>/etc/holdfast/tokens",
		RunE: func(_ *cobra.Command, args []string) error {
			secret, line, err := server.NewAccessToken(args[0], server.Role(d.role), d.prefix)
			if err != nil {
				return err
			}
			fmt.Fprintln(os.Stderr, "The secret of", args[0], "is", secret)
			_, err = fmt.Println(line)
			return err
		},
	}
	cmd.Flags().StringVar(&d.role, "role", "user", "viewer, user, or admin, who may free the locks of others")
	cmd.Flags().StringVar(&d.prefix, "prefix", "", "what the names of all locks must begin with that it may see and use")
	return cmd
}
