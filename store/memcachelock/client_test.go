package memcachelock

import (
	"errors"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestConnectionLimitIsUnavailable(t *testing.T) {
	addr := storetest.SilentServer(t, "ERROR Too many open connections\r\n")
	for _, prefix := range []string{"memcached://", "memcached://user:password@"} {
		url := prefix + addr
		if _, err := OpenStore(t.Context(), url); !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("OpenStore(%q) = %v, want ErrUnavailable", url, err)
		}
	}
}
