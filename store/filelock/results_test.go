package filelock_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
	"github.com/holdfast-go/holdfast/store/filelock"
)

func openResults(t *testing.T, url string) once.ResultStore {
	t.Helper()
	options := callinfo.OpenOptions{OutliveProcess: strings.HasSuffix(url, "/helper")}
	store, err := filelock.OpenStore(callinfo.WithOpenOptions(t.Context(), options), url)
	storetest.Must(t, err)
	t.Cleanup(func() { store.Close() })
	results, err := once.ResultsOf(t.Context(), store)
	storetest.Must(t, err)
	return results
}

func TestResultStore(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"process", "helper"} {
		t.Run(mode, func(t *testing.T) {
			url := "file://" + t.TempDir() + "/" + mode
			oncetest.Run(t, func(t *testing.T) once.ResultStore { return openResults(t, url) })
			storetest.WantLimitedSteps(t, openResults(t, url))
		})
	}
}

func TestResultsSurviveCopy(t *testing.T) {
	dir, copied := t.TempDir(), t.TempDir()
	if _, err := openResults(t, "file://"+dir+"/a%20b").CompareAndSwap(t.Context(), "k", "", "v", time.Hour); err != nil {
		t.Fatal(err)
	}
	storetest.Must(t, os.CopyFS(copied, os.DirFS(dir+"/a b")))
	if value, err := openResults(t, "file://"+copied).Load(t.Context(), "k"); value != "v" {
		t.Errorf("Load = %q, %v; want v", value, err)
	}
}

func TestExpiredResultsAreRemoved(t *testing.T) {
	dir := t.TempDir()
	results := openResults(t, "file://"+dir)
	for i := range 5000 {
		if _, err := results.CompareAndSwap(t.Context(), strconv.Itoa(i), "", "v", time.Nanosecond); err != nil {
			t.Fatal(err)
		}
		if files, _ := filepath.Glob(dir + "/*.result"); len(files) <= i {
			return
		}
	}
	t.Error("no expired result was removed")
}
