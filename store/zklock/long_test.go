//go:build integration && long

package zklock

import (
	"testing"

	"github.com/holdfast-go/holdfast/internal/storetest"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
)

func TestLongEnsembleSurvivesFullSessions(t *testing.T) {
	e, err := zktest.StartEnsemble(noSnapshots)
	storetest.Check(t, err)
	t.Cleanup(e.Close)
	testFullSessionsExpire(t, e, e.Start)
}
