package once_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/sqlrow"
)

// A shop's client sends an order, gets no answer in time, and sends it again.
func TestOrderSentTwice(t *testing.T) {
	each(t, false, func(t *testing.T, p *place) {
		var orders atomic.Int64
		naive := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintf(w, "order %d", orders.Add(1))
		})
		handler := &once.Handler{Runner: p.Runner, Next: naive}

		for _, shop := range []struct {
			handler http.Handler
			answers string
		}{
			{naive, "order 1, order 2"},
			{handler, "order 1, order 1"},
		} {
			orders.Store(0)
			var answers []string
			for range 2 {
				r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/orders", strings.NewReader("2 apples"))
				r.Header.Set("Idempotency-Key", "8e03978e-40d5-43e8-bc93-6894a57f9324")
				w := httptest.NewRecorder()
				shop.handler.ServeHTTP(w, r)
				text, _ := io.ReadAll(w.Result().Body)
				answers = append(answers, string(text))
			}
			if got := strings.Join(answers, ", "); got != shop.answers {
				t.Errorf("the client got %q, want %q", got, shop.answers)
			}
		}
	})
}

// A payment service calls back when a customer has paid. It calls several times, since that is its way to be sure, and
// each call reaches another server of ours.
func TestPaymentCallbackRepeated(t *testing.T) {
	each(t, false, func(t *testing.T, p *place) {
		var sent atomic.Int64
		send := func() { // the goods: a call to another company, which no transaction covers
			<-time.After(50 * time.Millisecond)
			sent.Add(1)
		}

		var paid atomic.Bool
		naive := func(context.Context) error {
			if !paid.Load() {
				send()
				paid.Store(true)
			}
			return nil
		}
		safe := func(ctx context.Context) error {
			_, err := once.Do(ctx, p.Runner, "payment/77", func(context.Context) (string, error) {
				send()
				return "sent", nil
			})
			return err
		}

		for _, c := range []struct {
			callback func(context.Context) error
			fails    bool
		}{{naive, true}, {safe, false}} {
			sent.Store(0)
			together(t, 10, func(int) error { return c.callback(t.Context()) })
			if n := sent.Load(); c.fails != (n > 1) || n == 0 {
				t.Errorf("the goods were sent %d times", n)
			}
		}
	})
}

// together calls fn n times at once.
func together(t *testing.T, n int, fn func(i int) error) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			if err := fn(i); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// There are 10 pieces at a tenth of the price, one for each buyer. 100 buyers click three times.
func TestSeckill(t *testing.T) {
	each(t, true, func(t *testing.T, p *place) {
		naive := func(ctx context.Context, buyer int) error {
			var stock int
			err := p.db.QueryRowContext(ctx, "SELECT pieces FROM sale").Scan(&stock)
			if err != nil || stock == 0 {
				return err
			}
			if _, err = p.db.ExecContext(ctx, p.sql("INSERT INTO sold (buyer) VALUES (?)"), buyer); err != nil {
				return err
			}
			_, err = p.db.ExecContext(ctx, p.sql("UPDATE sale SET pieces = ?"), stock-1)
			return err
		}
		safe := func(ctx context.Context, buyer int) error {
			return sqlrow.Tx(ctx, p.db, nil, func(tx *sql.Tx) error {
				_, err := once.Tx(ctx, p.Runner, tx, fmt.Sprint("sale/buyer/", buyer), func(ctx context.Context) (bool, error) {
					err := sqlrow.Update(ctx, tx, "UPDATE sale SET pieces = pieces - 1 WHERE pieces > 0")
					if errors.Is(err, sqlrow.ErrConflict) {
						return false, nil // sold out, which is a result
					}
					if err == nil {
						_, err = tx.ExecContext(ctx, p.sql("INSERT INTO sold (buyer) VALUES (?)"), buyer)
					}
					return err == nil, err
				})
				return err
			})
		}

		p.execute(t, "CREATE TABLE sale (pieces INT)", "CREATE TABLE sold (buyer INT)")
		for _, c := range []struct {
			buy   func(ctx context.Context, buyer int) error
			fails bool
		}{{naive, true}, {safe, false}} {
			p.execute(t, "DELETE FROM sale", "DELETE FROM sold", "INSERT INTO sale VALUES (10)")
			together(t, 300, func(i int) error { return c.buy(t.Context(), i%100) })
			sold, buyers := p.count(t, "SELECT COUNT(*) FROM sold"), p.count(t, "SELECT COUNT(DISTINCT buyer) FROM sold")
			if c.fails != (sold != 10 || buyers != 10) {
				t.Errorf("%d pieces were sold to %d buyers", sold, buyers)
			}
		}
	})
}

// The same program starts on three hosts at midnight, and each announces who has won.
func TestDrawOnThreeHosts(t *testing.T) {
	each(t, false, func(t *testing.T, p *place) {
		draw := func(context.Context) (int, error) { return rand.N(1_000_000_000), nil }
		for _, fails := range []bool{true, false} {
			var winners sync.Map
			together(t, 3, func(int) error {
				host, err := open(t.Context(), p.url)
				if err != nil {
					return err
				}
				defer host.close()
				var winner int
				if fails {
					winner, err = draw(t.Context())
				} else {
					winner, err = once.Do(t.Context(), host.Runner, "draw/2026-12", draw)
				}
				winners.Store(winner, true)
				return err
			})
			n := 0
			winners.Range(func(any, any) bool { n++; return true })
			if fails != (n != 1) {
				t.Errorf("%d different winners were announced", n)
			}
		}
	})
}

// The server dies while the work runs, and comes back: the result is kept all the same.
func TestServerRestarts(t *testing.T) {
	each(t, false, func(t *testing.T, p *place) {
		runs := 0
		for range 2 {
			text, err := once.Do(t.Context(), p.Runner, "restart", func(context.Context) (string, error) {
				runs++
				return strings.Repeat("x", once.MaxSize-2), p.server.Restart()
			})
			if err != nil || len(text) != once.MaxSize-2 || runs != 1 {
				t.Errorf("%d runs, %d bytes: %v", runs, len(text), err)
			}
		}
	})
}

// A database forgets nothing by itself, so results whose time is over are removed by those who keep new ones.
func TestOldResultsGo(t *testing.T) {
	each(t, true, func(t *testing.T, p *place) {
		for i := range 300 {
			if _, err := p.Results.CompareAndSwap(t.Context(), fmt.Sprint("old/", i), "", "x", time.Millisecond); err != nil {
				t.Fatal(err)
			}
		}
		for i := 0; p.count(t, "SELECT COUNT(*) FROM holdfast_once WHERE name LIKE 'old%'") > 0; i++ {
			if i == 20_000 {
				t.Fatal("they are still there")
			}
			if _, err := p.Results.CompareAndSwap(t.Context(), fmt.Sprint("new/", i), "", "x", time.Hour); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// An administrator may run the schema when the program has made the table, too.
func TestSchemaAgain(t *testing.T) {
	each(t, true, func(t *testing.T, p *place) {
		schema := once.MySQLSchema
		if p.postgres() {
			schema = once.PostgresSchema
		}
		p.execute(t, strings.Split(strings.TrimSpace(schema), "\n")...)
	})
}
