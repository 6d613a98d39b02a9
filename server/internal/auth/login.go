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

// A loginKey encrypts the console logins of one access token. It is derived from the token's hash and identity, so
// daemons with the same token file accept each other's logins, and removing or changing a token ends its logins.
//
// Anyone who can read the token file can derive the key too. A login therefore contains the token's secret, which
// the file does not reveal.
type loginKey struct {
	id   string // public; selects the key
	aead cipher.AEAD
}

func newLoginKey(t *AccessToken) loginKey {
	derive := func(purpose string) []byte {
		mac := hmac.New(sha256.New, []byte(t.Hash))
		fmt.Fprintf(mac, "console login %s %q %q %q", purpose, t.Name, t.Role, t.Prefix)
		return mac.Sum(nil)
	}
	block, _ := aes.NewCipher(derive("key")) // neither call can fail with a key of 32 bytes
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return loginKey{id: hex.EncodeToString(derive("key ID")[:8]), aead: aead}
}

// LoginKeyID identifies the caller's access token, without revealing it. It is the same on every replica.
func (c *Caller) LoginKeyID() string { return c.loginKey.id }

// NewLogin returns a console login of the form KEYID.EXPIRY.CIPHERTEXT, given the secret with which the caller
// authenticated. Without the token file, the login reveals neither the secret nor its hash.
func (c *Caller) NewLogin(secret string, expiry time.Time) string {
	expiryText := strconv.FormatInt(expiry.Unix(), 10)
	sealed := c.loginKey.aead.Seal(nil, nil, []byte(secret), []byte(expiryText))
	return c.loginKey.id + "." + expiryText + "." + base64.RawURLEncoding.EncodeToString(sealed)
}

// AuthenticateLogin returns the caller and expiry of a login created by [Caller.NewLogin]. The error matches
// [wire.ErrUnauthenticated] if the login is malformed, forged, expired or revoked.
func (a *Authenticator) AuthenticateLogin(login string) (*Caller, time.Time, error) {
	fields := strings.SplitN(login, ".", 3)
	if len(fields) != 3 {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	expiry, err := strconv.ParseInt(fields[1], 10, 64)
	if err != nil || time.Now().Unix() >= expiry {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	claimed := a.findLoginKey(fields[0])
	sealed, err := base64.RawURLEncoding.Strict().DecodeString(fields[2])
	if err != nil || claimed == nil {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	secret, err := claimed.loginKey.aead.Open(nil, nil, sealed, []byte(fields[1]))
	if err != nil {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	caller, err := a.Authenticate(string(secret))
	if err != nil || caller != claimed {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	return caller, time.Unix(expiry, 0), nil
}

// findLoginKey returns the caller whose login key has the given ID, or nil.
func (a *Authenticator) findLoginKey(id string) *Caller {
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, caller := range a.callers {
		if caller.loginKey.id == id {
			return caller
		}
	}
	return nil
}
