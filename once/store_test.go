package once_test

import (
	"errors"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestMemoryStore(t *testing.T) {
	store := once.NewMemoryStore()
	oncetest.Run(t, func(*testing.T) once.ResultStore { return store })
}

func TestResultsOfUnsupportedStore(t *testing.T) {
	if _, err := once.ResultsOf(t.Context(), memlock.New()); !errors.Is(err, holdfast.ErrUnsupported) {
		t.Errorf("ResultsOf = %v, want ErrUnsupported", err)
	}
}
