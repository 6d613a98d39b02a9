// Package auth authenticates the daemon's callers and decides what they may do.
package auth

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// Caller is an authenticated identity.
type Caller struct {
	Identity

	// Valid is canceled when the caller's access token is revoked or its permissions change.
	Valid  context.Context
	revoke context.CancelFunc

	sessionKey sessionKey
}

// Local is the caller on a daemon without access tokens, and the identity of the daemon's own background work.
var Local = &Caller{Identity: Identity{Name: "local", Role: RoleAdmin}, Valid: context.Background()}

// Authenticator maps secrets to callers. It is safe for concurrent use.
type Authenticator struct {
	required     bool
	allowedHosts []string

	mu      sync.RWMutex
	callers map[string]*Caller // by AccessToken.Hash
}

// New returns an authenticator that accepts the given tokens. Authentication is off only if tokens is nil.
func New(tokens []AccessToken, allowedHosts []string) *Authenticator {
	a := &Authenticator{required: tokens != nil, allowedHosts: allowedHosts}
	a.SetTokens(tokens)
	return a
}

// Required reports whether callers must present an access token. The result never changes.
func (a *Authenticator) Required() bool { return a.required }

// SetTokens replaces the accepted tokens and revokes the callers whose tokens were removed or changed.
func (a *Authenticator) SetTokens(tokens []AccessToken) {
	a.mu.Lock()
	defer a.mu.Unlock()
	callers := make(map[string]*Caller, len(tokens))
	for _, t := range tokens {
		caller := a.callers[t.Hash]
		if caller == nil || caller.Identity != t.Identity {
			caller = &Caller{Identity: t.Identity, sessionKey: newSessionKey(t)}
			caller.Valid, caller.revoke = context.WithCancel(context.Background())
		}
		callers[t.Hash] = caller
	}
	for hash, caller := range a.callers {
		if callers[hash] != caller {
			caller.revoke()
		}
	}
	a.callers = callers
}

// Authenticate returns the caller that owns secret, or [wire.ErrUnauthenticated]. If authentication is off, the empty
// secret identifies [Local].
func (a *Authenticator) Authenticate(secret string) (*Caller, error) {
	if secret == "" && !a.required {
		return Local, nil
	}
	// The timing of the lookup can reveal only the hash, which does not help to find the secret.
	a.mu.RLock()
	caller := a.callers[hashSecret(secret)]
	a.mu.RUnlock()
	if caller == nil || secret == "" {
		return nil, wire.ErrUnauthenticated
	}
	return caller, nil
}

// AllowsHost reports whether a request without an access token may have the given Host header. Restricting it to IP
// addresses, localhost and configured names defeats DNS rebinding.
func (a *Authenticator) AllowsHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil || host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost") ||
		slices.Contains(a.allowedHosts, host)
}
