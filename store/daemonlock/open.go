package daemonlock

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// patience bounds the first request.
const patience = 10 * time.Second

// Open makes a client of the locks behind the daemon at a URL. o may be nil. See [OpenStore].
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store from a URL. It fails if the daemon does not answer within 10 seconds:
//
//	holdfast://[:TOKEN@]HOST[:4653]
//	holdfast+unix:///PATH/OF/SOCKET
//
// With holdfasts it uses TLS. Parameters are password_file and password_env, for the token, and ca, cert and key.
func OpenStore(ctx context.Context, url string) (driver.Store, error) {
	u := dsn.Parse(url, "4653", "holdfast", "holdfast+unix")
	s := &Store{token: u.Login()}
	dialer := &net.Dialer{KeepAliveConfig: net.KeepAliveConfig{ // finds a host that is gone during a long wait
		Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3,
	}}
	transport := &http.Transport{
		TLSClientConfig: u.TLS(), DialContext: dialer.DialContext, MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute,
	}
	s.client = &http.Client{Transport: transport}
	s.base = "http://"
	if transport.TLSClientConfig != nil {
		s.base = "https://"
	}
	switch {
	case u.Scheme == "holdfast+unix":
		s.base += "localhost"
		path := u.Path
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", path)
		}
	case len(u.Hosts) > 1:
		u.Problem("a daemon has one host")
	case u.Path != "" && u.Path != "/":
		u.Problem("a daemon has no path")
	case len(u.Hosts) == 1:
		s.base += u.Hosts[0]
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := s.look(ctx); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// look asks what the store behind the daemon promises.
func (s *Store) look(ctx context.Context) error {
	var info struct {
		driver.Info
		TTL           int64 `json:"ttl_ms"`
		Queue, Tokens bool
	}
	if err := s.call(ctx, http.MethodGet, "/v1/store", nil, &info); err != nil {
		return err
	}
	s.info, s.ttl = info.Info, milliseconds(info.TTL)
	s.info.Fair, s.info.Fencing = info.Queue, info.Tokens
	s.info.Name = "holdfastd on " + s.info.Name
	s.info.MaxRenewBatch, s.info.MinTTL, s.info.Detach = 1000, 200*time.Millisecond, true
	return nil
}

// call sends a request and reads its answer into out, unless that is nil.
func (s *Store) call(ctx context.Context, method, path string, in map[string]any, out any) error {
	_, secret, err := s.token()
	if err != nil {
		return err
	}
	var body []byte
	if in != nil {
		body, _ = json.Marshal(in) // cannot fail
	}
	r, err := http.NewRequestWithContext(ctx, method, s.base+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	if secret != "" {
		r.Header.Set("Authorization", "Bearer "+secret)
	}
	answer, err := s.client.Do(r)
	if err != nil {
		return fmt.Errorf("%w: %v", driver.ErrUnavailable, err) //nolint:errorlint // it may be the end of a ctx of ours
	}
	defer answer.Body.Close() //nolint:errcheck // it was only read
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		return fmt.Errorf("%w: %v", driver.ErrUnavailable, err) //nolint:errorlint // as above
	}
	if answer.StatusCode >= 300 {
		return failure(answer.StatusCode, text)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(text, out)
}

// failure makes an error of an answer.
func failure(status int, text []byte) error {
	var p struct{ Title, Detail, Holder string }
	if json.Unmarshal(text, &p) != nil {
		p.Detail = http.StatusText(status)
	}
	switch {
	case status == http.StatusLocked && p.Holder != "":
		return driver.HeldError(p.Holder)
	case status == http.StatusLocked:
		return driver.ErrHeld
	case status == http.StatusGone:
		return driver.ErrLost
	case status == http.StatusNotImplemented:
		return driver.ErrUnsupported
	case status == http.StatusBadRequest, status == http.StatusUnprocessableEntity:
		return fmt.Errorf("%w request: %s", driver.ErrInvalid, p.Detail)
	case status >= 500:
		return fmt.Errorf("%w: %s", driver.ErrUnavailable, p.Detail)
	}
	return errors.New(p.Detail)
}
