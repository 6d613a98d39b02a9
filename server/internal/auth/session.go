package auth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// A sessionKey encrypts the console sessions of one access token. It is derived from the token's hash and identity, so
// daemons with the same token file accept each other's sessions, and removing or changing a token ends its sessions.
//
// Anyone who can read the token file can derive the key too. A session therefore contains the token's secret, which
// the file does not reveal.
type sessionKey struct {
	id   string // public; selects the key
	aead cipher.AEAD
}

func newSessionKey(t *AccessToken) sessionKey {
	derive := func(purpose string) []byte {
		mac := hmac.New(sha256.New, []byte(t.Hash))
		fmt.Fprintf(mac, "console session %s %q %q %q", purpose, t.Name, t.Role, t.Prefix)
		return mac.Sum(nil)
	}
	block, _ := aes.NewCipher(derive("key")) // neither call can fail with a key of 32 bytes
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return sessionKey{id: hex.EncodeToString(derive("key ID")[:8]), aead: aead}
}

// NewSession returns a console session of the form KEYID.EXPIRY.CIPHERTEXT, given the secret with which the caller
// authenticated. Without the token file, the session reveals neither the secret nor its hash.
func (c *Caller) NewSession(secret string, expiry time.Time) string {
	expiryText := strconv.FormatInt(expiry.Unix(), 10)
	sealed := c.sessionKey.aead.Seal(nil, nil, []byte(secret), []byte(expiryText))
	return c.sessionKey.id + "." + expiryText + "." + base64.RawURLEncoding.EncodeToString(sealed)
}

// AuthenticateSession returns the caller and expiry of a session created by [Caller.NewSession]. The error matches
// [wire.ErrUnauthenticated] if the session is malformed, forged, expired or revoked.
func (a *Authenticator) AuthenticateSession(session string) (*Caller, time.Time, error) {
	fields := strings.SplitN(session, ".", 3)
	if len(fields) != 3 {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	expiry, err := strconv.ParseInt(fields[1], 10, 64)
	if err != nil || time.Now().Unix() >= expiry {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	claimed := a.findSessionKey(fields[0])
	sealed, err := base64.RawURLEncoding.Strict().DecodeString(fields[2])
	if err != nil || claimed == nil {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	secret, err := claimed.sessionKey.aead.Open(nil, nil, sealed, []byte(fields[1]))
	if err != nil {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	caller, err := a.Authenticate(string(secret))
	if err != nil || caller != claimed {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	return caller, time.Unix(expiry, 0), nil
}

// findSessionKey returns the caller whose session key has the given ID, or nil.
func (a *Authenticator) findSessionKey(id string) *Caller {
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, caller := range a.callers {
		if caller.sessionKey.id == id {
			return caller
		}
	}
	return nil
}
