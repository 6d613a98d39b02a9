package zklock

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestInvalidURL(t *testing.T) {
	for url, want := range map[string]string{
		"zk://ann:secret@h:x":        "host",
		"zk://ann:secret@h?tsl=true": "tsl",
		"zk://h?tls=maybe":           "tls",
		"zk://h?timeout=soon":        "timeout",
		"zk://h?ttl=soon":            "ttl=soon",
		"zk://h?ttl=500ms":           "TTL 500ms",
		"zk://h/a//b":                "root path",
	} {
		_, err := OpenStore(t.Context(), url, 0)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("OpenStore(%q) = %v, want ErrInvalid with %q and no password", url, err, want)
		}
	}
}

func TestConnectTimeoutIgnoresTTL(t *testing.T) {
	silent := storetest.SilentServer(t, "")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := OpenStore(ctx, "zk://"+silent+"?connect_timeout=50ms", time.Hour)
	if !errors.Is(err, driver.ErrUnavailable) || ctx.Err() != nil {
		t.Errorf("OpenStore = %v, want ErrUnavailable before the context expires", err)
	}
}

func TestRootPath(t *testing.T) {
	for url, want := range map[string]string{
		"zookeeper://a": "/holdfast", "zk://a/": "/holdfast", "zk://a:2181,[::1]:2182/apps/shop/": "/apps/shop",
	} {
		if s, err := newStore(url, driver.DefaultTTL); err != nil {
			t.Errorf("%s: %v", url, err)
		} else if s.root != want {
			t.Errorf("%s: root = %q, want %q", url, s.root, want)
		}
	}
}
