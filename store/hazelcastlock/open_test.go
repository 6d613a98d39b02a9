package hazelcastlock

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestInvalidURL(t *testing.T) {
	for url, want := range map[string]string{
		"hazelcast://ann:secret@h:x":        "host",
		"hazelcast://ann:secret@h?tsl=true": "tsl",
		"hazelcast://h?tls=maybe":           "tls",
		"hazelcast://h?timeout=soon":        "timeout",
		"hazelcast://h?ttl=soon":            "ttl=soon",
		"hazelcast://h?ttl=500ms":           "TTL 500ms",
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
	_, err := OpenStore(ctx, "hazelcast://"+silent+"?connect_timeout=50ms", time.Hour)
	if !errors.Is(err, driver.ErrUnavailable) || ctx.Err() != nil {
		t.Errorf("OpenStore = %v, want ErrUnavailable before the context expires", err)
	}
}

func TestRejectedLoginIsNoOutage(t *testing.T) {
	const errorType, loginType, unknownStatus = 0, 1, 2
	for _, messageType := range []byte{errorType, loginType} {
		data := make([]byte, 64)
		data[0] = messageType
		data[responseHeaderLen] = unknownStatus
		reply := binary.LittleEndian.AppendUint32(nil, uint32(6+len(data)))
		reply = binary.LittleEndian.AppendUint16(reply, flagUnfragmented|flagFinal)
		_, err := OpenStore(t.Context(), "hazelcast://"+storetest.SilentServer(t, string(reply)+string(data)), 0)
		storetest.WantError(t, "OpenStore", err, driver.ErrRefused)
	}
}
