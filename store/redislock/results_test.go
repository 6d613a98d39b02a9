//go:build integration

package redislock_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
	"github.com/holdfast-go/holdfast/store/redislock"
)

func TestResultStore(t *testing.T) {
	eachClient(t, func(t *testing.T, s *redislock.Store) {
		results, err := once.ResultsOf(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		oncetest.Run(t, func(*testing.T) once.ResultStore { return results })
	})
}
