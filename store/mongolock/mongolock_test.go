package mongolock

import (
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestRouterIsPolledAndWarnedAbout(t *testing.T) {
	tier.Slow(t)
	s := &store{conn: &conn{}}
	router := &helloReply{IsWritablePrimary: true, MaxWireVersion: minWireVersion, Msg: "isdbgrid"}
	if err := s.adaptTo(router); err != nil {
		t.Fatal(err)
	}
	if s.streams || !s.replicated {
		t.Errorf("streams = %v, replicated = %v; want polling with linearizable reads", s.streams, s.replicated)
	}
	if len(s.Info().Warnings) != 1 || !strings.Contains(s.Info().Warnings[0], "clock") {
		t.Errorf("Warnings = %q, want one about the routers' clocks", s.Info().Warnings)
	}
}
