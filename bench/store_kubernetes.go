//go:build linux && integration

package main

import (
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
	"github.com/holdfast-go/holdfast/store/kubelock"
)

const namespace = "default"

// kubernetes uses the path of a kubeconfig as its address. Its libraries take the URL of an apiProxy.
var kubernetes = store{
	name: "kubernetes", title: "Kubernetes", start: startKubernetes,
	libraries: []*library{{name: holdfastName, open: openKubelock}, {name: "client-go", open: openClientGo}},
}

func startKubernetes(srv *server) error {
	s, err := kubetest.Start()
	if err != nil {
		return err
	}
	srv.add(s.Admin.Kubeconfig, s.Close)
	srv.setVersion("Kubernetes", kubetest.Version)
	return nil
}

func openKubelock(urls []string, _ int) (lockFunc, error) {
	s, err := kubelock.New(context.Background(), &rest.Config{Host: urls[0]}, namespace)
	if err != nil {
		return nil, err
	}
	client, err := holdfast.New(s, &holdfast.Options{TTL: leaseDuration})
	return holdfastLock(client), err
}

// An apiProxy connects one candidate to the API server and counts its requests.
type apiProxy struct {
	*httptest.Server
	down atomic.Bool
}

func newAPIProxy(kubeconfig string, requests *atomic.Int64) (*apiProxy, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(config.Host)
	if err != nil {
		return nil, err
	}
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.ErrorLog = log.New(io.Discard, "", 0)
	if forward.Transport, err = rest.TransportFor(config); err != nil {
		return nil, err
	}
	p := &apiProxy{}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		requests.Add(1)
		forward.ServeHTTP(w, r)
	}))
	return p, nil
}

// cut disconnects the candidate permanently. To everyone else, that is the same as a crash.
func (p *apiProxy) cut() {
	p.down.Store(true)
	p.CloseClientConnections()
}
