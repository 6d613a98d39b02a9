package auth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"unicode"
)

// AccessToken grants an identity to callers that present its secret.
type AccessToken struct {
	Identity
	Hash string // SHA-256 of the secret, in lowercase hexadecimal
}

func hashSecret(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// NewAccessToken generates a secret and the corresponding line for [ParseAccessTokens].
func NewAccessToken(name string, role Role, prefix string) (secret, line string, err error) {
	if name == "" || name[0] == '#' || strings.ContainsFunc(name+prefix, unicode.IsSpace) {
		return "", "", fmt.Errorf("invalid name %q or prefix %q: neither may contain spaces, "+
			"and the name must not be empty or begin with #", name, prefix)
	}
	secret = "hf_" + rand.Text() + rand.Text()
	fields := []string{name, string(role), prefix + "*", hashSecret(secret)}
	if _, err := parseFields(fields); err != nil {
		return "", "", err
	}
	return secret, strings.Join(fields, " "), nil
}

// ParseAccessTokens parses lines of the form NAME ROLE PREFIX* HASH, ignoring blank lines and lines that begin with #.
// The result is never nil on success, so an empty file cannot turn authentication off.
func ParseAccessTokens(text string) ([]AccessToken, error) {
	tokens := []AccessToken{}
	lineByHash := map[string]int{}
	for i, line := range strings.Split(text, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0][0] == '#' {
			continue
		}
		t, err := parseFields(fields)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		if first, ok := lineByHash[t.Hash]; ok {
			return nil, fmt.Errorf("line %d: same hash as line %d; generate a separate token for each line", i+1, first)
		}
		tokens, lineByHash[t.Hash] = append(tokens, t), i+1
	}
	return tokens, nil
}

// parseFields parses one line. Its errors do not quote the line or the hash, which may be a secret pasted by mistake.
func parseFields(fields []string) (AccessToken, error) {
	if len(fields) != 4 {
		return AccessToken{}, fmt.Errorf("found %d fields, expected NAME ROLE PREFIX* HASH", len(fields))
	}
	name, role := fields[0], Role(fields[1])
	prefix, hasStar := strings.CutSuffix(fields[2], "*")
	sum, err := hex.DecodeString(fields[3])
	switch {
	case permissions[role] == nil:
		return AccessToken{}, fmt.Errorf("invalid role %q: expected viewer, user or admin", role)
	case !hasStar:
		return AccessToken{}, fmt.Errorf("invalid prefix %q: must end with *", prefix)
	case err != nil || len(sum) != sha256.Size:
		return AccessToken{}, errors.New("invalid hash: expected the secret's SHA-256 as 64 hexadecimal digits")
	}
	return AccessToken{Identity{name, role, prefix}, hex.EncodeToString(sum)}, nil
}
