package embedded

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/netutil"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	pollInterval     = time.Second
	pollTimeout      = 3 * time.Second
	admissionTimeout = 20 * time.Second // for a poll and two changes of membership

	// maxStatusConns keeps a flood of connections to the status port from taking the files that etcd needs, for lack of
	// which it exits. The members make only a few connections each.
	maxStatusConns = 64
)

// A peerMonitor serves this member's status and fetches those of all members, over mutual TLS. It has a separate port
// from Raft because it must work before etcd starts.
type peerMonitor struct {
	server    *http.Server
	transport *http.Transport

	polling sync.Mutex
	latest  atomic.Pointer[poll]
}

// A poll is one round of status requests.
type poll struct {
	began    driver.Instant
	peers    string // as returned by list
	statuses []status
}

// An admissionResponse is the leader's answer to a daemon that asks to join.
type admissionResponse struct {
	Error string `json:"error"` // empty if it was admitted
}

func newPeerMonitor(s *Store) (*peerMonitor, error) {
	c := &s.config
	serverTLS, clientTLS, err := loadCertificates(c.CertDir, hostOf(c.Self))
	if err != nil {
		return nil, fmt.Errorf("--peer-certs %s: %w (see holdfastd certs --help)", c.CertDir, err)
	}
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", statusAddress(c.bindAddress()))
	if err != nil {
		return nil, fmt.Errorf("--self %s: %w", c.Self, err)
	}
	l = netutil.LimitListener(l, maxStatusConns)
	m := &peerMonitor{}
	m.latest.Store(&poll{})
	m.transport = &http.Transport{
		DialContext:     (&net.Dialer{Timeout: pollTimeout}).DialContext,
		TLSClientConfig: clientTLS, TLSHandshakeTimeout: pollTimeout,
		// Otherwise an old connection would hide that a certificate has expired or is no longer trusted, and the
		// cluster would look healthy until a member restarted and could not rejoin.
		DisableKeepAlives: true,
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(s.status(r.Context()))
	})
	mux.HandleFunc("POST /join", func(w http.ResponseWriter, r *http.Request) {
		var candidate identity
		err := json.NewDecoder(r.Body).Decode(&candidate)
		if err == nil {
			err = s.admit(r.Context(), &candidate)
		}
		var response admissionResponse
		if err != nil {
			response.Error = err.Error()
		}
		_ = json.NewEncoder(w).Encode(response)
	})
	m.server = &http.Server{
		Handler: mux, TLSConfig: serverTLS, ReadHeaderTimeout: pollTimeout, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(slog.Default().Handler(), slog.LevelDebug),
	}
	go m.server.ServeTLS(l, "", "") //nolint:errcheck // poll reports this member as unreachable
	return m, nil
}

// poll returns a status for each of peers that was requested after the call began, and logs the changes. Concurrent
// callers share their requests.
func (m *peerMonitor) poll(ctx context.Context, peers []string) []status {
	called := driver.Now()
	m.polling.Lock()
	defer m.polling.Unlock()
	previous := m.latest.Load()
	if previous.began > called && previous.peers == list(peers) {
		return previous.statuses
	}
	next := &poll{began: driver.Now(), peers: list(peers)}
	next.statuses = m.fetchAll(ctx, peers)
	if ctx.Err() != nil {
		return next.statuses // which say nothing about the members
	}
	m.latest.Store(next)
	for _, st := range next.statuses {
		before, _ := statusOf(previous.statuses, member{Address: st.Self})
		switch {
		case st.Problem == before.Problem && st.isLeader() == before.isLeader():
		case st.healthy():
			slog.Info("cluster member is healthy", "member", st.Self, "leader", st.isLeader())
		default:
			slog.Warn("cluster member is unhealthy", "member", st.Self, "problem", st.Problem)
		}
	}
	return next.statuses
}

// fetchAll requests the statuses of peers concurrently, and returns them in the same order.
func (m *peerMonitor) fetchAll(ctx context.Context, peers []string) []status {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	statuses := make([]status, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() {
			var st status
			err := m.call(ctx, http.MethodGet, peer, "/status", nil, &st)
			if err == nil && st.Self != peer {
				err = fmt.Errorf("the daemon at this address has --self %s", st.Self)
			}
			if err != nil {
				st = status{Self: peer, Problem: err.Error(), err: err}
			}
			statuses[i] = st
		})
	}
	wg.Wait()
	return statuses
}

// requestAdmission asks the leader to make the candidate a member. See [Store.admit].
func (m *peerMonitor) requestAdmission(ctx context.Context, leader string, candidate *identity) error {
	ctx, cancel := context.WithTimeout(ctx, admissionTimeout)
	defer cancel()
	body, err := json.Marshal(candidate)
	if err != nil {
		return err
	}
	var response admissionResponse
	if err := m.call(ctx, http.MethodPost, leader, "/join", body, &response); err != nil {
		return err
	}
	if response.Error != "" {
		return errors.New(response.Error)
	}
	return nil
}

// call sends a request to a peer's status port, and decodes the response into result.
func (m *peerMonitor) call(ctx context.Context, method, peer, path string, body []byte, result any) error {
	request, err := http.NewRequestWithContext(ctx, method, "https://"+statusAddress(peer)+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := m.transport.RoundTrip(request)
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return fmt.Errorf("no response from %s", request.Host)
	}
	if err != nil {
		return err
	}
	return errors.Join(json.NewDecoder(response.Body).Decode(result), response.Body.Close())
}

func (m *peerMonitor) close() error { return m.server.Close() }
