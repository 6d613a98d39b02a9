// Package handle reads and writes the texts by which a lock moves to another process, such as those of
// holdfast.Lease.Handle. They are the ids of leases in the HTTP API too.
package handle

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

type wire struct {
	Name  string        `json:"n"`
	Owner string        `json:"o"`
	Limit int           `json:"l,omitempty"`
	Token uint64        `json:"t,string"` // as leases show it: the store's times 256
	TTL   time.Duration `json:"d"`
	Label string        `json:"b"`
}

// Text gives the handle of a hold, for so long as its Request says. passes are the low 8 bits of the lease's token.
func Text(h *driver.Hold, passes uint64) string {
	text, _ := json.Marshal(wire{h.Name, h.Owner, h.Limit, h.Token<<8 | passes, h.Request.TTL, h.Label}) // cannot fail
	return base64.RawURLEncoding.EncodeToString(text)
}

// Parse gives the hold of a handle, without State.
func Parse(text string) (h *driver.Hold, passes uint64, err error) {
	var w wire
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimSpace(text))
	if err == nil {
		err = json.Unmarshal(raw, &w)
	}
	if err != nil || w.Name == "" || len(w.Owner) != 32 || w.TTL <= 0 {
		return nil, 0, fmt.Errorf("%w handle", driver.ErrInvalid)
	}
	r := driver.Request{Name: w.Name, Owner: w.Owner, Limit: w.Limit, TTL: w.TTL, Label: w.Label}
	return &driver.Hold{Request: r, Token: w.Token >> 8, ValidFor: w.TTL}, w.Token & 255, nil
}
