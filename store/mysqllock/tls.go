package mysqllock

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"github.com/holdfast-go/holdfast/driver/dsn"
)

// A tlsMode is a value of the mysql client's --ssl-mode option. Larger values are stricter.
type tlsMode int

const (
	tlsUnspecified tlsMode = iota
	tlsDisabled
	tlsPreferred
	tlsRequired
	tlsVerifyCA
	tlsVerifyIdentity
)

// param returns the corresponding value of package dsn's tls parameter.
func (m tlsMode) param() string {
	return [...]string{"", "false", "skip-verify", "skip-verify", "verify-ca", "verify-full"}[m]
}

var sslModes = map[string]tlsMode{
	"disabled": tlsDisabled, "disable": tlsDisabled,
	"preferred": tlsPreferred, "prefer": tlsPreferred,
	"required": tlsRequired, "require": tlsRequired, "trust": tlsRequired,
	"verify_ca": tlsVerifyCA, "verify-ca": tlsVerifyCA,
	"verify_identity": tlsVerifyIdentity, "verify-full": tlsVerifyIdentity,
}

// tlsParams maps the TLS parameters of common clients, and their lowercase values, to modes.
var tlsParams = map[string]map[string]tlsMode{
	"tls": {
		"false": tlsDisabled, "0": tlsDisabled, "preferred": tlsPreferred, "skip-verify": tlsRequired,
		"verify-ca": tlsVerifyCA, "verify-full": tlsVerifyIdentity, "true": tlsVerifyIdentity, "1": tlsVerifyIdentity,
	},
	"ssl-mode": sslModes, "ssl_mode": sslModes, "sslMode": sslModes, "sslmode": sslModes,
	"ssl": {
		"false": tlsDisabled, `{"rejectunauthorized":false}`: tlsRequired,
		"true": tlsVerifyIdentity, `{"rejectunauthorized":true}`: tlsVerifyIdentity,
	},
	"sslaccept":               {"accept_invalid_certs": tlsRequired, "strict": tlsVerifyIdentity},
	"useSSL":                  {"false": tlsDisabled, "true": tlsRequired},
	"requireSSL":              {"false": tlsUnspecified, "true": tlsRequired},
	"verifyServerCertificate": {"false": tlsUnspecified, "true": tlsVerifyCA},
	"ssl_verify_cert":         {"false": tlsUnspecified, "true": tlsVerifyCA},
	"ssl_verify_identity":     {"false": tlsUnspecified, "true": tlsVerifyIdentity},
}

var (
	mariaDBJavaPattern   = regexp.MustCompile(`^jdbc:mariadb`)
	mariaDBPythonPattern = regexp.MustCompile(`^\w+\+mariadbconnector:`)
	pyMySQLPattern       = regexp.MustCompile(`^\w+\+(pymysql|aiomysql|asyncmy):`) // the other two derive from PyMySQL
)

// driverVerifiesIdentity reports whether the driver that the scheme of rawURL names would check the host name, although
// to MySQL's own drivers the parameters mean only the given mode.
func driverVerifiesIdentity(u *dsn.URL, rawURL string, mode tlsMode) bool {
	switch {
	case u.Param("tls") != "": // none of these drivers has that parameter, so the user has chosen it for us
		return false
	case mariaDBJavaPattern.MatchString(rawURL):
		return strings.EqualFold(u.Param("useSSL"), "true") // it even overrides sslMode
	case mariaDBPythonPattern.MatchString(rawURL):
		return strings.EqualFold(u.Param("ssl_verify_cert"), "true")
	case pyMySQLPattern.MatchString(rawURL):
		return u.Param("ssl_ca") != "" && mode == tlsUnspecified
	}
	return false
}

// parseTLS sets the TLS fields of c. The defaults follow the mysql client: a CA file implies verification, and
// otherwise a TCP connection is encrypted if the server supports it.
func parseTLS(u *dsn.URL, c *mysql.Config, rawURL string) {
	if u.Param("sslkey") == "" {
		u.Alias("sslcert", "ca", nil) // Prisma's name for the CA file
	} else {
		u.Alias("sslcert", "cert", nil)
	}
	u.Alias("sslca", "ca", nil)
	u.Alias("sslkey", "key", nil)
	for _, name := range []string{"ca", "cert", "key"} {
		u.Alias("ssl-"+name, name, nil)
		u.Alias("ssl_"+name, name, nil)
	}

	mode := requestedTLSMode(u)
	switch {
	case u.HasTLSScheme() && (mode == tlsUnspecified || mode == tlsPreferred), driverVerifiesIdentity(u, rawURL, mode):
		mode = tlsVerifyIdentity
	case mode != tlsUnspecified:
	case u.Param("ca") != "":
		mode = tlsVerifyCA
	case u.Param("cert") != "":
		mode = tlsRequired
	case c.Net == "tcp":
		mode = tlsPreferred
	}
	u.Set("tls", mode.param())
	c.TLS = u.TLS()
	c.AllowFallbackToPlaintext = mode == tlsPreferred // overrides the driver's parameter of that name
}

// requestedTLSMode returns the strictest mode that any parameter requests.
func requestedTLSMode(u *dsn.URL) tlsMode {
	strictest, disabledBy := tlsUnspecified, ""
	for name, modes := range tlsParams {
		value := u.Param(name)
		mode, ok := modes[strings.ToLower(value)]
		if value != "" && !ok {
			u.Errorf("%s must be one of %s, not %q", name, strings.Join(slices.Sorted(maps.Keys(modes)), ", "), value)
		}
		if mode == tlsDisabled {
			disabledBy = name
		}
		strictest = max(strictest, mode)
	}
	if disabledBy != "" && strictest > tlsDisabled {
		u.Errorf("%s disables TLS but another parameter requests it; remove one of them", disabledBy)
	}
	return strictest
}
