package once_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/sqlrow"
)

// write changes a resource under a lock that has a token.
type write func(ctx context.Context, token uint64) error

// writes gives a write for each way to refuse a stale one, and a naive one.
func (p *place) writes(server string) map[string]write {
	put := func(path string) write {
		return func(ctx context.Context, token uint64) error {
			r, _ := http.NewRequestWithContext(ctx, http.MethodPut, server+path, http.NoBody)
			r.Header.Set(fence.Header, strconv.FormatUint(token, 10))
			answer, err := http.DefaultClient.Do(r)
			if err != nil {
				return err
			}
			defer answer.Body.Close()
			if answer.StatusCode == http.StatusPreconditionFailed {
				return fence.ErrStale
			}
			return nil
		}
	}
	if p.redis != nil {
		return map[string]write{
			"naive": put("/naive"), "http": put("/fenced"),
			"redis": func(ctx context.Context, token uint64) error {
				_, err := p.redis.Fenced(ctx, token, "INCR", "stock")
				return err
			},
		}
	}
	inTx := func(id int, check func(ctx context.Context, tx *sql.Tx, token uint64) error) write {
		return func(ctx context.Context, token uint64) error {
			return sqlrow.Tx(ctx, p.db, nil, func(tx *sql.Tx) error {
				if err := check(ctx, tx, token); err != nil {
					return err
				}
				return sqlrow.Update(ctx, tx, p.sql("UPDATE stock SET writes = writes + 1 WHERE id = ?"), id)
			})
		}
	}
	return map[string]write{
		"naive": inTx(1, func(context.Context, *sql.Tx, uint64) error { return nil }),
		"table": inTx(2, func(ctx context.Context, tx *sql.Tx, token uint64) error {
			return fence.Check(ctx, tx, "stock", token)
		}),
		"column": inTx(3, func(ctx context.Context, tx *sql.Tx, token uint64) error {
			return fence.CheckColumn(ctx, tx, token, "stock", "lock_token", p.sql("id = ?"), 3)
		}),
	}
}

// hold takes the lock, and writes when it is told to. Its writes are already on their way then, so that no look at the
// lease could hold them back.
func hold(ctx context.Context, p *place) error {
	lease, err := p.Locks.Acquire(ctx, "stock")
	if err != nil {
		return err
	}
	fmt.Println("ready")
	if _, err := io.ReadFull(os.Stdin, make([]byte, 1)); err != nil {
		return err
	}
	for name, write := range p.writes(os.Getenv("HOLDFAST_TEST_SERVER")) {
		fmt.Println(name, errors.Is(write(ctx, lease.Token()), fence.ErrStale))
	}
	return nil
}

// A holder is stopped, outlived by its lock, and resumed. Another has written meanwhile, so it cannot.
func TestStoppedHolder(t *testing.T) {
	mux := http.NewServeMux()
	done := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	mux.Handle("/naive", done)
	mux.Handle("/fenced", fence.Handler(done, func(r *http.Request) string { return r.Host }))
	each(t, false, func(t *testing.T, p *place) {
		t.Parallel()
		server := httptest.NewServer(mux)
		defer server.Close()
		if p.db != nil {
			p.execute(t, fence.Schema, "CREATE TABLE stock (id INT PRIMARY KEY, writes INT NOT NULL, lock_token BIGINT)",
				"INSERT INTO stock VALUES (1, 0, NULL), (2, 0, NULL), (3, 0, NULL)")
		}
		old := spawn(t, "hold", p, "HOLDFAST_TEST_SERVER="+server.URL)
		defer old.kill()
		_ = old.Process.Signal(syscall.SIGSTOP)
		lease, err := p.Locks.Acquire(t.Context(), "stock")
		if err != nil {
			t.Fatal(err)
		}
		defer lease.Release()
		writes := p.writes(server.URL)
		for name, write := range writes {
			for range 2 {
				if err := write(t.Context(), lease.Token()); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		_, _ = old.in.Write([]byte("\n"))
		_ = old.Process.Signal(syscall.SIGCONT)
		for range writes {
			old.out.Scan()
			name, stale, _ := strings.Cut(old.out.Text(), " ")
			if refused := stale == "true"; writes[name] == nil || refused == (name == "naive") {
				t.Errorf("the write of the old holder: %q", old.out.Text())
			}
		}
	})
}
