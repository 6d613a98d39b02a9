//go:build linux

package dsn

import (
	"crypto/tls"
	"errors"
	"net"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
)

func TestRejectedClientCertificateIsNotHiddenByReset(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca, err := certtest.New(t.TempDir(), "server")
	check(err)
	pair, err := tls.LoadX509KeyPair(ca.File("server.crt"), ca.File("server.key"))
	check(err)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert,
	})
	check(err)
	defer listener.Close()
	rejected := make(chan struct{})
	go func() {
		defer close(rejected)
		if conn, err := listener.Accept(); err == nil {
			_, _ = conn.Read(make([]byte, 1))
			_ = conn.Close()
		}
	}()

	u := Parse("rediss://host?ca="+ca.File("ca.crt"), "6379", "redis")
	conn, err := Dial(t.Context(), new(net.Dialer), "tcp", listener.Addr().String(), u.TLS())
	check(err)
	defer conn.Close()
	<-rejected
	for i := 0; i < 10 && err == nil; i++ { // the first write provokes the reset
		_, err = conn.Write([]byte("PING\r\n"))
	}
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(netcall.Classify(err), driver.ErrDenied) {
		t.Errorf("the first error is %q, want the server's alert", err)
	}
}
