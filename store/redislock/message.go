package redislock

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// This file encodes and decodes what the client exchanges with lua/epoch.lua, which describes the formats.

// A verdict is the result of comparing an epoch's record with the state of the server.
type verdict struct {
	key, id  string // of the epoch
	replicas int    // required
	blind    bool   // INFO tells scripts nothing about replication
}

// firstVerdict is what a client sends before it has heard from the server. Its ID matches no epoch. Its key is the one
// that every server uses, except in a Cluster.
var firstVerdict = verdict{key: "holdfast:{00}:epoch", id: "-"}

const unknownReplicas = "?"

func parseVerdict(text string) verdict {
	fields := strings.Fields(text)
	key, id, replicas := fields[0], fields[1], fields[2]
	return verdict{key: key, id: id, replicas: int(parseInt(replicas)), blind: replicas == unknownReplicas}
}

func (v verdict) String() string {
	replicas := strconv.Itoa(v.replicas)
	if v.blind {
		replicas = unknownReplicas
	}
	return v.key + " " + v.id + " " + replicas
}

// An epochView is what the client knows of an epoch when it sends a request. Every script takes it as its first
// argument.
type epochView struct {
	epoch   *epoch // nil if the server is unknown
	verdict verdict
	seen    int64         // see epoch.seen
	idle    time.Duration // since the latest reply from the epoch
	grace   time.Duration // 0 if the client ignores pauses
	place   string        // see store.place
}

// A command has one of these in place of the view until it is sent. They are the values of the field CACHED.
const (
	cachedView = "+"
	freshView  = "!"
)

// writeTo replaces the placeholder in an EVAL or EVALSHA command with the view.
func (v *epochView) writeTo(command []string) {
	grace := "off"
	if v.grace > 0 {
		grace = formatMillis(v.grace)
	}
	numKeys := int(parseInt(command[firstKey-1]))
	firstArg := firstKey + numKeys
	cached := command[firstArg]
	fields := []string{v.verdict.String(), grace, cached, strconv.FormatInt(v.seen, 10), formatMillis(v.idle), v.place}
	command[firstArg] = strings.Join(fields, " ")
}

// A scriptReply is the reply of a script that includes lua/epoch.lua.
type scriptReply struct {
	result      any
	count       int64  // identifies the call within the epoch
	status      status // zero if the server used its cached verdict
	recordError string // why the server denies access to the epoch's record, if it does

	// store.receive sets these.
	epoch      *epoch // nil if there is a recordError
	replicated bool   // the epoch had required replicas
}

// A status is what a script reports after it has examined the server.
type status struct {
	verdict

	paused time.Duration
	cause  string

	offset       int64         // of the primary
	acknowledged int64         // by all required replicas
	givenUpIn    time.Duration // the least time for which missing replicas stay required; 0 if none is missing
}

// parseScriptReply decodes RESULT and COUNT, which are followed by nothing, by ERROR, or by the fields of a status.
func parseScriptReply(fields []any) *scriptReply {
	r := &scriptReply{result: fields[0]}
	r.count, _ = fields[1].(int64)
	switch rest := fields[2:]; len(rest) {
	case 0:
	case 1:
		r.recordError = fmt.Sprint(rest[0])
	default:
		text := toStrings(rest)
		r.status = status{
			verdict:      parseVerdict(text[0]),
			paused:       parseMillis(text[1]),
			cause:        text[2],
			offset:       parseInt(text[3]),
			acknowledged: parseInt(text[4]),
			givenUpIn:    parseMillis(text[5]),
		}
	}
	return r
}
