package server

import "github.com/holdfast-go/holdfast/server/internal/monitor"

// Load summarizes one caller's contenders: the number of Holders and Waiters, and the ages of the OldestHold and the
// OldestWait. The ages omit elections. That of a hold includes its wait if the server did not see the grant.
type Load = monitor.Load

// Loads is like [Server.Contenders], but by the name of the access token. The empty name stands for all other clients,
// and for waiters beyond the first 100 of a queue. The result is nil while the store cannot be listed.
func (s *Server) Loads() map[string]Load {
	names := s.svc.Auth.Names()
	return s.monitor.Loads(func(name string) bool { return names[name] })
}

// Paused reports whether the store withholds grants, as of the latest request or probe. It does not block.
func (s *Server) Paused() bool { return s.svc.Paused() }
