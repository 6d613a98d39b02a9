package dsn

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Ignore accepts parameters that only tune another client, without a warning.
func (u *URL) Ignore(names ...string) {
	for _, name := range names {
		u.query.Del(name)
	}
}

// IgnoreUnknown is for a URL whose scheme belongs to another client, such as "jdbc:mysql". Those clients have too many
// parameters to list, so IgnoreUnknown accepts the ones that the driver has not consumed and returns a message about
// each, for Info.Warnings. Call it just before [URL.Err].
//
// Two kinds of parameter remain errors, because ignoring them could do harm: one that concerns TLS or authentication,
// and one that looks like a misspelling of a consumed parameter or of a name in supported. That argument lists any
// parameters that the driver reads by other means.
func (u *URL) IgnoreUnknown(supported ...string) (warnings []string) {
	known := slices.AppendSeq(slices.Clone(supported), maps.Keys(u.consumed))
	slices.Sort(known)
	for _, name := range slices.Sorted(maps.Keys(u.query)) {
		if u.consumed[name] {
			continue
		}
		u.query.Del(name)
		similar := slices.IndexFunc(known, func(k string) bool { return isNearMiss(fold(name), fold(k)) })
		switch {
		case similar >= 0:
			u.Errorf("unknown parameter %q (did you mean %s?)", name, known[similar])
		case securityParam.MatchString(fold(name)):
			u.Errorf("unknown parameter %q, which cannot be ignored because it may concern TLS or authentication", name)
		default:
			warnings = append(warnings, fmt.Sprintf("The URL parameter %q is not supported and has no effect.", name))
		}
	}
	return warnings
}

// securityParam matches the folded name of a parameter that concerns TLS or authentication.
var securityParam = regexp.MustCompile(
	`ssl|tls|cert|crl|cipher|crypt|secur|trust|keystore|(public|private)key|channelbinding|socketfactory|requirepeer|` +
		`auth|username|passw|passfile|pwd|secret|credential|token|gss|krb|kerberos|sspi|spnego|jaas|sasl|scram|ldap`)

var separators = strings.NewReplacer("_", "", "-", "", ".", "")

// fold removes the differences between naming conventions such as snake_case and camelCase.
func fold(name string) string { return separators.Replace(strings.ToLower(name)) }

// isNearMiss reports whether a and b differ by at most one added, missing or changed byte, or by one swap of neighbors.
func isNearMiss(a, b string) bool {
	for a != "" && b != "" && a[0] == b[0] {
		a = a[1:]
		b = b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a = a[:len(a)-1]
		b = b[:len(b)-1]
	}
	if len(a) == 2 && len(b) == 2 {
		return a[0] == b[1] && a[1] == b[0]
	}
	return len(a) <= 1 && len(b) <= 1
}
