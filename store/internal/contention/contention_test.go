package contention_test

import (
	"fmt"
	"testing"

	"github.com/holdfast-go/holdfast/store/internal/contention"
)

func TestContendedLocksDoNotAffectOthers(t *testing.T) {
	var p contention.Predictor
	for i := range 3000 {
		name := fmt.Sprint("taken/", i)
		p.Note(name)
		if p.Free(name) {
			t.Fatalf("%s counts as free right after it was found taken", name)
		}
	}
	for i := range 3000 {
		if name := fmt.Sprint("free/", i); !p.Free(name) {
			t.Fatalf("%s counts as contended, although it was never used", name)
		}
	}
}
