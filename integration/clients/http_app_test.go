//go:build integration

package clients_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// This is the Go application for TestIdempotencyKey. Those in testdata/http do the same in their frameworks' own ways.
//
// Each has the routes /default, /at-most-once, /optional, and /short, whose TTL is 5 seconds. X-User names the caller,
// X-Revoked makes the permission check fail, and outer middleware echoes X-Request. With X-Timeout, outer middleware
// answers 408 once the service "timeout" has returned.
//
// The handler calls the service "work", and throws an exception if that fails. Otherwise it gets "ACTION STATUS
// RECEIPT", and responds with the status, two cookies and a binary body that has the receipt. The actions are:
//
//   - respond: nothing more
//   - throw: use the framework's exception for the status
//   - fail-provider: throw an SDK's error that has the status (only in Node.js)
//   - fail-commit: fail after producing the response
//   - break-stream: fail halfway through the body
//   - await-loss: respond only once the lease is lost
//   - add-task: add a background task, which calls the service "task"

// goAppVariable makes the test binary run serveGoApp.
const goAppVariable = "HOLDFAST_TEST_GO_APP"

func serveGoApp() error {
	ctx := context.Background()
	mux := http.NewServeMux()
	for _, route := range []string{"default", "at-most-once", "optional", "short"} {
		var options holdfast.Options
		if route == "short" {
			options.TTL = 5 * time.Second
		}
		locks, err := pglock.Open(ctx, os.Getenv("HOLDFAST_STORE"), &options)
		if err != nil {
			return err
		}
		results, err := once.ResultsOf(ctx, locks.Store())
		if err != nil {
			return err
		}
		mux.Handle("POST /"+route, &once.Handler{
			Runner:   &once.Runner{Locks: locks, Results: results, AtMostOnce: route == "at-most-once"},
			Next:     http.HandlerFunc(payInGo),
			User:     func(r *http.Request) string { return r.Header.Get("X-User") },
			Optional: route == "optional",
		})
	}
	outer := func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if failure := recover(); failure != nil {
				http.Error(w, fmt.Sprint(failure), http.StatusInternalServerError)
			}
		}()
		w.Header().Set("X-Request", r.Header.Get("X-Request"))
		if r.Header.Get("X-Revoked") != "" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	}
	return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(outer))
}

func payInGo(w http.ResponseWriter, r *http.Request) {
	query := url.Values{"interruptions": {strconv.Itoa(once.Interruptions(r.Context()))}}
	query.Set("pid", strconv.Itoa(os.Getpid()))
	if r.Header.Get("Idempotency-Key") != "" {
		query.Set("key", strings.TrimPrefix(holdfast.FromContext(r.Context()).Name(), once.LockPrefix))
	}
	if file, _, err := r.FormFile("file"); err == nil {
		content, _ := io.ReadAll(file) // the test checks it
		query.Set("upload", string(content))
	}
	response, err := http.Get(os.Getenv("SERVICES_URL") + "/work?" + query.Encode())
	if err != nil {
		panic(err)
	}
	defer response.Body.Close()
	var action, receipt string
	var status int
	if _, err := fmt.Fscan(response.Body, &action, &status, &receipt); err != nil {
		panic(err)
	}

	if action == "await-loss" {
		<-r.Context().Done()
	}
	w.Header().Set("Content-Type", "image/png")
	w.Header().Set("Location", "/payments/7")
	w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
	w.WriteHeader(status)
	io.WriteString(w, binaryPrefix+receipt)
	switch action {
	case "fail-commit":
		http.Error(w, "the commit failed", http.StatusInternalServerError)
	case "break-stream":
		panic("the stream broke")
	}
}
