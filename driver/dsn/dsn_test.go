package dsn

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestParse(t *testing.T) {
	u := Parse("rediss+sentinel://me:s%40cret@a,[::1]:7,b:8/main?mode=fast", "6379", "redis", "redis+sentinel")
	login, secure, mode := u.Credentials(), u.TLS(), u.Enum("mode", "slow", "fast")
	if err := u.Err(); err != nil {
		t.Fatal(err)
	}
	user, password, err := login()
	got := strings.Join(append(u.Hosts, u.Scheme, u.Path, mode, user, password), " ")
	if got != "a:6379 [::1]:7 b:8 redis+sentinel /main fast me s@cret" || secure == nil || err != nil {
		t.Fatal(got, secure, err)
	}
	if u := Parse("redis+unix:///run/a@b.sock", "6379", "redis+unix"); u.Err() != nil || u.Path != "/run/a@b.sock" {
		t.Fatal(u.Path, u.Err())
	}
}

func TestPasswordFileIsReread(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("one\n")
	u := Parse("etcd://h?password_file="+file, "2379", "etcd")
	login := u.Credentials()
	write("two\n")
	if _, password, err := login(); password != "two" || errors.Join(err, u.Err()) != nil {
		t.Fatal(password, err, u.Err())
	}
}

func TestErrListsAllProblemsWithoutPassword(t *testing.T) {
	_, missing := os.ReadFile("/none")
	for raw, want := range map[string]string{
		"http://h":                           "begin with etcd://",
		"etcd://":                            "host 1",
		"etcd://h?mode=a;password=secret":    "misplaced password",
		"etcd://a,b:secret":                  "host 2",
		"etcd://u:secret@h?password_env=NO":  "more than one password",
		"etcd://u:sec/secret@h":              "%xx",
		"etcd://u:%secret@h":                 "%xx",
		"etcd://u:sec?secret=1@h":            "%xx",
		"etcd://h?mode=c&x=1&y=2&ca=none":    `tls=true; mode must be a or b, not "c"; unknown parameter "x"; unknown`,
		"etcds://h?ca=/none&cert=/none&x=1":  fmt.Sprintf("cert and key: %v; %[1]v", missing),
		"etcd://h?password_file=/none&tls=1": missing.Error() + "; tls must be false or true",
	} {
		u := Parse(raw, "2379", "etcd")
		u.Credentials()
		u.TLS()
		u.Enum("mode", "a", "b")
		err := u.Err()
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %s", raw, err, want)
		}
	}
	u := Parse("memcacheds://me@h", "11211", "memcached")
	if err := u.Err(); err == nil || !strings.Contains(err.Error(), "TLS is not supported; a user") {
		t.Error(err)
	}
}

func TestMalformedTLSRequestIsRejected(t *testing.T) {
	for _, query := range []string{"tls", "ssl&name=a", "name=a?tls=true", "name=a?ssl-mode=REQUIRED"} {
		u := Parse("store://host?"+query, "1", "store")
		u.Param("name")
		u.Alias("ssl", "tls", nil)
		if u.TLS() == nil && u.Err() == nil {
			t.Errorf("%s: accepted without TLS", query)
		}
	}
}
