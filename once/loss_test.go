package once_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
)

func quietRunner(t *testing.T) *once.Runner {
	options := &holdfast.Options{Logger: slog.New(slog.DiscardHandler)}
	return &once.Runner{Locks: storetest.NewClient(t, holdfasttest.New(), options)}
}

// callTwice returns what the first call and the replay make of a result, and the replay's error.
func callTwice[T any](t *testing.T, r *once.Runner, key string, result T) (first, replay T, err error) {
	t.Helper()
	runs := 0
	work := func(context.Context) (T, error) { runs++; return result, nil }
	first, err = once.Do(t.Context(), r, key, work)
	storetest.Must(t, err)
	replay, err = once.Do(t.Context(), r, key, work)
	if runs != 1 {
		t.Errorf("the work ran %d times", runs)
	}
	return first, replay, err
}

func lossy[T any](result T) func(*testing.T) {
	return func(t *testing.T) {
		first, replay, err := callTwice(t, quietRunner(t), "k", result)
		if !reflect.DeepEqual(first, result) || !errors.Is(err, once.ErrUnencodable) {
			t.Errorf("got %+v, and then %+v, %v; want the original, and then ErrUnencodable", first, replay, err)
		}
	}
}

func replayable[T any](result T) func(*testing.T) {
	return func(t *testing.T) {
		first, replay, err := callTwice(t, quietRunner(t), "k", result)
		if err != nil || !reflect.DeepEqual(first, replay) {
			t.Errorf("got %+v, and then %+v, %v; want the same twice", first, replay, err)
		}
	}
}

type payment struct {
	ID       string
	Cache    string `json:"-"`
	declined bool
}

type stamped struct {
	time.Time
	Declined bool
}

type shadowing struct {
	payment
	ID int
}

type writeOnly struct{ cents int }

func (w writeOnly) MarshalJSON() ([]byte, error) {
	return fmt.Appendf(nil, `{"cents":%d}`, w.cents), nil
}

type message struct {
	ID        string
	sizeCache int
}

func (*message) ProtoReflect() {}

func TestAwkwardResults(t *testing.T) {
	const largeID = int64(1<<53 + 1)
	declined := payment{ID: "7", declined: true}
	for name, test := range map[string]func(*testing.T){
		"unexported field":          lossy(&declined),
		"unexported field in a map": lossy(map[int][]payment{1: {declined}}),
		"unexported field in any":   lossy([]any{declined}),
		"error in any":              lossy(map[string]any{"error": errors.New("declined")}),
		"large ID in any":           lossy(map[string]any{"id": largeID}),
		"large ID in a struct":      lossy[any](struct{ ID int64 }{largeID}),
		"long decimal in any":       lossy[any](json.Number("0.12345678901234567890123")),
		"binary string":             lossy("\xff"),
		"binary key":                lossy(map[string]int{"\xff": 1}),
		"binary keys that collide":  lossy(map[string]int{"\xff": 1, "\ufffd": 2}),
		"embedded time":             lossy(stamped{time.Unix(1, 0), true}),
		"shadowed field":            lossy(shadowing{payment{ID: "7"}, 1}),
		"field under a time key":    lossy(map[time.Time]payment{time.Now(): declined}),
		"decoder that panics":       lossy(struct{ *big.Int }{big.NewInt(7)}),
		"no decoder":                lossy(writeOnly{5}),

		"zero unexported field":     replayable(payment{ID: "7"}),
		"omitted field":             replayable(payment{Cache: "x"}),
		"embedded struct":           replayable(struct{ payment }{payment{ID: "7"}}),
		"only an embedded time":     replayable(struct{ time.Time }{time.Now()}),
		"protocol buffer":           replayable(&message{"7", 3}),
		"large ID":                  replayable(struct{ ID int64 }{largeID}),
		"types with their own JSON": replayable(map[time.Time]*big.Int{time.Now(): big.NewInt(largeID)}),
		"raw JSON":                  replayable(json.RawMessage(`{ "a": 1 }`)),
		"empty and nil":             replayable(struct{ A, B *[]int }{new([]int), &[]int{}}),
		"plain data in any": replayable(map[string]any{
			"count": 5, "price": float32(0.1), "at": time.Now(), "tags": []string{"a"}, "order": payment{ID: "7"},
			"none": (*payment)(nil), "host": netip.IPv6Loopback(), "total": json.Number("1.50"), "bytes": []byte{255},
		}),
	} {
		t.Run(name, test)
	}
}

type tree struct {
	Number   int64
	Text     string
	Untyped  any
	Children map[string]*tree
	hidden   int
}

// randomTree also returns what a replay must give, and whether the tree has something that JSON cannot keep.
func randomTree(r *rand.Rand, depth int) (original, copied *tree, isLossy bool) {
	original = &tree{Number: r.Int64(), Text: string(r.Int32N(0xd000))}
	copied = new(*original)
	switch r.IntN(20) {
	case 0:
		original.hidden, isLossy = 1+r.IntN(9), true
	case 1:
		original.Text, isLossy = original.Text+"\xc0", true
	case 2:
		original.Untyped, isLossy = 1<<53+1+2*r.Int64N(1<<51), true // a float64 has only even numbers there
	default:
		n := r.Int64N(1 << 53)
		original.Untyped, copied.Untyped = []int64{n}, []any{float64(n)}
	}
	original.Children, copied.Children = map[string]*tree{}, map[string]*tree{}
	for i := range r.IntN(depth + 1) {
		child, childCopy, childIsLossy := randomTree(r, depth-1)
		original.Children[fmt.Sprint(i)], copied.Children[fmt.Sprint(i)] = child, childCopy
		isLossy = isLossy || childIsLossy
	}
	return original, copied, isLossy
}

func TestResultIsWholeOrAnError(t *testing.T) {
	runner := quietRunner(t)
	for seed := range uint64(500) {
		original, copied, isLossy := randomTree(rand.New(rand.NewPCG(seed, 0)), 3)
		first, replay, err := callTwice(t, runner, fmt.Sprint(seed), original)
		if isLossy && (first != original || !errors.Is(err, once.ErrUnencodable)) {
			t.Errorf("seed %d: the replay of a result that JSON cannot keep is %+v, %v", seed, replay, err)
		}
		if !isLossy && (err != nil || !reflect.DeepEqual(first, copied) || !reflect.DeepEqual(replay, copied)) {
			t.Errorf("seed %d: got %+v, and then %+v, %v; want %+v", seed, first, replay, err, copied)
		}
	}
}

func TestResponseWithBinaryHeaderIsNotReplayed(t *testing.T) {
	next := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Name", "caf\xe9")
		w.WriteHeader(http.StatusCreated)
	}
	handler := &once.Handler{Runner: quietRunner(t), SingleUser: true, Next: http.HandlerFunc(next)}
	for _, want := range []int{http.StatusCreated, http.StatusInternalServerError} {
		got := httptest.NewRecorder()
		handler.ServeHTTP(got, request("POST", "/", "k", ""))
		if got.Code != want {
			t.Errorf("status = %d, want %d", got.Code, want)
		}
	}
}
