package kubelock

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestOnlyListedRepliesAreOutages(t *testing.T) {
	for _, test := range []struct {
		status  int
		message string
		outage  bool
		remedy  string
	}{
		{502, "", true, ""},
		{503, "apiserver is shutting down", true, ""},
		{504, "Timeout: request did not complete within requested timeout", true, ""},
		{500, "etcdserver: request timed out", true, ""},
		{500, "rpc error: code = Unavailable desc = error reading from server: EOF", true, ""},
		{500, "The create operation against Lease could not be completed at this time, please try again.", true, ""},
		{500, "Internal error occurred: failed calling webhook: context deadline exceeded", false, ""},
		{500, "etcdserver: too many requests", false, ""},
		{500, "", false, ""},
		{511, "", false, ""},
		{404, "", false, ""},
		{500, "etcdserver: mvcc: database space exceeded", false, "defragment"},
		{403, "leases is forbidden: exceeded quota: objects", false, "ResourceQuota"},
	} {
		w := httptest.NewRecorder()
		w.WriteHeader(test.status)
		fmt.Fprintf(w, `{"message":%q}`, test.message)
		response := w.Result()
		err := readStatus("create", response)
		_ = response.Body.Close()
		if !driver.IsTemporary(err) || driver.IsOutage(err) != test.outage || !strings.Contains(err.Error(), test.remedy) {
			t.Errorf("got %v, want a temporary error for %+v", err, test)
		}
	}
}
