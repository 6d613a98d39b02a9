package embedded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

const (
	pollInterval = time.Second
	pollTimeout  = 3 * time.Second
)

// A status is a member's report about itself.
type status struct {
	identity

	Members []types.ID `json:"members"` // empty until etcd has started
	Leader  bool       `json:"leader"`
	Problem string     `json:"problem"` // empty if the member is healthy

	err error // why the report could not be fetched; if it is not nil, only Problem is set
}

// A peerMonitor serves this member's status and fetches those of all members, over mutual TLS. It has a separate port
// from Raft because it must work before etcd starts.
type peerMonitor struct {
	peers     []string
	server    *http.Server
	transport *http.Transport
	latest    atomic.Pointer[[]status] // in the same order as peers
}

func newPeerMonitor(c *Config, report func(context.Context) status) (*peerMonitor, error) {
	serverTLS, clientTLS, err := loadCertificates(c.CertDir, hostOf(c.Self))
	if err != nil {
		return nil, fmt.Errorf("--peer-certs %s: %w (see holdfastd certs --help)", c.CertDir, err)
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", statusAddress(c.bindAddress()))
	if err != nil {
		return nil, fmt.Errorf("--self %s: %w", c.Self, err)
	}
	m := &peerMonitor{peers: c.Peers}
	m.latest.Store(new(slices.Repeat([]status{{Problem: "not checked yet"}}, len(c.Peers))))
	m.transport = &http.Transport{
		DialContext:     (&net.Dialer{Timeout: pollTimeout}).DialContext,
		TLSClientConfig: clientTLS, TLSHandshakeTimeout: pollTimeout,
	}
	m.server = &http.Server{
		TLSConfig: serverTLS, ReadHeaderTimeout: pollTimeout, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(slog.Default().Handler(), slog.LevelDebug),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = json.NewEncoder(w).Encode(report(r.Context()))
		}),
	}
	go m.server.ServeTLS(l, "", "") //nolint:errcheck // poll reports this member as unreachable
	return m, nil
}

// poll fetches the status of every member, including this one, and logs the changes.
func (m *peerMonitor) poll(ctx context.Context) []status {
	statuses, previous := make([]status, len(m.peers)), *m.latest.Load()
	var wg sync.WaitGroup
	for i, peer := range m.peers {
		wg.Go(func() {
			st, err := m.fetch(ctx, peer)
			if err != nil {
				st = status{Problem: err.Error(), err: err}
			}
			statuses[i] = st
			switch {
			case ctx.Err() != nil, st.Problem == previous[i].Problem && st.Leader == previous[i].Leader:
			case st.Problem == "":
				slog.Info("cluster member is healthy", "member", peer, "leader", st.Leader)
			default:
				slog.Warn("cluster member is unhealthy", "member", peer, "problem", st.Problem)
			}
		})
	}
	wg.Wait()
	m.latest.Store(&statuses)
	return statuses
}

func (m *peerMonitor) fetch(ctx context.Context, peer string) (st status, err error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+statusAddress(peer), http.NoBody)
	if err != nil {
		return st, err
	}
	response, err := m.transport.RoundTrip(request)
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return st, fmt.Errorf("no response from %s", request.Host)
	}
	if err != nil {
		return st, err
	}
	if err := errors.Join(json.NewDecoder(response.Body).Decode(&st), response.Body.Close()); err != nil {
		return st, err
	}
	if st.Self != peer || !slices.Equal(st.Peers, m.peers) {
		return st, fmt.Errorf("configured as member %s of %v; all members need the same --peers", st.Self, st.Peers)
	}
	return st, nil
}

func (m *peerMonitor) close() error {
	m.transport.CloseIdleConnections()
	return m.server.Close()
}
