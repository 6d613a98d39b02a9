//go:build linux

// Package history records what lock clients observe during a fault test and checks it against Holdfast's guarantees.
// The approach follows Jepsen (https://jepsen.io), except that all processes share one monotonic clock, so the checker
// can compare intervals directly instead of searching for a linearization.
package history

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"golang.org/x/sys/unix"
)

// Time is a reading of the machine's monotonic clock in nanoseconds. It is comparable between processes.
type Time int64

// Now returns the current time.
func Now() Time {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(err)
	}
	return Time(ts.Nano())
}

// Add returns t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d) }

// Sub returns t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t - u) }

// String formats t in seconds.
func (t Time) String() string { return fmt.Sprintf("%.6f", time.Duration(t).Seconds()) }

// EventType identifies the kind of an [Event].
type EventType string

// The event types.
const (
	Joined     EventType = "joined"     // the worker will keep acquiring Name
	Granted    EventType = "granted"    // a lease began
	Renewed    EventType = "renewed"    // its deadline moved
	Ended      EventType = "ended"      // the worker stopped relying on it
	Lost       EventType = "lost"       // the API reported it lost
	Conflicted EventType = "conflicted" // another process changed the protected counter while it was valid
	Failed     EventType = "failed"     // a call returned an error that no fault should cause
	Killed     EventType = "killed"     // the worker was killed at or after this time
)

// Lock names on which the checker measures outages.
const (
	ProbePrefix   = "probe/"    // locks that only one worker uses
	ContendedName = "exclusive" // an exclusive lock for which all workers queue
)

// Shared is the [Event.Limit] of a shared lock.
const Shared = -1

// Event is one observation by a worker.
type Event struct {
	Type   EventType
	At     Time
	Worker string
	Name   string `json:",omitempty"`
	Hold   uint64 `json:",omitempty"` // identifies the lease within the history
	Err    string `json:",omitempty"`

	Deadline Time `json:",omitempty"` // Granted, Renewed and Ended: no later than the lease's real deadline

	// The remaining fields are set only for Granted.
	Requested Time   `json:",omitempty"` // before the call that returned the lease
	Limit     int    `json:",omitempty"` // 1 for an exclusive lock, more for a semaphore, or Shared
	Token     uint64 `json:",omitempty"`
	Adopted   bool   `json:",omitempty"` // the lease continues a detached one and has the same token
}

// Write appends e to w as a line of JSON. It makes a single call to w, so processes can share an O_APPEND file.
func Write(w io.Writer, e Event) error { return json.NewEncoder(w).Encode(e) }

// Reader follows a file to which events are being appended.
type Reader struct {
	File io.Reader

	partial []byte
}

// Read returns the events appended since the previous call.
func (r *Reader) Read() ([]Event, error) {
	data, err := io.ReadAll(r.File)
	if err != nil {
		return nil, err
	}
	data = append(r.partial, data...)
	complete := bytes.LastIndexByte(data, '\n') + 1
	r.partial = data[complete:]

	var events []Event
	for line := range bytes.Lines(data[:complete]) {
		// SIGKILL can interrupt a write, leaving a fragment in front of the next event.
		line = line[max(0, bytes.LastIndex(line, []byte(`{"Type":`))):]
		var e Event
		if err := json.Unmarshal(line, &e); err != nil {
			return nil, fmt.Errorf("parse event %q: %w", line, err)
		}
		events = append(events, e)
	}
	return events, nil
}
