//go:build integration

package clients_test

import (
	"crypto/rand"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
)

// slowCommits delays every commit that adds a row, which exposes a lock that is missing or released before the commit.
const slowCommits = `
CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.02); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER delay AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay();
CREATE CONSTRAINT TRIGGER delay AFTER INSERT ON payments INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay();`

// A shop is two processes of an example application and their database.
type shop struct {
	db        *pgx.Conn
	processes []*testserver.Server
}

// testShop checks the example application in dir, which is relative to the checkout. The command starts one process
// that listens on the port. It receives HOLDFAST_STORE, PORT and the PG variables in addition to its own environment.
func testShop(t *testing.T, dir string, command func(port int) *exec.Cmd) {
	s := startShop(t, dir, command)
	t.Run("SellsExactlyTheStock", s.sellsExactlyTheStock)
	t.Run("HandlesRedeliveredMessageOnce", s.handlesRedeliveredMessageOnce)
	t.Run("RepeatsRolledBackMessage", s.repeatsRolledBackMessage)
}

func (s *shop) sellsExactlyTheStock(t *testing.T) {
	const stock, buyers = 20, 50
	sku := rand.Text()
	_, err := s.db.Exec(t.Context(), "INSERT INTO stock (sku, quantity) VALUES ($1, $2)", sku, stock)
	must(t, err)

	s.postConcurrently(t, "/orders/"+sku, map[int]int{http.StatusCreated: stock, http.StatusConflict: buyers - stock})
	s.wantNumber(t, stock, "SELECT count(*) FROM orders WHERE sku = $1", sku)
	s.wantNumber(t, 0, "SELECT quantity FROM stock WHERE sku = $1", sku)
}

const countPayments = "SELECT count(*) FROM payments WHERE message_id = $1"

func (s *shop) handlesRedeliveredMessageOnce(t *testing.T) {
	id := rand.Text()
	s.postConcurrently(t, "/messages/"+id, map[int]int{http.StatusOK: 8})
	s.postConcurrently(t, "/messages/"+id, map[int]int{http.StatusOK: 2})
	s.wantNumber(t, 1, countPayments, id)
}

func (s *shop) repeatsRolledBackMessage(t *testing.T) {
	id := rand.Text()
	s.postConcurrently(t, "/messages/"+id+"?fail=true", map[int]int{http.StatusInternalServerError: 2})
	s.wantNumber(t, 0, countPayments, id)
	s.postConcurrently(t, "/messages/"+id, map[int]int{http.StatusOK: 8})
	s.wantNumber(t, 1, countPayments, id)
}

func startShop(t *testing.T, dir string, command func(port int) *exec.Cmd) *shop {
	t.Helper()
	postgres, err := pgtest.Start()
	must(t, err)
	t.Cleanup(postgres.Close)
	db, err := pgx.Connect(t.Context(), postgres.URL())
	must(t, err)
	t.Cleanup(func() { _ = db.Close(t.Context()) })
	schema, err := os.ReadFile(filepath.Join(checkout, dir, "schema.sql"))
	must(t, err)
	_, err = db.Exec(t.Context(), string(schema)+";"+slowCommits)
	must(t, err)

	s := &shop{db: db}
	for _, daemonAddr := range []string{servers.first.Addr(), servers.second.Addr()} {
		process, err := testserver.NewServer("shop")
		must(t, err)
		process.Command = func() *exec.Cmd {
			cmd := command(process.Port)
			cmd.Env = append(cmd.Environ(), "HOLDFAST_STORE=holdfast://"+daemonAddr, "PORT="+strconv.Itoa(process.Port),
				"PGHOST=127.0.0.1", "PGPORT="+strconv.Itoa(postgres.Port),
				"PGUSER=postgres", "PGPASSWORD=unused", "PGDATABASE=postgres")
			return cmd
		}
		process.Ready = func() bool {
			status, _ := sendToShop(process, http.MethodGet, "/up")
			return status == http.StatusOK
		}
		t.Cleanup(func() {
			output := outputOf(process)
			wantNoHazard(t, output)
			if t.Failed() {
				t.Logf("output of %s:\n%s", process.Addr(), output)
			}
			process.Close()
		})
		must(t, process.Start())
		s.processes = append(s.processes, process)
	}
	return s
}

// postConcurrently sends requests to both processes at once. want is the number of responses with each status.
func (s *shop) postConcurrently(t *testing.T, path string, want map[int]int) {
	t.Helper()
	requests := 0
	for _, n := range want {
		requests += n
	}
	statuses := make([]int, requests)
	var group sync.WaitGroup
	for i := range requests {
		group.Go(func() {
			status, err := sendToShop(s.processes[i%len(s.processes)], http.MethodPost, path)
			if err != nil {
				t.Error(err)
			}
			statuses[i] = status
		})
	}
	group.Wait()

	got := map[int]int{}
	for _, status := range statuses {
		got[status]++
	}
	if !maps.Equal(got, want) {
		t.Errorf("POST %s: responses by status = %v, want %v", path, got, want)
	}
}

func sendToShop(process *testserver.Server, method, path string) (status int, err error) {
	request, err := http.NewRequest(method, "http://"+process.Addr()+path, nil)
	if err != nil {
		return 0, err
	}
	request.Close = true // an idle connection would occupy a worker of PHP's built-in server
	client := http.Client{Timeout: testserver.WaitTimeout}
	response, err := client.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, err
}

func (s *shop) wantNumber(t *testing.T, want int, query string, args ...any) {
	t.Helper()
	var got int
	must(t, s.db.QueryRow(t.Context(), query, args...).Scan(&got))
	if got != want {
		t.Errorf("%s = %d, want %d", query, got, want)
	}
}
