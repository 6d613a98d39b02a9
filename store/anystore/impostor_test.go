// The tests replace the system's certificate authorities with one of their own.
//
//go:debug x509usefallbackroots=1
package anystore_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
)

// publicCA stands for the authorities that the system trusts.
var publicCA *certtest.Authority

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	dir, err := os.MkdirTemp("", "anystore")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if err := errors.Join(installPublicCA(dir), hideClientSettings(dir)); err != nil {
		log.Panic(err)
	}
	m.Run()
}

func installPublicCA(dir string) (err error) {
	if publicCA, err = certtest.New(dir, "server"); err != nil {
		return err
	}
	pem, err := os.ReadFile(publicCA.File("ca.crt"))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	x509.SetFallbackRoots(roots)
	return err
}

// hideClientSettings keeps the developer's own configuration from the client libraries.
func hideClientSettings(home string) (err error) {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "PG") || strings.HasPrefix(name, "AWS_") {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	return errors.Join(err, os.Setenv("HOME", home))
}

// An impostor is a server that goes only as far as the point at which a client would send its password.
type impostor struct {
	scheme string      // of the clients, which determines how TLS begins
	config *tls.Config // nil if the server does not offer TLS

	// fooled receives a value when a client goes on to log in. That reports whether the connection is encrypted.
	fooled chan bool
}

// newImpostor returns a server that presents the named certificate of ca, or has no TLS if ca is nil.
func newImpostor(t *testing.T, scheme string, ca *certtest.Authority, name string) *impostor {
	s := &impostor{scheme: scheme, fooled: make(chan bool, 1)}
	if ca != nil {
		pair, err := tls.LoadX509KeyPair(ca.File(name+".crt"), ca.File(name+".key"))
		storetest.Must(t, err)
		s.config = &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2", "http/1.1", "postgresql"}}
	}
	return s
}

// listen serves clients on the returned port of 127.0.0.1 until ctx is done.
func (s *impostor) listen(ctx context.Context, t *testing.T) (port string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	storetest.Must(t, err)
	context.AfterFunc(ctx, func() { listener.Close() })
	go testserver.Serve(listener, func(conn net.Conn) {
		context.AfterFunc(ctx, func() { conn.Close() })
		s.serve(bufferedConn{conn, bufio.NewReader(conn)})
	})
	_, port, _ = net.SplitHostPort(listener.Addr().String())
	return port
}

func (s *impostor) serve(conn bufferedConn) {
	switch {
	case strings.HasPrefix(s.scheme, "postgres"):
		s.negotiatePostgres(conn)
	case strings.HasPrefix(s.scheme, "mysql"), strings.HasPrefix(s.scheme, "mariadb"):
		s.negotiateMySQL(conn)
	}
	first, err := conn.reader.Peek(2)
	if err != nil {
		return
	}
	encrypted := string(first) == "\x16\x03" // the header of a TLS handshake record
	if encrypted && s.config == nil {
		_, _ = io.WriteString(conn, "\x15\x03\x03\x00\x02\x02\x28") // the alert handshake_failure
		return
	}
	if encrypted && tls.Server(conn, s.config).Handshake() != nil {
		return
	}
	select {
	case s.fooled <- encrypted:
	default:
	}
}

// negotiatePostgres answers an SSLRequest message, if the client begins with one.
func (s *impostor) negotiatePostgres(conn bufferedConn) {
	const sslRequest = "\x00\x00\x00\x08\x04\xd2\x16\x2f"
	if first, _ := conn.reader.Peek(len(sslRequest)); string(first) != sslRequest {
		return
	}
	_, _ = conn.reader.Discard(len(sslRequest))
	answer := "S"
	if s.config == nil {
		answer = "N"
	}
	_, _ = io.WriteString(conn, answer)
}

// negotiateMySQL sends the server's greeting, and consumes an SSLRequest packet if the client responds with one.
func (s *impostor) negotiateMySQL(conn bufferedConn) {
	capabilities := "\x00\x8a" // CLIENT_PROTOCOL_41, CLIENT_SSL and CLIENT_SECURE_CONNECTION
	if s.config == nil {
		capabilities = "\x00\x82"
	}
	const version, connectionID, nonceStart, nonceEnd = "\x0a8.4.0\x00", "1234", "12345678\x00", "123456789012\x00"
	unusedFields := strings.Repeat("\x00", 16)
	greeting := version + connectionID + nonceStart + capabilities + unusedFields + nonceEnd + "mysql_native_password\x00"
	_, _ = conn.Write(append([]byte{byte(len(greeting)), 0, 0, 0}, greeting...))

	const sslRequestHeader, sslRequestSize = "\x20\x00\x00\x01", 36
	if first, _ := conn.reader.Peek(len(sslRequestHeader)); string(first) == sslRequestHeader {
		_, _ = conn.reader.Discard(sslRequestSize)
	}
}

// A bufferedConn is a connection whose input can be inspected before it is read.
type bufferedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
