package redislock

import (
	"errors"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestKvrocksIsRejectedWhicheverVersionItReports(t *testing.T) {
	info := parseInfo("kvrocks_version:2.14.0\r\nredis_version:7.0.0\r\nredis_mode:standalone\r\nrole:master\r\n")
	if err := info.check(false); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("check = %v, want ErrUnsupported", err)
	}
}
