package server

import (
	"context"
	"net"

	"github.com/holdfast-go/holdfast/server/internal/quota"
)

// Listen returns a listener whose connections count toward [Options.MaxConnections]. Near that limit, it closes
// anonymous and idle connections to make room. With access tokens, it also limits the handshakes of anonymous
// connections to half of the cores. Layer any TLS on top of the result, and serve HTTP on it with
// [Server.ConnContext], without which every connection would remain anonymous.
func (s *Server) Listen(l net.Listener) net.Listener { return s.svc.Quota.Listen(l) }

// ConnContext is the [net/http.Server.ConnContext] function for listeners from [Server.Listen].
func (s *Server) ConnContext(ctx context.Context, conn net.Conn) context.Context {
	return quota.ConnContext(ctx, conn)
}
