package main

import (
	"context"
	"net"
	"net/http"
	"syscall"
)

// socketKey is the context key for a request's [syscall.Conn].
type socketKey struct{}

// withSocket is an [http.Server.ConnContext] function for connections from a [listener].
func withSocket(ctx context.Context, conn net.Conn) context.Context {
	for {
		wrapper, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = wrapper.NetConn()
	}
	return context.WithValue(ctx, socketKey{}, conn)
}

// dropAbandoned discards an acquire whose client has already closed the connection.
//
// A daemon that resumes after a pause finds such requests in its socket buffers. By then the client has usually
// acquired and released the lock through another daemon, so granting it again would block everyone for a TTL. Package
// http also notices the closed connection, but only after the handler has started.
func dropAbandoned(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		socket, ok := r.Context().Value(socketKey{}).(syscall.Conn)
		if ok && (r.URL.Path == "/v1/acquire" || r.URL.Path == "/v1/once/begin") && closedByPeer(socket) {
			panic(http.ErrAbortHandler)
		}
		next.ServeHTTP(w, r)
	})
}
