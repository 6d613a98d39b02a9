package redislock

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

// describe summarizes c as a list of space-separated attributes.
func describe(c *config) string {
	security := "plain"
	switch {
	case c.tls == nil:
	case c.tls.VerifyConnection != nil:
		security = "verify-ca"
	case c.tls.InsecureSkipVerify:
		security = "skip-verify"
	default:
		security = "verify-full"
	}
	user, password, _ := c.login()
	s := fmt.Sprintf("%s %s %s %s db=%d login=%s:%s dial=%v socket=%v",
		[]string{"standalone", "sentinel", "cluster", "redlock"}[c.topology], c.network, strings.Join(c.addrs, ","),
		security, c.db, user, password, c.dialTimeout, c.socketTimeout)
	if c.topology == sentinel {
		user, password, _ = c.sentinelLogin()
		s += fmt.Sprintf(" master=%s sentinel=%s:%s", c.masterName, user, password)
	}
	return s
}

func TestParseURL(t *testing.T) {
	for _, tt := range []struct{ url, want string }{
		{"redis://h", "standalone tcp h:6379 plain db=0"},
		{"valkey://:p@[::1]:1/2?db=2", "[::1]:1 db=2 login=:p"},
		{"valkeys://default:p@h:25061", "verify-full login=default:p"},
		{"unix:///run/redis.sock?db=1&password=p", "unix /run/redis.sock db=1 login=:p"},
		{"valkey+unix://u:p@/run/valkey.sock", "unix login=u:p"},
		{"redis://h?dial_timeout=1&read_timeout=6s&write_timeout=-1&pool_size=9", "dial=1s socket=6s"},
		{"redis://h?socket_timeout=0.5&socket_connect_timeout=0&retry_on_timeout=True", "dial=3s socket=500ms"},
		{"redis://h?context_timeout_enabled=true&dialer_retries=2&disable_identity=true&pipeline_pool_size=2", "h:6379"},
		{"rediss://a?addr=b&tls_verify_node_host=true&auth_empty_password=true&replica_only=false", "cluster verify-full"},
		{"redis://h?ssl=True", "verify-full"},
		{"redis://h?ssl=false&skip_verify=false", "plain"},
		{"redis://h?ssl=true&ssl_cert_reqs=CERT_NONE&ssl_check_hostname=false", "skip-verify"},
		{"rediss://h?ssl_cert_reqs=required", "verify-full"},
		{"rediss://h?ssl_cert_reqs=required&ssl_check_hostname=false", "verify-ca"},
		{"rediss://h?skip_verify=true", "skip-verify"},
		{"redis://a?addr=b&addr=c:1", "cluster a:6379,b:6379,c:1"},
		{"valkeys+cluster://a,b/0", "cluster verify-full"},
		{"redis+sentinel://u:p@a,b/main/2", "sentinel a:26379,b:26379 master=main db=2 login=u:p sentinel=:p"},
		{"redis+sentinel://:p@a/main?sentinel_username=s&sentinel_password=q", "login=:p sentinel=s:q"},
		{"redis://a:1/3?master_set=main&addr=b:1", "sentinel a:1,b:1 master=main db=3"},
		{"redis://s:q@a:1?master_name=main&username=u&password=p", "login=u:p sentinel=s:q"},
		{"redlocks://a,b,c/1", "redlock verify-full db=1"},
	} {
		c, err := parseURL(tt.url)
		if err != nil {
			t.Errorf("parseURL(%q): %v", tt.url, err)
			continue
		}
		for want := range strings.FieldsSeq(tt.want) {
			if got := describe(c); !slices.Contains(strings.Fields(got), want) {
				t.Errorf("parseURL(%q) = %s, want %s", tt.url, got, want)
			}
		}
	}
}

func TestParseURLErrors(t *testing.T) {
	for _, tt := range []struct{ url, want string }{
		{"http://h", "must begin with"},
		{"redis://:secret@h?dial_timout=1s", `unknown parameter "dial_timout"`},
		{"redis://:a/secret@h", "%xx"},
		{"redis://:secret@h?password=secret", "more than one password"},
		{"redis://h?dial_timeout=soon", "expected a duration"},
		{"redis://h/1?db=2", "different databases"},
		{"redis://h?accept=anything", `accept must be lost-results or lost-locks, not "anything"`},
		{"redis://h/-1", "nonnegative"},
		{"redis://a,b", "multiple hosts"},
		{"redis://h?ssl=true&tls=false", "conflicts"},
		{"rediss://h?ssl_cert_reqs=required&skip_verify=true", "conflicts"},
		{"rediss://h?ssl_cert_reqs=maybe", "ssl_cert_reqs must be"},
		{"rediss://h?ssl_ca_certs=/missing", "/missing"},
		{"rediss+unix:///run/redis.sock", "TLS is not supported"},
		{"unix://", "socket path"},
		{"redis+sentinel://h", "master name"},
		{"redlock://a,b", "at least 3"},
		{"redlock://a,b,a:6379", "more than once"},
	} {
		_, err := parseURL(tt.url)
		if message := fmt.Sprint(err); !errors.Is(err, driver.ErrInvalid) ||
			!strings.Contains(message, tt.want) || strings.Contains(message, "secret") {
			t.Errorf("parseURL(%q) = %v, want ErrInvalid with %q and without the password", tt.url, err, tt.want)
		}
	}
}
