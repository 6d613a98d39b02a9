// Package dsn reads the URLs by which stores are opened, with the same words for every store:
//
//	SCHEME://[USER[:PASSWORD]@]HOST[:PORT],…[/PATH][?PARAMETER=VALUE&…]
//
// A driver asks for all that it takes, and then for Err, which names everything that is wrong at once:
//
//	u := dsn.Parse(rawURL, "2379", "etcd")
//	login, secure, mode := u.Login(), u.TLS(), u.One("mode", "lease", "session")
//	if err := u.Err(); err != nil {
//		return nil, err
//	}
package dsn

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// URL is what a URL says. Its methods note what is wrong, for Err.
type URL struct {
	Scheme string   // without the "s" for TLS
	Hosts  []string // HOST:PORT; none if the scheme has no hosts
	Path   string   // with its first slash

	user     *url.Userinfo
	query    url.Values
	secure   bool            // the scheme asks for TLS
	asked    map[string]bool // parameters that the driver takes
	problems []string
}

// Parse reads a URL with one of the schemes, which take an "s" for TLS: "redis" is "rediss" too, and "redis+unix"
// is "rediss+unix". If port, the default, is "", or the scheme ends in "+unix", there are no hosts but a path.
func Parse(rawURL, port string, schemes ...string) *URL {
	u := &URL{user: &url.Userinfo{}, asked: map[string]bool{}}
	scheme, rest, _ := strings.Cut(rawURL, "://")
	for _, s := range schemes {
		name, kind, plus := strings.Cut(s, "+")
		secure := name + "s"
		if plus {
			secure += "+" + kind
		}
		if scheme == s || scheme == secure {
			u.Scheme, u.secure = s, scheme == secure
		}
	}
	if u.Scheme == "" {
		u.Problem("it must begin with %s://", strings.Join(schemes, ":// or "))
		return u
	}

	// Package url takes one host only, so it gets the URL without them. Its errors may show a password.
	end := strings.IndexAny(rest+"/", "/?#")
	at := strings.LastIndex(rest[:end], "@") + 1
	hosts := rest[at:end]
	parsed, err := url.Parse("x://" + rest[:at] + "x" + rest[end:])
	wantsHosts := port != "" && !strings.HasSuffix(u.Scheme, "+unix")
	if err == nil {
		u.query, err = url.ParseQuery(parsed.RawQuery)
	}
	if err != nil || parsed.Fragment != "" || wantsHosts && strings.Contains(rest[end:], "@") {
		u.query = nil
		u.Problem("characters such as @ / ? # %% in a password, path or parameter must be written as %%xx")
		return u
	}
	u.Path, u.user = parsed.Path, cmp.Or(parsed.User, u.user)
	switch {
	case !wantsHosts && hosts != "":
		u.Problem("a path follows %s://, not a host", scheme)
	case wantsHosts:
		u.addHosts(hosts, port)
	}
	return u
}

func (u *URL) addHosts(hosts, port string) {
	for i, addr := range strings.Split(hosts, ",") {
		host, p, err := net.SplitHostPort(addr)
		if err != nil { // without a port
			host, p, err = net.SplitHostPort(addr + ":" + port)
		}
		p = cmp.Or(p, port)
		if _, e := strconv.ParseUint(p, 10, 16); e != nil || err != nil || host == "" {
			u.Problem("host %d is missing, or not HOST or HOST:PORT", i+1) // it may be a part of a password
			continue
		}
		u.Hosts = append(u.Hosts, net.JoinHostPort(host, p))
	}
}

// Problem notes something that is wrong.
func (u *URL) Problem(format string, args ...any) {
	u.problems = append(u.problems, fmt.Sprintf(format, args...))
}

// Text is the value of a parameter, "" if it is not given.
func (u *URL) Text(name string) string {
	u.asked[name] = true
	return u.query.Get(name)
}

// One is the value of a parameter that must be one of values. The first is the default.
func (u *URL) One(name string, values ...string) string {
	value := cmp.Or(u.Text(name), values[0])
	if !slices.Contains(values, value) {
		u.Problem("%s must be %s", name, strings.Join(values, " or "))
	}
	return value
}

// Login gives a function for the user and password, both "" if there are none. The password comes from the URL,
// or each time anew from the file or environment variable that password_file or password_env names.
func (u *URL) Login() func() (user, password string, err error) {
	file, env := u.Text("password_file"), u.Text("password_env")
	secret, given := u.user.Password()
	user := u.user.Username()
	u.user = &url.Userinfo{}
	login := func() (string, string, error) {
		switch {
		case file != "":
			text, err := os.ReadFile(file)
			return user, strings.TrimRight(string(text), "\r\n"), err
		case env != "" && os.Getenv(env) == "":
			return user, "", errors.New("password_env: no variable " + env)
		case env != "":
			return user, os.Getenv(env), nil
		}
		return user, secret, nil
	}
	if given && file+env != "" || file != "" && env != "" {
		u.Problem("more than one password")
	} else if _, _, err := login(); err != nil {
		u.Problem("%v", err)
	}
	return login
}

// TLS is nil if the URL does not ask for TLS by its scheme or tls=true. The parameters ca, cert and key name PEM
// files. The certificate of the client is read for each connection, so it may be replaced.
func (u *URL) TLS() *tls.Config {
	secure := u.One("tls", "false", "true") == "true" || u.secure
	u.secure = false
	ca, cert, key := u.Text("ca"), u.Text("cert"), u.Text("key")
	if !secure {
		if ca+cert+key != "" {
			u.Problem("ca, cert and key need tls=true")
		}
		return nil
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		config.RootCAs = x509.NewCertPool()
		if text, err := os.ReadFile(ca); err != nil {
			u.Problem("%v", err)
		} else if !config.RootCAs.AppendCertsFromPEM(text) {
			u.Problem("no certificate in %s", ca)
		}
	}
	if cert+key != "" {
		load := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(cert, key)
			return &pair, err
		}
		if _, err := load(nil); err != nil {
			u.Problem("cert and key: %v", err)
		}
		config.GetClientCertificate = load
	}
	return config
}

// Err tells all that is wrong, or was not asked for, in one error that matches [driver.ErrInvalid].
func (u *URL) Err() error {
	if u.secure {
		u.Problem("TLS is not supported")
	}
	if u.user.String() != "" {
		u.Problem("a user or password is not supported")
	}
	for name, values := range u.query {
		if !u.asked[name] {
			u.Problem("unknown parameter %q", name)
		} else if len(values) > 1 {
			u.Problem("%s is given twice", name)
		}
	}
	if u.problems == nil {
		return nil
	}
	slices.Sort(u.problems)
	return fmt.Errorf("%w URL: %s", driver.ErrInvalid, strings.Join(slices.Compact(u.problems), "; "))
}
