//go:build integration

package main

import (
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
)

func TestOnlyUnprotectedBuyersOversell(t *testing.T) {
	server, err := pgtest.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	err = run(t.Context(), server.URL(), func(strategy string, sold int, elapsed time.Duration) {
		t.Logf("%s: sold %d in %v", strategy, sold, elapsed)
		if oversold := sold > initialStock; oversold != (strategy == "unprotected") || sold < initialStock {
			t.Errorf("%s sold %d of %d items", strategy, sold, initialStock)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
