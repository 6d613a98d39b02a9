package handle

import (
	"strconv"
	"strings"
	"time"
)

const originSeparator = "."

// Origin is the suffix that a daemon appends to a handle to form a lease ID. It plays no part in identifying the
// hold, so a lease ID is a valid handle and a handle is a valid lease ID. Every field is optional, and none can be
// trusted, since the caller can edit them.
type Origin struct {
	GrantedAt time.Time // by the granting daemon's clock; used only to report hold times
	Daemon    string    // set if only the granting daemon can renew or release the hold
	Store     string    // the ID of the store that granted the hold; used only to log a misconfiguration

	// Unanswered reports that a request for the hold got no response, so that the release must also cancel that request.
	Unanswered bool
}

const unansweredFlag = "u"

// String returns the suffix, which is empty for the zero Origin.
func (o Origin) String() string {
	flags := ""
	if o.Unanswered {
		flags += unansweredFlag
	}
	fields := []string{"", formatTime(o.GrantedAt), o.Daemon, o.Store, flags}
	return strings.TrimRight(strings.Join(fields, originSeparator), originSeparator)
}

// OriginOf returns the origin of a lease ID, or the zero Origin if it has none.
func OriginOf(id string) Origin {
	var fields [5]string // the first is the handle
	copy(fields[:], strings.SplitN(strings.TrimSpace(id), originSeparator, len(fields)))
	return Origin{
		GrantedAt: parseTime(fields[1]), Daemon: fields[2], Store: fields[3],
		Unanswered: strings.Contains(fields[4], unansweredFlag),
	}
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return strconv.FormatInt(t.UnixMilli(), 36)
}

func parseTime(s string) time.Time {
	millis, err := strconv.ParseInt(s, 36, 48)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMilli(millis)
}
