package mysqllock_test

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

// A request waited in the server while others had the name: its clock is older than their tokens.
func TestTokenOfLateRequest(t *testing.T) {
	t.Parallel()
	server := start(t)
	locks, admin := open(t, server, "lease", 10*time.Second), connect(t, server)
	before := must(locks.Acquire(t.Context(), "job"))
	_ = before.Release()
	others := must(admin.ExecContext(t.Context(), "UPDATE holdfast_locks SET version = version + 3600000000"))
	if must(others.RowsAffected()) == 0 {
		t.Fatal("a free name has no row")
	}
	after := must(locks.Acquire(t.Context(), "job"))
	if after.Token() <= before.Token()+3600000000<<8 {
		t.Error("token", after.Token(), "after", before.Token(), "and those of an hour")
	}
}

// Rows of free names are removed later, and no others.
func TestOldRows(t *testing.T) {
	t.Parallel()
	server := start(t)
	locks, admin := open(t, server, "lease", 10*time.Second), connect(t, server)
	must(locks.Acquire(t.Context(), "held"))
	_ = must(locks.Acquire(t.Context(), "old")).Release()
	execute(t, admin, "UPDATE holdfast_locks SET version = 1")
	_ = must(locks.Acquire(t.Context(), "young")).Release()
	count := func(name string) (n int) {
		err := admin.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM holdfast_locks WHERE name = ?", name).Scan(&n)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	for count("old") > 0 {
		_ = must(locks.Acquire(t.Context(), "other")).Release()
	}
	if count("held") != 1 || count("young") != 1 {
		t.Error("a row that is needed was removed")
	}
	for r, err := range locks.List(t.Context(), "") {
		if err != nil || r.Name != "held" {
			t.Error(r, err)
		}
	}
}

// The server stands still before a connection has prepared the statements.
func TestStoppedServer(t *testing.T) {
	t.Parallel()
	server := start(t)
	store := must(mysqllock.OpenStore(t.Context(), server.URL()))
	r := &driver.Request{Name: "job", Owner: "0123456789abcdef", TTL: 30 * time.Second}
	h := must(store.Acquire(t.Context(), r))
	_ = server.Signal(syscall.SIGSTOP)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- store.Release(ctx, h, 0) }()
	select {
	case err := <-ended:
		if !errors.Is(err, driver.ErrUnavailable) {
			t.Error(err)
		}
	case <-time.After(10 * time.Second):
		t.Error("Release does not end with its ctx")
	}
	_ = server.Signal(syscall.SIGCONT)
	_ = store.Close()
}

func TestCancelledList(t *testing.T) {
	t.Parallel()
	server := start(t)
	locks := open(t, server, "lease", 10*time.Second)
	execute(t, connect(t, server), "INSERT INTO holdfast_locks SELECT seq, 'o', REPEAT('l', 250), 1, 1, "+
		"UTC_TIMESTAMP(6) + INTERVAL 1 HOUR, 1, '[]' FROM seq_1_to_1000")
	for i := range 300 {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Duration(i)*20*time.Microsecond, cancel)
		for _, err := range locks.List(ctx, "") {
			if err != nil {
				break
			}
		}
		cancel()
	}
}

// A hold from a client with a longer TTL is renewed together with others.
func TestAdoptedTTL(t *testing.T) {
	t.Parallel()
	store := must(mysqllock.OpenStore(t.Context(), start(t).URL()))
	defer store.Close()
	var holds []*driver.Hold
	for _, r := range []driver.Request{{Name: "short", TTL: 3 * time.Second}, {Name: "long", TTL: time.Minute}} {
		r.Owner = r.Name
		holds = append(holds, must(store.Acquire(t.Context(), &r)))
	}
	if err := errors.Join(store.Renew(t.Context(), holds)...); err != nil {
		t.Fatal(err)
	}
	for r, err := range store.List(t.Context(), "long", true) {
		if err != nil || r.Holders[0].ExpiresIn < 30*time.Second {
			t.Error("renewed for the TTL of another:", r, err)
		}
	}
}

// The caller gives up before the server has answered.
func TestCancelledWait(t *testing.T) {
	t.Parallel()
	server := start(t)
	for _, mode := range modes {
		a, b := open(t, server, mode, 10*time.Second), open(t, server, mode, 10*time.Second)
		must(a.Acquire(t.Context(), mode))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(200*time.Millisecond, cancel)
		_, err := b.Acquire(ctx, mode)
		if !errors.Is(err, holdfast.ErrHeld) || errors.Is(err, holdfast.ErrUnavailable) {
			t.Errorf("%s: %v, want %v", mode, err, holdfast.ErrHeld)
		}
	}
}
