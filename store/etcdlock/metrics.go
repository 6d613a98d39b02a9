package etcdlock

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	metricsLifetime = time.Minute
	metricsTimeout  = driver.RequestTimeout / 3 // leaves time for the write that is waiting
)

// A metricsPage reads the Prometheus metrics that etcd serves on its client port. Before version 3.6, they are the only
// place where it reports its quota.
type metricsPage struct {
	tls *tls.Config // nil for plaintext

	mu       sync.Mutex
	latest   int64
	nextRead driver.Instant
}

// quota returns a recently read quota in bytes, which is negative if there is none. It returns 0 if p is nil or the
// page has never been readable, as behind a proxy that only passes on gRPC.
func (p *metricsPage) quota(ctx context.Context, endpoint string) int64 {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if driver.Now() < p.nextRead {
		return p.latest
	}
	// A caller that gives up must not leave the others without the quota for a minute.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), metricsTimeout)
	defer cancel()
	if quota := p.readQuota(ctx, endpoint); quota != 0 {
		p.latest = quota
	}
	p.nextRead = driver.Now().Add(metricsLifetime)
	return p.latest
}

func (p *metricsPage) readQuota(ctx context.Context, endpoint string) int64 {
	transport := &http.Transport{TLSClientConfig: p.tls, DisableKeepAlives: true}
	host := endpoint
	if path, isSocket := strings.CutPrefix(endpoint, "unix://"); isSocket {
		host = "localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		}
	}
	scheme := "https://"
	if p.tls == nil {
		scheme = "http://"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+host+"/metrics", http.NoBody)
	if err != nil {
		return 0
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close() //nolint:errcheck // only read
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		if value, ok := strings.CutPrefix(lines.Text(), "etcd_server_quota_backend_bytes "); ok {
			quota, _ := strconv.ParseFloat(value, 64)
			return int64(quota)
		}
	}
	return 0
}
