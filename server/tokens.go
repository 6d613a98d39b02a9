package server

import "github.com/holdfast-go/holdfast/server/internal/auth"

type (
	// AccessToken grants an [Identity] to callers that present its secret. Its Hash field is the SHA-256 of the secret
	// in lowercase hexadecimal.
	AccessToken = auth.AccessToken

	// Identity describes a caller: its Name for logs and quotas, its Role, and the Prefix of the lock names it may use.
	Identity = auth.Identity

	// Role determines what a caller may do.
	Role = auth.Role
)

// The roles. Each includes the permissions of the previous one.
const (
	RoleViewer = auth.RoleViewer // list and inspect locks
	RoleUser   = auth.RoleUser   // acquire, renew and release locks
	RoleAdmin  = auth.RoleAdmin  // forcibly release other callers' locks
)

// NewAccessToken generates a secret for a caller, and the line that represents it in the input to [ParseAccessTokens].
// The line does not reveal the secret. The name and prefix must not contain spaces; an empty prefix allows all locks.
func NewAccessToken(name string, role Role, prefix string) (secret, line string, err error) {
	return auth.NewAccessToken(name, role, prefix)
}

// ParseAccessTokens parses lines of the form NAME ROLE PREFIX* HASH, ignoring blank lines and lines that begin with #.
// If text contains no tokens, the result is empty but not nil, which [New] rejects.
func ParseAccessTokens(text string) ([]AccessToken, error) { return auth.ParseAccessTokens(text) }
