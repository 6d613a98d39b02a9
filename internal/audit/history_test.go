package audit_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/audit"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestHistoryHasTheLatestBreaksOfHolders(t *testing.T) {
	results := once.NewMemoryStore()
	now := time.Now().UTC()
	records := []*audit.Record{
		{Name: "a", Time: now, Waiter: true},
		{Name: "a", Time: now, Action: audit.ActionForget},
		{Name: "ab", Time: now},
		{Name: "old", Time: now.Add(-audit.Retention - time.Hour)},
	}
	for age := range 30 {
		r := &audit.Record{Name: "a", Time: now.Add(-time.Duration(age) * time.Minute), Reason: fmt.Sprint(age)}
		records = append(records, r, r) // a write may be repeated
	}
	var wg sync.WaitGroup
	for _, r := range records {
		wg.Go(func() { storetest.WantError(t, "Write", audit.Write(t.Context(), results, r), nil) })
	}
	wg.Wait()

	store := storetest.WithResults(memlock.New(), results)
	for name, want := range map[string]int{"a": 20, "old": 0, "never": 0} {
		breaks, err := audit.Breaks(t.Context(), store, name)
		if err != nil || len(breaks) != want {
			t.Fatalf("%s has %d breaks, want %d; error %v", name, len(breaks), want, err)
		}
		for age, r := range breaks {
			if r.Reason != fmt.Sprint(age) {
				t.Errorf("break %d of %s is %+v", age, name, r)
			}
		}
	}
}

func TestStoreWithoutResultsHasNoBreaks(t *testing.T) {
	if breaks, err := audit.Breaks(t.Context(), memlock.New(), "a"); breaks != nil || err != nil {
		t.Errorf("Breaks = %v, %v", breaks, err)
	}
}
