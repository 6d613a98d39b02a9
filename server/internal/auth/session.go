package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// A sessionKey signs the console sessions of one access token. It is derived from the token's hash and identity, so
// daemons with the same token file accept each other's sessions, and removing or changing a token ends its sessions.
type sessionKey struct {
	id     string // public; selects the key
	secret string
}

func newSessionKey(t AccessToken) sessionKey {
	secret := sign(t.Hash, fmt.Sprintf("console session %q %q %q", t.Name, t.Role, t.Prefix))
	return sessionKey{id: sign(secret, "key ID")[:16], secret: secret}
}

// sign returns the HMAC-SHA256 of message in hexadecimal.
func sign(key, message string) string {
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(message))
	return hex.EncodeToString(mac.Sum(nil))
}

// NewSession returns a console session of the form KEYID.EXPIRY.NONCE.SIGNATURE. It reveals neither the caller's
// access token nor its hash.
func (c *Caller) NewSession(expiry time.Time) string {
	payload := fmt.Sprintf("%s.%d.%s", c.sessionKey.id, expiry.Unix(), rand.Text())
	return payload + "." + sign(c.sessionKey.secret, payload)
}

// AuthenticateSession returns the caller and expiry of a session created by [Caller.NewSession]. It returns
// [wire.ErrUnauthenticated] if the session is malformed, forged, expired or revoked.
func (a *Authenticator) AuthenticateSession(session string) (*Caller, time.Time, error) {
	fields := strings.SplitN(session, ".", 4)
	if len(fields) != 4 {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	keyID, payload, signature := fields[0], strings.Join(fields[:3], "."), fields[3]
	expiry, err := strconv.ParseInt(fields[1], 10, 64)
	if err != nil || time.Now().Unix() >= expiry {
		return nil, time.Time{}, wire.ErrUnauthenticated
	}
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, caller := range a.callers {
		key := caller.sessionKey
		if key.id == keyID && hmac.Equal([]byte(signature), []byte(sign(key.secret, payload))) {
			return caller, time.Unix(expiry, 0), nil
		}
	}
	return nil, time.Time{}, wire.ErrUnauthenticated
}
