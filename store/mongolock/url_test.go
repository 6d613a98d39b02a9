package mongolock

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/dns"

	"github.com/holdfast-go/holdfast/driver"
)

func mustParse(t *testing.T, url string) *config {
	t.Helper()
	cfg, err := parseURL(t.Context(), url)
	if err != nil {
		t.Fatalf("%s: %v", url, err)
	}
	return cfg
}

func TestApplicationURLIsAccepted(t *testing.T) {
	cfg := mustParse(t, "mongodb://app:p%40ss@a,[::1]:27018/shop?replicaSet=rs0&authSource=admin&ssl=true"+
		"&w=0&readPreference=secondary&readPreferenceTags=dc:a&readPreferenceTags=&timeoutMS=5&retryWrites=true")
	opts := cfg.options
	if cfg.database != "shop" || !slices.Equal(opts.Hosts, []string{"a", "[::1]:27018"}) || *opts.ReplicaSet != "rs0" {
		t.Errorf("database %q on %q of %q", cfg.database, opts.Hosts, *opts.ReplicaSet)
	}
	_, password, _ := cfg.login()
	if password != "p@ss" || opts.Auth.Username != "app" || opts.Auth.AuthSource != "admin" {
		t.Errorf("password %q for %+v", password, opts.Auth)
	}
	if opts.TLSConfig == nil || cfg.warnings != nil {
		t.Errorf("TLS configuration %v and warnings %q, want TLS and no warnings", opts.TLSConfig, cfg.warnings)
	}
	if opts.WriteConcern != nil || opts.ReadPreference != nil || opts.Timeout != nil {
		t.Errorf("the application's settings apply: %+v", opts)
	}
}

func TestCosmosURLIsAccepted(t *testing.T) {
	const url = "mongodb://shop:key==@shop.mongo.cosmos.example:10255/?ssl=true&replicaSet=globaldb" +
		"&retrywrites=false&maxIdleTimeMS=120000&appName=@shop@"
	for _, url := range []string{url, url + "&maxPoolSize=8"} {
		cfg := mustParse(t, url)
		if _, password, _ := cfg.login(); password != "key==" || *cfg.options.AppName != "@shop@" {
			t.Errorf("%s has the password %q and the name %q", url, password, *cfg.options.AppName)
		}
	}
	// Here the same text is the end of a password.
	if _, err := parseURL(t.Context(), "mongodb://app:1?x&appName=@shop@host"); !errors.Is(err, driver.ErrInvalid) {
		t.Errorf("got error %v, want ErrInvalid", err)
	}
}

func TestPasswordFileStandsInForPassword(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := mustParse(t, "mongodb://app@host?authMechanism=SCRAM-SHA-256&password_file="+filepath.ToSlash(file))
	if _, password, _ := cfg.login(); password != "secret" || cfg.database != "holdfast" {
		t.Errorf("password %q and database %q", password, cfg.database)
	}
}

func TestUnknownParameterIsReported(t *testing.T) {
	if cfg := mustParse(t, "mongodb://host/?uuidRepresentation=standard"); len(cfg.warnings) != 1 {
		t.Errorf("warnings %q, want one", cfg.warnings)
	}
}

func TestBadValueIsNamed(t *testing.T) {
	_, err := parseURL(t.Context(), "mongodb://host/?appName=shop&maxPoolSize=many")
	if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "maxPoolSize") {
		t.Errorf("%v, want an error that names maxPoolSize", err)
	}
}

func TestBadURLIsRejectedWithoutItsPassword(t *testing.T) {
	for _, url := range []string{
		"mongo://app:secret@host",
		"mongodb://app:secret@",
		"mongodb://:secret@host",
		"mongodb://app:secret/x@host",
		"mongodb://app:secret@host/a.b",
		"mongodb://app:secret@host/?tsl=true",
		"mongodb://app:secret@host/?tlsAllowInvalidHostnames=true",
		"mongodb://app:secret@host/?tls=skip-verify&tlsInsecure=false",
		"mongodb://app:secret@a,b/?directConnection=true",
		"mongodb+srv://app:secret@cluster.example.com:27017",
	} {
		_, err := parseURL(t.Context(), url)
		if !errors.Is(err, driver.ErrInvalid) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %v without the password", url, err, driver.ErrInvalid)
		}
	}
}

func TestSRVRecordsNameTheServers(t *testing.T) {
	original := *dns.DefaultResolver
	defer func() { *dns.DefaultResolver = original }()
	dns.DefaultResolver.LookupTXT = func(string) ([]string, error) { return []string{"authSource=admin"}, nil }
	dns.DefaultResolver.LookupSRV = func(_, _, name string) (string, []*net.SRV, error) {
		if name != "cluster.example.com" {
			return "", nil, &net.DNSError{Err: "server misbehaving", Name: name}
		}
		return "", []*net.SRV{{Target: "a.example.com.", Port: 27018}}, nil
	}

	opts := mustParse(t, "mongodb+srv://app:secret@cluster.example.com/shop?retryWrites=true&w=majority").options
	if !slices.Equal(opts.Hosts, []string{"a.example.com:27018"}) || opts.Auth.AuthSource != "admin" {
		t.Errorf("hosts %q and credential %+v", opts.Hosts, opts.Auth)
	}
	if opts.TLSConfig == nil || mustParse(t, "mongodb+srv://cluster.example.com/?tls=false").options.TLSConfig != nil {
		t.Error("mongodb+srv must use TLS unless the URL turns it off")
	}
	if _, err := parseURL(t.Context(), "mongodb+srv://other.example.com"); !driver.IsOutage(err) {
		t.Errorf("failed lookup = %v, want an outage", err)
	}
}

func TestIdleConnectionsAreClosed(t *testing.T) {
	for query, want := range map[string]time.Duration{"": time.Minute, "maxIdleTimeMS=5000": 5 * time.Second} {
		cfg := mustParse(t, "mongodb://127.0.0.1:1/?"+query)
		c, err := connect(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		c.close()
		if got := *cfg.options.MaxConnIdleTime; got != want {
			t.Errorf("idle time with %q = %v, want %v", query, got, want)
		}
	}
}
