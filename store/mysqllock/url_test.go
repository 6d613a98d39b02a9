package mysqllock

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestParseURL(t *testing.T) {
	const tcp, unix = "me p@/s tcp [db:3306] shop", "me p@/s unix [/run/my.sock] shop"
	for url, want := range map[string]string{
		"mysql://me:p%40%2Fs@db/shop":                                     tcp,
		"mariadb://me:p%40%2Fs@db:3306/shop?charset=utf8mb4,utf8":         tcp,
		"mysql2://me:p%40%2Fs@db/shop?reconnect=true":                     tcp,
		"mysql+pymysql://me:p%40%2Fs@db/shop?connect_timeout=10":          tcp,
		"jdbc:mysql://db/shop?user=me&password=p@/s&connectTimeout=5000":  tcp,
		"mysql://me:p%40%2Fs@tcp(db:3306)/shop":                           tcp,
		"me:p@/s@tcp(db)/shop?parseTime=true&loc=Asia%2FTokyo&timeout=5s": tcp,
		"me:p@/s@unix(/run/my.sock)/shop?mode=row":                        unix,
		"mysql://me:p%40%2Fs@unix(/run/my.sock)/shop":                     unix,
		"mysql://me:p%40%2Fs@localhost/shop?socket=/run/my.sock":          unix,
		"mysql://me:p%40%2Fs@/shop?unix_socket=/run/my.sock":              unix,
		"mysql+unix://me:p%40%2Fs@/run/my.sock?database=shop":             unix,
		"mysql+unix://me:p%40%2Fs@/run/my.sock/shop":                      unix,
		"me:100%25@tcp(db)/shop":                                          "me 100%25 tcp [db:3306] shop",
		"me:pw@/shop":                                                     "me pw tcp [localhost:3306] shop",
		"mysql://me:pw@a,[::1]:7?mode=session":                            "me pw tcp [a:3306 [::1]:7] ",
	} {
		c, err := parseURL(url)
		if err != nil {
			t.Errorf("parseURL(%q): %v", url, err)
			continue
		}
		user, password, _ := c.login()
		if got := fmt.Sprintf("%s %s %s %s %s", user, password, c.mysql.Net, c.addrs, c.mysql.DBName); got != want {
			t.Errorf("parseURL(%q) = %q, want %q", url, got, want)
		}
	}
}

func TestForeignURLWarnsAboutUnknownParameters(t *testing.T) {
	for _, scheme := range []string{"jdbc:mysql", "jdbc:mariadb", "mysql2", "mysql+pymysql", "mysql+aiomysql"} {
		c, err := parseURL(scheme + "://db/shop?createDatabaseIfNotExist=true")
		if err != nil || len(c.warnings) != 1 || !strings.Contains(c.warnings[0], "createDatabaseIfNotExist") {
			t.Errorf("%s: got warnings %q and error %v, want one warning", scheme, c.warnings, err)
		}
		for _, param := range []string{"trustCertificateKeyStoreUrl=x", "mdoe=session"} {
			if _, err := parseURL(scheme + "://db/shop?" + param); !errors.Is(err, driver.ErrInvalid) {
				t.Errorf("%s: got error %v for %s, want %v", scheme, err, param, driver.ErrInvalid)
			}
		}
	}
}

func TestParseTLS(t *testing.T) {
	for url, want := range map[string]tlsMode{
		"mysql://db/shop":                                          tlsPreferred,
		"mysqls://db/shop":                                         tlsVerifyIdentity,
		"mysqls://db/shop?tls=preferred":                           tlsVerifyIdentity,
		"mysqls://db/shop?allowFallbackToPlaintext=true":           tlsVerifyIdentity,
		"mysqls://db/shop?tls=verify-ca":                           tlsVerifyCA,
		"mysql://db/shop?socket=/s":                                tlsDisabled,
		"mysql://db/shop?ssl-mode=DISABLED":                        tlsDisabled,
		"mysql://db/shop?ssl-mode=REQUIRED":                        tlsRequired,
		"mysql://db/shop?sslMode=VERIFY_CA":                        tlsVerifyCA,
		"mysql://db/shop?sslaccept=strict":                         tlsVerifyIdentity,
		`mysql://db/shop?ssl={"rejectUnauthorized":true}`:          tlsVerifyIdentity,
		"mysql://db/shop?useSSL=true&requireSSL=false":             tlsRequired,
		"mysql://db/shop?useSSL=true&verifyServerCertificate=true": tlsVerifyCA,
		"tcp(db)/shop?tls=true":                                    tlsVerifyIdentity,
	} {
		c, err := parseURL(url)
		if err != nil {
			t.Errorf("parseURL(%q): %v", url, err)
			continue
		}
		got := tlsRequired
		switch config := c.mysql.TLS; {
		case config == nil:
			got = tlsDisabled
		case c.mysql.AllowFallbackToPlaintext:
			got = tlsPreferred
		case !config.InsecureSkipVerify:
			got = tlsVerifyIdentity
		case config.VerifyConnection != nil:
			got = tlsVerifyCA
		}
		if got != want {
			t.Errorf("parseURL(%q) has TLS mode %d, want %d", url, got, want)
		}
	}
}

func TestParseURLErrors(t *testing.T) {
	for url, want := range map[string]string{
		"postgres://me:secret@/shop":                      "must begin with mysql://",
		"mysql://me:secret@db":                            "missing database",
		"mysql+unix://me:secret@?database=shop":           "missing socket",
		"mysql://me:sec/secret@db/shop":                   "%xx",
		"mysql://me:sec?secret@db/shop":                   "%xx",
		"mysql://me:sec?secret@db/shop?x&user=a":          "%xx",
		"mysql://me:secret@db/shop?mode=x&max_conns=0":    `max_conns must be a positive integer, not "0"; mode must be`,
		"mysql://me:secret@db/shop?ssl-mdoe=REQUIRED":     `unknown parameter "ssl-mdoe"`,
		"mysql://me:secret@db/shop?ssl-mode=yes":          "ssl-mode must be one of",
		"mysql://me:secret@db/shop?useSSL=false&tls=true": "useSSL disables TLS",
		"mysql://me:secret@db/shop?tls=false&tls=true":    "more than once",
		"mysqls://me:secret@db/shop?ssl-mode=DISABLED":    "conflicts",
		"mysql://db/shop?user=me&pasword=secret":          `unknown parameter "pasword"`,
		"me:secret@tcp(db)/shop?strict=true":              `unknown parameter "strict"`,
		"me:secret@tcp(db)/shop?compress=maybe":           "compress",
		"me:secret@tcp(db/shop":                           "must begin with",
	} {
		_, err := parseURL(url)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("parseURL(%q) returned %v, want %q and no password", url, err, want)
		}
	}
}
