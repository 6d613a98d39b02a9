package handle

import (
	"strconv"
	"strings"
	"time"
)

const originSeparator = "."

// Origin is the suffix that a daemon appends to a handle to form a lease ID. It plays no part in identifying the
// hold, so a lease ID is a valid handle and a handle is a valid lease ID.
type Origin struct {
	GrantedAt time.Time // by the granting daemon's clock; used only to report hold times
	Daemon    string    // set if only the granting daemon can renew or release the hold
}

// String returns the suffix, which is empty for the zero Origin.
func (o Origin) String() string {
	if o.GrantedAt.IsZero() {
		return ""
	}
	s := originSeparator + strconv.FormatInt(o.GrantedAt.UnixMilli(), 36)
	if o.Daemon != "" {
		s += originSeparator + o.Daemon
	}
	return s
}

// OriginOf returns the origin of a lease ID, or the zero Origin if it has none.
func OriginOf(id string) Origin {
	_, suffix, _ := strings.Cut(strings.TrimSpace(id), originSeparator)
	grantedAt, daemon, _ := strings.Cut(suffix, originSeparator)
	millis, err := strconv.ParseInt(grantedAt, 36, 48)
	if err != nil {
		return Origin{}
	}
	return Origin{GrantedAt: time.UnixMilli(millis), Daemon: daemon}
}
