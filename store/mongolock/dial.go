package mongolock

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strings"
	"sync/atomic"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// errSuspect fails a request before any of it is sent. It wraps context.Canceled, because MongoDB's driver then
// discards only that connection. After any other error it would clear the pool and search for the primary again.
var errSuspect = fmt.Errorf("the connection may be dead: %w", context.Canceled)

// A dialer opens connections that can be withdrawn from use, for which MongoDB's driver has no method.
type dialer struct {
	silences             atomic.Int64
	certificateRequested atomic.Bool // a server has asked for a client certificate
	hasCertificate       bool        // the client has one to present; set before the first connection
}

// observeTLS returns a copy of config that notes whether servers ask for a client certificate.
func (d *dialer) observeTLS(config *tls.Config) *tls.Config {
	d.hasCertificate = config.GetClientCertificate != nil || len(config.Certificates) > 0
	observed := config.Clone()
	observed.GetClientCertificate = func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		d.certificateRequested.Store(true)
		switch {
		case config.GetClientCertificate != nil:
			return config.GetClientCertificate(request)
		case len(config.Certificates) > 0:
			return &config.Certificates[0], nil
		}
		return &tls.Certificate{}, nil
	}
	return observed
}

// hangUp is the pattern of the error for a server that has closed a connection instead of answering.
const hangUp = `incomplete read of message header: [^}]*(closed|reset|EOF)`

// hungUpOnNewConnection matches the error of a request whose new connection was closed at any point of its handshake.
// The driver sometimes reports that as a cancellation, although the handshake does not use the request's context.
var hungUpOnNewConnection = regexp.MustCompile(
	`during connection handshake.*(EOF|reset|broken pipe|forcibly closed|context canceled)`)

// explainHangUp turns an outage into a refusal if a server has closed a new connection, as MongoDB does at its limit of
// connections. The driver opens one only while its older connection for monitoring works. If the server is down, that
// connection ends too, and requests fail in the search for a server instead.
func explainHangUp(err error) error {
	if !driver.IsOutage(err) {
		return err
	}
	if text := err.Error(); strings.Contains(text, "server selection error") || !hungUpOnNewConnection.MatchString(text) {
		return err
	}
	return fmt.Errorf("%w: the server has closed a new connection (raise its maxIncomingConnections, lower "+
		"maxPoolSize in the store's URL, or let the clients share a daemon): %w", driver.ErrRefused, err)
}

var (
	hungUpInSearch    = regexp.MustCompile(`server selection error.*` + hangUp)
	hungUpInHandshake = regexp.MustCompile(`during connection handshake.*` + hangUp)
)

// explain turns an outage into a denial or a refusal if the server seems to have rejected the client's certificate.
// MongoDB does that without an alert: it completes the TLS handshake and then closes the connection.
func (d *dialer) explain(err error) error {
	if !driver.IsOutage(err) || !d.certificateRequested.Load() {
		return err
	}
	const problem = "the server asked for a client certificate and then closed the connection; " +
		"give one that it trusts with cert= and key= in the URL"
	switch {
	case hungUpInSearch.MatchString(err.Error()): // the search has been reconnecting until its deadline
		return fmt.Errorf("%w: %s", driver.ErrDenied, problem)
	case hungUpInHandshake.MatchString(err.Error()):
		// No search begins while the driver's older connection for monitoring works. One hang-up may be an accident,
		// so it must not be a denial, which is permanent when a store opens.
		return fmt.Errorf("%w: %s", driver.ErrRefused, problem)
	case d.hasCertificate && isBrokenConnection(err):
		// The next search tells whether the server is down or no longer accepts the certificate. That takes until its
		// deadline, which is longer than a fallback would wait.
		return fmt.Errorf("%w: %w", driver.ErrRefused, err)
	}
	return err
}

// isBrokenConnection reports whether a request has failed with its connection, rather than by a timeout, a cancellation
// or a server's reply.
func isBrokenConnection(err error) bool {
	_, answered := errors.AsType[mongo.ServerError](err)
	cutShort := mongo.IsTimeout(err) || errors.Is(err, context.Canceled)
	return !cutShort && (!answered || mongo.IsNetworkError(err))
}

// suspectAll makes each open connection reject its next request, unless it receives something first. Requests in flight
// can therefore finish, and so can handshakes.
func (d *dialer) suspectAll() { d.silences.Add(1) }

// DialContext implements the driver's ContextDialer.
func (d *dialer) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	raw, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	c := &watchedConn{Conn: dsn.KeepAlerts(raw), dialer: d}
	c.silences.Store(d.silences.Load())
	return c, nil
}

type watchedConn struct {
	net.Conn
	dialer   *dialer
	silences atomic.Int64 // the dialer's count when the connection last showed that it works
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.silences.Store(c.dialer.silences.Load())
	}
	return n, err
}

func (c *watchedConn) Write(p []byte) (int, error) {
	if c.silences.Load() != c.dialer.silences.Load() {
		return 0, errSuspect
	}
	return c.Conn.Write(p)
}
