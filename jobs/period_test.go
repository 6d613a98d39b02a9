package jobs_test

import (
	"bytes"
	_ "embed"
	"encoding/csv"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/jobs"
)

//go:embed testdata/periods.csv
var periodTable []byte

func TestPeriodNames(t *testing.T) {
	h := &host{t: t}
	reader := csv.NewReader(bytes.NewReader(periodTable))
	reader.Comment = '#'
	rows, err := reader.ReadAll()
	h.must(err)
	for _, row := range rows {
		zone, err := time.LoadLocation(row[1])
		h.must(err)
		at, err := time.Parse(time.RFC3339, row[2])
		h.must(err)
		key, err := jobs.Schedule{OncePer: jobs.Unit(row[0]), Zone: zone, At: at}.Key("report")
		if key != "jobs/report/"+row[3] {
			t.Errorf("%v: Key = %q, %v", row, key, err)
		}
	}
}
