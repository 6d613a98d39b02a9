// Idempotent-http is a payment endpoint that is safe to retry. Start it, then send the same request twice:
//
//	go run ./examples/idempotent-http
//	curl -i -H 'Idempotency-Key: order-7' -d amount=100 localhost:8080/payments
//
// The second response is a replay, even if the server was restarted in between. The example keeps its locks and
// results in files. To serve from several hosts, replace filelock.Open with the Open function of a shared store.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/filelock"
)

func main() {
	addr := flag.String("addr", "localhost:8080", "address to listen on")
	dir := flag.String("dir", filepath.Join(os.TempDir(), "holdfast-payments"), "absolute path for locks and results")
	flag.Parse()

	ctx := context.Background()
	locks, err := filelock.Open(ctx, "file://"+*dir, nil)
	if err != nil {
		log.Fatal(err)
	}
	handler, err := newHandler(ctx, locks)
	if err != nil {
		log.Fatal(err)
	}
	log.Println("listening on", *addr)
	server := &http.Server{Addr: *addr, Handler: handler, ReadTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServe())
}

func newHandler(ctx context.Context, locks *holdfast.Client) (http.Handler, error) {
	results, err := once.ResultsOf(ctx, locks.Store())
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	// A service with more than one user must also set User.
	mux.Handle("POST /payments", &once.Handler{
		Runner: &once.Runner{Locks: locks, Results: results, AtMostOnce: true},
		Next:   http.HandlerFunc(pay),
	})
	return mux, nil
}

// pay is an ordinary handler that charges the customer every time it is called.
func pay(w http.ResponseWriter, r *http.Request) {
	amount, err := strconv.Atoi(r.PostFormValue("amount"))
	if err != nil || amount <= 0 {
		http.Error(w, "amount must be a positive integer", http.StatusBadRequest)
		return
	}
	log.Println("charging", amount)
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintf(w, "charged %d, receipt %x\n", amount, rand.Uint64())
}
