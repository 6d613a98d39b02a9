package daemonlock

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// Cluster describes a daemon's store and the members that keep it. It is the response to GET /v1/cluster, and has these
// fields:
//
//   - Mode is "cluster", "standalone" or "external". Store is the kind of store, and Version that of the daemon.
//   - Members lists each member's Name and Address, whether it is the responding daemon (Self) or the Leader, whether
//     it is Healthy, and otherwise its Problem. Leader is the leader's address.
//   - Healthy reports that nothing is wrong. FailureTolerance is how many more members can fail without an outage.
//   - UsedBytes and QuotaBytes are the size and the limit of the embedded database.
//   - Problem says why the daemon cannot use its store, and Warnings lists what else needs attention.
type Cluster = wire.Cluster

const (
	// clusterTimeout is how long a daemon may wait for members that do not respond.
	clusterTimeout = 6 * time.Second

	// snapshotTimeout is how long a daemon may take to prepare a snapshot, or to send the next part of it.
	snapshotTimeout = 5 * time.Minute
)

// Cluster asks a daemon to check every member of its cluster, and returns the result. It blocks for several seconds
// if a member does not respond. A cluster that is unhealthy is not an error.
func (s *Store) Cluster(ctx context.Context) (*Cluster, error) {
	cluster := &Cluster{}
	if err := s.client.do(ctx, &call{path: "/v1/cluster", response: cluster, extraTime: clusterTimeout}); err != nil {
		return nil, err
	}
	return cluster, nil
}

// Snapshot requests a snapshot of the daemon's embedded store, for "holdfastd recover". It requires the admin role
// without a prefix. It tries each daemon once, and blocks until one has prepared a snapshot. The caller must close the
// result, and reading it fails once ctx is done or the daemon has sent nothing for five minutes.
//
// The error matches [holdfast.ErrUnsupported] if the daemon uses an external store, and [holdfast.ErrUnavailable] if
// no daemon is in sync with a majority.
func (s *Store) Snapshot(ctx context.Context) (snapshot io.ReadCloser, err error) {
	first := s.client.current.Load()
	for i := range s.client.baseURLs {
		baseURL := s.client.baseURLs[(int(first)+i)%len(s.client.baseURLs)]
		snapshot, err = s.client.download(ctx, baseURL, "/v1/snapshot")
		if !driver.IsTemporary(err) {
			break
		}
	}
	return snapshot, err
}

// download sends a GET request and returns the body of a successful response.
func (c *client) download(ctx context.Context, baseURL, path string) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	d := &download{ReadCloser: http.NoBody, cancel: cancel, idle: time.AfterFunc(snapshotTimeout, cancel)}
	fail := func(err error) (io.ReadCloser, error) {
		_ = d.Close()
		return nil, err
	}
	request, err := c.newRequest(ctx, baseURL, &call{path: path})
	if err != nil {
		return fail(err)
	}
	response, err := c.waits.RoundTrip(request) //nolint:bodyclose // by d.Close
	if err != nil {
		return fail(netcall.Classify(fmt.Errorf("%s: %w", baseURL, err)))
	}
	d.ReadCloser = response.Body
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(d)
		return fail(problemOf(baseURL, response, body))
	}
	return d, nil
}

// A download is a response body whose request is canceled when no data arrives for too long.
type download struct {
	io.ReadCloser

	cancel context.CancelFunc
	idle   *time.Timer
}

func (d *download) Read(p []byte) (int, error) {
	d.idle.Reset(snapshotTimeout)
	return d.ReadCloser.Read(p)
}

func (d *download) Close() error {
	d.idle.Stop()
	defer d.cancel()
	return d.ReadCloser.Close()
}
