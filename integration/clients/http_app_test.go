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
// answers 408 once the service "timeout" has returned. The route /plain has the same handler without the adapter.
//
// The handler calls the service "work", and throws an exception if that fails. Otherwise it gets "ACTION STATUS
// RECEIPT", and responds with the status, two cookies and a binary body that has the receipt. The actions are:
//
//   - respond: nothing more
//   - throw: use the framework's exception for the status
//   - fail-commit: fail after producing the response, or in Express just before
//   - break-stream: fail halfway through the body
//   - await-loss: respond only once the lease is lost
//   - add-task: add a background task, which calls the service "task"
//   - json, empty, redirect, stream, file: use the framework's own kind of response for that
//   - unusual-headers: repeat a header, omit Content-Type and choose the reason phrase, as far as the framework can
//   - fail-later: fail in work that follows the response
//
// testdata/http/work.mts and nestjs.mts have a few more for Node.js.

// goAppVariable makes the test binary run serveGoApp.
const goAppVariable = "HOLDFAST_TEST_GO_APP"

func serveGoApp() error {
	ctx := context.Background()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /plain", payInGo)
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
	if lease := holdfast.FromContext(r.Context()); lease != nil {
		query.Set("key", strings.TrimPrefix(lease.Name(), once.LockPrefix))
		query.Set("provider_key", once.ProviderKey(r.Context()))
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

	w.Header().Set("Content-Type", "image/png")
	w.Header().Set("Location", "/payments/7")
	w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
	switch action {
	case "await-loss":
		<-r.Context().Done()
	case "redirect":
		http.Redirect(w, r, "/payments/7", status)
		return
	case "file":
		http.ServeFile(w, r, "work.py")
		return
	case "unusual-headers":
		w.Header()["Link"] = []string{"</a>", "</b>"}
		w.Header().Del("Content-Type")
	}
	w.WriteHeader(status)
	io.WriteString(w, binaryPrefix+receipt)
	switch action {
	case "stream":
		w.(http.Flusher).Flush()
		io.WriteString(w, receipt)
	case "fail-commit":
		http.Error(w, "the commit failed", http.StatusInternalServerError)
	case "break-stream":
		panic("the stream broke")
	}
}
