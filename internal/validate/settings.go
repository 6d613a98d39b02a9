package validate

// One .env file may be read by a shell, by systemd and by Docker, and each leaves something else in a value:
//
//	                            shell  systemd  docker --env-file
//	quotes                      -      -        kept
//	spaces at the end           -      -        kept
//	a carriage return           kept   -        -
//	a comment after the value   -      kept     kept
//	$NAME, `command` and ~      -      kept     kept
//
// Such a value selects another lock or store than the clean one, and may already have results there. So it is refused,
// and not cleaned. The PHP client has a copy of this rule, in its class Environment.

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/format"
)

// The environment variables that have the default store of the programs, and the default prefix of every client.
const (
	StoreVariable  = "HOLDFAST_STORE"
	PrefixVariable = "HOLDFAST_PREFIX"
)

var noise = []struct {
	pattern     *regexp.Regexp
	description string
}{
	{regexp.MustCompile(`[\p{Cc}\x{FEFF}]`), "a carriage return or another invisible character"},
	{regexp.MustCompile(`\x{FFFD}`), "bytes that are not UTF-8"},
	{regexp.MustCompile(`^\pZ|\pZ$`), "a space at its start or end"},
	{regexp.MustCompile(` #`), "a comment"},
	{regexp.MustCompile(`^["']|["']$|".*"|'.*'|\\ `), "quotes or an escaped space"},
	{regexp.MustCompile("^~|\\$[A-Za-z_{(]|`.*`"), "a $ variable, command or ~ that only a shell expands"},
}

// describeNoise returns what a reader of .env files has left in value, or "" if it is clean.
func describeNoise(value string) string {
	for _, n := range noise {
		if n.pattern.MatchString(value) {
			return n.description
		}
	}
	return ""
}

// Variable returns an error matching [driver.ErrInvalid] if the value of the named environment variable could differ
// between programs that read the same .env file. The error quotes the value.
func Variable(name, value string) error {
	if found := describeNoise(value); found != "" {
		return fmt.Errorf("%w %s %.200q: it has %s, so programs that read the same .env file could take different "+
			"locks; write the bare value or, to keep this one, unset the variable and pass the value as a flag or option",
			driver.ErrInvalid, name, value, found)
	}
	return nil
}

// freeText matches the parts of a URL in which any character is plausible: the credentials, and the parameters, which
// may have passwords, JSON or SQL. Noise in a parameter that names a place fails the connection anyway.
var freeText = regexp.MustCompile(`:.*@(tcp[46]?|unix)\(|:[^?]*@|[?&][^=&\s]+=( *[^&\s#])*`)

// URL is like [Variable] for a store's URL, wherever that comes from. The error does not quote the URL, but names
// [StoreVariable] if that has it. An empty URL is an error too.
func URL(url string) error {
	if url == "" {
		return fmt.Errorf("%w URL: it is empty, and must begin with a store's scheme; if it comes from %s, set that "+
			"variable, and %s", driver.ErrInvalid, StoreVariable, PrefixReminder)
	}
	if format.IsKeywordString(url) {
		return nil // it has quotes and spaces of its own, and its parser rejects the rest
	}
	checked := freeText.ReplaceAllString(url, "x")
	if strings.HasPrefix(format.StoreScheme(url), "postgres") && strings.Contains(url, "?") {
		checked = strings.TrimRight(checked, " ") // its parser ignores the spaces around a parameter
	}
	found := describeNoise(checked)
	if found == "" {
		return nil
	}
	subject := "URL"
	if strings.TrimSpace(url) == strings.TrimSpace(os.Getenv(StoreVariable)) {
		subject += " in " + StoreVariable
	}
	return fmt.Errorf("%w %s: it has %s; write the bare URL or, if that is part of a name, write it as %%xx",
		driver.ErrInvalid, subject, found)
}

// Prefix returns the prefix of a client whose options have the given Prefix and NoPrefix. The error matches
// [driver.ErrInvalid].
func Prefix(prefix string, noPrefix bool) (string, error) {
	const maxLen = driver.MaxNameLen / 2
	variable := os.Getenv(PrefixVariable)
	switch {
	case noPrefix && prefix != "":
		return "", fmt.Errorf("%w prefix %q: NoPrefix is set too; remove one of them", driver.ErrInvalid, prefix)
	case noPrefix:
		return "", nil
	case prefix != "" && prefix != variable: // an application often passes the variable on
		return prefix, Text("prefix", prefix, maxLen)
	}
	if err := Variable(PrefixVariable, variable); err != nil {
		return variable, err
	}
	return variable, Text(PrefixVariable, variable, maxLen)
}

// meansUTC matches the values of TZ for which UTC is right, whether or not they can be loaded.
var meansUTC = regexp.MustCompile(`(?i)^[\s"':]*(/etc/localtime|(Etc/)?(UTC|GMT)[+-]?0*)?[\s"']*$`)

// LocalZone returns the zone that tz, the value of the environment variable TZ, names, or nil if it is empty, means UTC
// or is the path of a file. For any other value, which a program may silently take for UTC, the error matches
// [driver.ErrInvalid].
func LocalZone(tz string) (zone *time.Location, err error) {
	switch name := strings.TrimPrefix(tz, ":"); {
	case meansUTC.MatchString(tz):
	case filepath.IsAbs(name):
		_, err = os.Stat(name)
	default:
		zone, err = time.LoadLocation(name)
	}
	if err != nil {
		return nil, fmt.Errorf("%w TZ %.200q: no such time zone is known, so hosts could disagree on the period; "+
			"set it to a name such as Europe/London, without quotes, or give the job a zone", driver.ErrInvalid, tz)
	}
	return zone, nil
}
