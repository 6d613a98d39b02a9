package redislock

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A lateSender is a client library that sends a command only when the test receives it, even if its context is done.
type lateSender struct {
	Client
	sent chan []string
}

func (c lateSender) Do(_ context.Context, _ int, commands ...[]string) []any {
	c.sent <- commands[0]
	return []any{"OK"}
}

func (lateSender) Close() {}

func TestCanceledFencedWriteSurvivesReuseOfItsStrings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := lateSender{sent: make(chan []string)}
		s, err := NewFromAdapter(client, false)
		storetest.Must(t, err)
		defer s.Close()

		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		key, overwrite := storetest.ReusedString("stock/7")
		if _, err := Fenced(ctx, s, 1, "SET", key, "41"); err == nil {
			t.Fatal("Fenced outlasted its context")
		}
		overwrite()
		sent := <-client.sent
		if write := sent[len(sent)-3:]; !slices.Equal(write, []string{"SET", "stock/7", "41"}) {
			t.Errorf("sent %q", write)
		}
	})
}
