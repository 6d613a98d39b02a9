package mysqllock

import (
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// The revision is the number in the procedure's name.
func TestChangedSchemaHasNewRevision(t *testing.T) {
	if !strings.Contains(createLeaseSQL, " "+joinProcedure+"(") {
		t.Fatalf("schema.sql does not create %s: give joinProcedure the name that it does create", joinProcedure)
	}
	revision, err := strconv.Atoi(strings.TrimPrefix(joinProcedure, "holdfast_join_"))
	storetest.Must(t, err)
	storetest.WantRevision(t, createLeaseSQL, revision, map[int]string{
		2: "2968cd72ae3302ab",
	})
}
