// Idempotent-http is a payment endpoint that is safe to retry. Start it, then send the same request twice:
//
//	go run ./examples/idempotent-http
//	curl -i -u ann: -H 'Idempotency-Key: order-7' -d amount=100 localhost:8080/payments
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
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/filelock"
)

func main() {
	addr := flag.String("addr", "localhost:8080", "address to listen on")
	home, _ := os.UserHomeDir() // results must survive a reboot, which a temporary directory may not
	dir := flag.String("dir", filepath.Join(home, ".holdfast-payments"), "absolute path for locks and results")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *addr, *dir)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

// run serves until ctx is done, and then lets the requests in progress finish.
func run(ctx context.Context, addr, dir string) error {
	locks, err := filelock.Open(ctx, "file://"+dir, nil)
	if err != nil {
		return err
	}
	// Close cancels the work under every lock, so it must come after Shutdown has waited for that work.
	defer func() { _ = locks.Close() }()

	handler := newHandler(locks)
	server := &http.Server{Addr: addr, Handler: handler, ReadTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	log.Println("listening on", addr)
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}

	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	return server.Shutdown(shutdownCtx)
}

func newHandler(locks *holdfast.Client) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /payments", &once.Handler{
		Runner: &once.Runner{Locks: locks, AtMostOnce: true},
		Next:   http.HandlerFunc(pay),
		User:   userOf,
	})
	return mux
}

// userOf returns who sent a request, which keeps two users with the same key apart. It believes any name; a real
// service returns the identity that its authentication middleware has verified.
func userOf(r *http.Request) string {
	name, _, _ := r.BasicAuth()
	return name
}

// pay is an ordinary handler that charges the customer every time it is called.
func pay(w http.ResponseWriter, r *http.Request) {
	amount, err := strconv.Atoi(r.PostFormValue("amount"))
	if err != nil || amount <= 0 {
		http.Error(w, "amount must be a positive integer", http.StatusBadRequest)
		return
	}
	log.Println("charging", amount, "with the provider's idempotency key", once.ProviderKey(r.Context()))
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintf(w, "charged %d, receipt %x\n", amount, rand.Uint64())
}
