package holdfast_test

import (
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/once"
)

// A client sends its payment twice with the same Idempotency-Key. Package once runs the handler for the first request,
// and gives the second the same response.
func Example_makeEndpointSafeToRetry() {
	locks, err := holdfast.New(holdfasttest.New(), nil) // or redislock.Open, pglock.Open, and so on
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	pay := func(w http.ResponseWriter, _ *http.Request) {
		fmt.Println("charging the card")
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, "receipt 1")
	}
	payments := &once.Handler{
		Runner: &once.Runner{Locks: locks},
		User:   func(*http.Request) string { return "ann" }, // return the ID from your authentication
		Next:   http.HandlerFunc(pay),
	}

	for range 2 {
		request := httptest.NewRequest(http.MethodPost, "/payments", nil)
		request.Header.Set("Idempotency-Key", "order-42")
		response := httptest.NewRecorder()
		payments.ServeHTTP(response, request)
		fmt.Println(response.Code, response.Body)
	}
	// Output:
	// charging the card
	// 201 receipt 1
	// 201 receipt 1
}
