package memcachelock

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestParseURL(t *testing.T) {
	for url, want := range map[string]string{
		"memcached://cache":                             "tcp cache:11211 tls=false 3s 15s",
		"memcache://[::1]:1/":                           "tcp [::1]:1 tls=false 3s 15s",
		"memcacheds://cache":                            "tcp cache:11211 tls=true 3s 15s",
		"memcached://cache?tls=skip-verify":             "tcp cache:11211 tls=true 3s 15s",
		"memcached://c?timeout=2&connect_timeout=500ms": "tcp c:11211 tls=false 2s 500ms",
		"memcached+unix:///run/memcached.sock":          "unix /run/memcached.sock tls=false 3s 15s",
	} {
		e, err := parseURL(url)
		got := fmt.Sprintf("%s %s tls=%t %v %v", e.network, e.address, e.tls != nil, e.timeout, e.connectTimeout)
		if err != nil || got != want {
			t.Errorf("parseURL(%q) = %s, %v; want %s", url, got, err, want)
		}
	}
}

func TestInvalidURL(t *testing.T) {
	for url, want := range map[string]string{
		"memcached://user:s3cret@host?timout=1": `unknown parameter "timout"`,
		"memcached://user:s3cret@a,b":           "multiple hosts",
		"memcached:///run/memcached.sock":       "use memcached+unix",
		"memcached+unix://":                     "socket path is missing",
		"memcacheds+unix:///socket":             "does not support TLS",
	} {
		_, err := OpenStore(t.Context(), url)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "s3cret") {
			t.Errorf("OpenStore(%q) = %v, want ErrInvalid with %q", url, err, want)
		}
	}
}

func TestConnectionRefused(t *testing.T) {
	if _, err := OpenStore(t.Context(), "memcached://127.0.0.1:1"); !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("OpenStore = %v, want ErrUnavailable", err)
	}
}
