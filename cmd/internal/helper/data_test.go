package helper

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/oncerun"
)

// nested returns a JSON array with the given depth. Package json decodes at most 10,000 levels.
func nested(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

func TestResultThatCannotBeDecodedIsNotStored(t *testing.T) {
	run(t, nil, func(a *app) {
		held := a.hold("lock", "held")
		for i, result := range []string{nested(10_000), nested(10_001), "NaN", "", "\"\xff\""} {
			key := fmt.Sprint("k", i)
			id := a.hold("once", key)
			a.write(fmt.Sprintf(`{"op":"end","id":%d,"result":%s}`+"\n", id, result))
			a.fail(id, "conflict/unencodable", key)
			a.fail(a.call("once", key), "conflict/unencodable", "")
		}
		a.end(held)
	})
}

func TestStoredResultThatIsNotJSONFailsItsOwnCall(t *testing.T) {
	run(t, nil, func(a *app) {
		held := a.hold("lock", "held")
		for i, result := range []string{nested(10_001), "{", "\"\xff\""} {
			key := fmt.Sprint("k", i)
			work := func(context.Context) ([]byte, error) { return []byte(result), nil }
			runner := &oncerun.Runner{Locks: (*engine.Client)(a.other)}
			_, err := runner.Do(a.Context(), key, work)
			must(a, err)
			a.fail(a.call("once", key), "other", "forget the key")
		}
		a.end(held)
	})
}

// fuzzedCalls are valid calls, to which FuzzValues adds its fields.
var fuzzedCalls = []fields{
	{"op": "lock", "name": "a"},
	{"op": "lock", "name": "a", "manual": true, "record": true},
	{"op": "lock_all", "names": []string{"a", "b"}},
	{"op": "adopt"},
	{"op": "once", "name": "k"},
	{"op": "job", "name": "j", "hold_at_least_ms": 60_000},
	{"op": "job", "name": "j", "once_per": "day", "at_ms": 1.8e12},
	{"op": "inspect", "name": "target"},
	{"op": "break", "name": "target"},
	{"op": "forget", "name": "k"},
	{"op": "renew", "ttl_ms": 60_000},
	{"op": "detach"},
	{"op": "info"},
	{"op": "list_locks"},
	{"op": "list_jobs"},
}

// These are the fields whose values come from an application, by their types.
var (
	textFields = []string{
		"url", "prefix", "access_token", "name", "handle", "label", "payload_sha256", "once_per", "owner", "reason", "error",
	}
	numberFields = []string{
		"timeout_ms", "wait_ms", "ttl_ms", "limit", "hold_at_least_ms", "hold_at_most_ms", "retention_ms", "expect_ms",
		"at_ms", "utc_offset_s", "delay_ms",
	}
	otherFields  = []string{"names", "result", "shared", "reentrant", "at_most_once", "no_effect"}
	fuzzedFields = slices.Concat(textFields, numberFields, otherFields)
)

// FuzzValues checks that no value in a well-formed message ends the session, costs another call its lease, or leaves
// its own call without an end. Each input sets two fields in every message. To search for such values, run
//
//	go test -run '^$' -fuzz FuzzValues ./cmd/internal/helper
func FuzzValues(f *testing.F) {
	seed := func(names []string, values ...string) {
		for _, name := range names {
			for _, value := range values {
				i := uint8(slices.Index(fuzzedFields, name))
				f.Add(i, value, i, value)
			}
		}
	}
	seed(textFields, `1`, `""`, `"\u0000\n\u2028\ud800"`, `"\",\"result\":"`, `"`+strings.Repeat("é", 2000)+`"`)
	seed(numberFields, `"1"`, `-1`, `0.001`, `9223372036854775807`, `-1e308`, `1e999`)
	seed(otherFields, `true`, `[]`, `["a",1,null]`, `["c","d","e"]`)
	seed([]string{"result"}, `{"result":{"id":1}}`, strings.Repeat("9", 5000), nested(9_999), nested(10_001), `{`)

	f.Fuzz(func(t *testing.T, i uint8, first string, j uint8, second string) {
		values := map[string]string{}
		values[fuzzedFields[int(i)%len(fuzzedFields)]] = first
		values[fuzzedFields[int(j)%len(fuzzedFields)]] = second

		// An application may encode its result by itself, so that need only fit in a line.
		result := cmp.Or(values["result"], "null")
		delete(values, "result")
		changes := fields{}
		for name, value := range values {
			changes[name] = json.RawMessage(value)
		}
		line, _ := json.Marshal(changes)
		if !json.Valid(line) || strings.Contains(result, "\n") {
			return
		}

		run(t, nil, func(a *app) {
			held := a.hold("lock", "held")
			for _, call := range fuzzedCalls {
				a.callWithChanges(call, changes, result)
			}
			a.expect(held, "extended")
			a.end(held)
		})
	})
}

// callWithChanges makes a call with a new client, ends any work with the given result, and waits for the "done".
func (a *app) callWithChanges(call, changes fields, result string) {
	a.Helper()
	ownPrefix := fields{"prefix": fmt.Sprint(a.newID(), "/")}
	client := a.openClient(int(a.newID()), ownPrefix, changes)

	// Some calls need a lock, a lease or a handle to act on.
	other := a.openClient(int(a.newID()), ownPrefix)
	target := fields{"lease": a.hold("lock", "target", other)}
	if call["op"] == "adopt" {
		target["handle"] = a.succeed(a.call("detach", "", other, target)).Handle
	}

	first := a.newID()
	line := a.line("", client, fields{"id": first}, target, noWait, call, changes)
	a.write(line)

	// A set has an ID for each name.
	var set struct{ Names []any }
	if call["op"] == "lock_all" {
		_ = json.Unmarshal([]byte(line), &set)
	}
	count := int64(max(len(set.Names), 1))
	a.lastID += count
	for i := range count {
		id := fields{"id": first + i}
		end := strings.TrimSuffix(a.line("end", id, changes), "}\n") + `,"result":` + result + "}\n"
		giveUp := time.AfterFunc(time.Minute, func() { a.send("cancel", id) }) // the call may wait for the target
		a.awaitDone(first+i, func() { a.write(end) })
		giveUp.Stop()
	}
}

// awaitDone waits for a call's "done", whatever its outcome, and calls onGrant if the work may begin.
func (a *app) awaitDone(id int64, onGrant func()) {
	a.Helper()
	timeout := time.After(10 * time.Minute)
	for {
		select {
		case e := <-a.eventsOf(id):
			switch e.Event {
			case "granted":
				onGrant()
			case "done":
				return
			}
		case err := <-a.exited:
			a.Fatalf("the session has ended: %v", err)
		case <-timeout:
			a.Fatalf("call %d has not ended", id)
		}
	}
}
