package etcdlock

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestParseURL(t *testing.T) {
	for url, want := range map[string]string{
		"etcd://a,b:1,[::1]/":                      "[a:2379 b:1 [::1]:2379] plain : 10s",
		"etcds://app:p%40ss@a":                     "[a:2379] verified app:p@ss 10s",
		"etcd://http://a:1/,http://b:2/":           "[a:1 b:2] plain : 10s",
		"etcd://app:pw@https://a,https://b":        "[a:2379 b:2379] verified app:pw 10s",
		"etcds://http://a":                         "[a:2379] verified : 10s",
		"a:1,https://b:2?dial-timeout=2s":          "[a:1 b:2] verified : 2s",
		"https://a?insecure-skip-tls-verify=true":  "[a:2379] unverified : 10s",
		"https://a?insecure-skip-tls-verify=false": "[a:2379] verified : 10s",
		"etcd://a?tls=true&connect_timeout=5":      "[a:2379] verified : 5s",
		"etcd+unix://app:pw@/run/etcd.sock":        "[unix:///run/etcd.sock] plain app:pw 10s",
		"unixs:///run/etcd.sock":                   "[unix:///run/etcd.sock] verified : 10s",
	} {
		c, err := parseURL(url)
		if err != nil {
			t.Errorf("parseURL(%q): %v", url, err)
			continue
		}
		security := "plain"
		if c.TLS != nil {
			security = map[bool]string{false: "verified", true: "unverified"}[c.TLS.InsecureSkipVerify]
		}
		if got := fmt.Sprintf("%v %s %s:%s %v", c.Endpoints, security, c.Username, c.Password, c.DialTimeout); got != want {
			t.Errorf("parseURL(%q) = %s, want %s", url, got, want)
		}
	}
}

func TestInvalidURL(t *testing.T) {
	for url, want := range map[string]string{
		"etcd://app:s3cret@a?dial-timout=1":    `unknown parameter "dial-timout"`,
		"etcd://app:s3cret@http://a,https://b": "use one scheme",
		"etcd://app:s3cret@a/locks":            "path is not supported",
		"etcd://:s3cret@a":                     "must be given together",
		"etcd://a?cacert=ca.crt":               "require tls=true",
		"https://a?tls=false":                  "conflicts",
		"etcd+unix://":                         "socket path is missing",
		"unix:///a,unix:///b":                  "only one Unix socket",
		"redis://a":                            "must begin with etcd://",
	} {
		_, err := parseURL(url)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "s3cret") {
			t.Errorf("parseURL(%q) = %v, want ErrInvalid with %q", url, err, want)
		}
	}
}
