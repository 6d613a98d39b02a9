package mongolock

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/connstring"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

const (
	srvScheme       = "mongodb+srv"
	defaultDatabase = "holdfast"
)

// overriddenParams, in lowercase, tune an application's queries and would weaken or disturb the store's.
var overriddenParams = []string{
	"w", "journal", "wtimeoutms", "readconcernlevel", "readpreference", "readpreferencetags", "maxstalenessseconds",
	"timeoutms", "sockettimeoutms", "connecttimeoutms", "minpoolsize", "maxconnecting",
}

// A config is a parsed URL.
type config struct {
	options  *options.ClientOptions
	database string
	login    func() (user, password string, err error)
	warnings []string
}

// parseURL parses a connection string. For mongodb+srv, it also looks up the DNS records.
func parseURL(ctx context.Context, rawURL string) (*config, error) {
	u := dsn.Parse(rawURL, "27017", "mongodb", srvScheme)
	cfg := &config{database: cmp.Or(strings.TrimPrefix(u.Path, "/"), defaultDatabase), login: u.Credentials()}
	if strings.ContainsAny(cfg.database, `/\. "$`) {
		u.Errorf("%q is not the name of a database", cfg.database)
	}
	user, password, _ := cfg.login() // u has recorded any error
	if user == "" && password != "" {
		u.Errorf("a password needs a user; use %s://USER@HOST", u.Scheme)
	}
	params := driverParams(u, rawURL)
	customTLS := parseTLS(u, params)
	cfg.warnings = u.IgnoreUnknown("replicaSet", "directConnection", "maxPoolSize")
	if err := u.Err(); err != nil {
		return nil, err
	}

	// The driver checks whether the mechanism needs a password. The real one is set for each client; see logIn.
	var userinfo string
	if password != "" {
		userinfo = url.UserPassword(user, "placeholder").String() + "@"
	} else if user != "" {
		userinfo = url.User(user).String() + "@"
	}
	_, rest, _ := strings.Cut(rawURL, "://")
	authority := rest[:strings.IndexAny(rest+"/", "/?")]
	hosts := authority[strings.LastIndex(authority, "@")+1:]
	path := "/" + url.PathEscape(strings.TrimPrefix(u.Path, "/"))
	uri := u.Scheme + "://" + userinfo + hosts + path + "?" + params.Encode()

	// The driver's DNS lookups take no context.
	done := make(chan error, 1)
	go func() {
		var err error
		cfg.options, err = applyURI(uri, hosts)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			return nil, err
		}
	case <-ctx.Done():
		return nil, netcall.Classify(fmt.Errorf("look up %s: %w", hosts, context.Cause(ctx)))
	}
	if customTLS != nil {
		cfg.options.SetTLSConfig(customTLS)
	}
	return cfg, nil
}

// driverParams consumes the parameters that MongoDB's driver knows, and returns those that should be passed on to it.
// The driver itself would silently ignore a misspelled one.
func driverParams(u *dsn.URL, rawURL string) url.Values {
	_, rawQuery, _ := strings.Cut(rawURL, "?")
	query, _ := url.ParseQuery(rawQuery) // u has recorded any error
	params := url.Values{}
	for name, values := range query {
		parsed, err := parseParam(name, values[0])
		known := err != nil || len(parsed.UnknownOptions) == 0
		switch {
		case name == "tls", name == "ssl":
		case slices.Contains(overriddenParams, strings.ToLower(name)):
			u.Ignore(name)
		case known:
			u.Ignore(name)
			params[name] = values
		}
	}
	return params
}

func parseParam(name, value string) (*connstring.ConnString, error) {
	return connstring.Parse("mongodb://localhost/?" + url.Values{name: {value}}.Encode())
}

// parseTLS consumes the TLS parameters that all stores have, and tells the driver in params whether to use TLS. It
// returns a configuration only if the driver's own will not do.
func parseTLS(u *dsn.URL, params url.Values) *tls.Config {
	u.Alias("ssl", "tls", map[string]string{"true": "true", "false": "false"})
	if u.Param("tls") == "" && u.Scheme == srvScheme {
		u.Set("tls", "true")
	}
	config := u.TLS()
	isCustom := config != nil && (config.InsecureSkipVerify || u.Param("ca")+u.Param("cert") != "")
	for name := range params {
		if isCustom && driverTLSParam.MatchString(name) {
			u.Errorf("%s cannot be combined with ca, cert, key, tls=verify-ca or tls=skip-verify", name)
		}
	}
	if config != nil || u.Param("tls") != "" {
		params.Set("tls", strconv.FormatBool(config != nil))
	}
	if !isCustom {
		return nil
	}
	return config
}

var driverTLSParam = regexp.MustCompile(`^(?i:tls|ssl)`)

// applyURI converts a URL that names the given hosts. The driver's errors leave out every part of the URL, which might
// be secret.
func applyURI(uri, hosts string) (*options.ClientOptions, error) {
	opts := options.Client().ApplyURI(uri)
	err := opts.Validate()
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return nil, netcall.Classify(fmt.Errorf("look up %s: %w", hosts, err))
	}
	if err != nil {
		return nil, fmt.Errorf("%w URL: %w", driver.ErrInvalid, err)
	}
	return opts, nil
}
