package main

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	exporter "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/holdfastd/internal/embedded"
	"github.com/holdfast-go/holdfast/otelholdfast"
	"github.com/holdfast-go/holdfast/server"
)

// metrics exports the library's metrics and the daemon's own to Prometheus. docs/daemon/running.md lists them.
type metrics struct {
	registry       *prometheus.Registry
	onEvent        func(holdfast.Event)
	forcedReleases prometheus.Counter
}

func newMetrics() (*metrics, error) {
	m := &metrics{registry: prometheus.NewRegistry(), forcedReleases: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "holdfast_forced_releases_total", Help: "Number of forced releases through this daemon.",
	})}
	m.registry.MustRegister(m.forcedReleases,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	reader, err := exporter.New(exporter.WithRegisterer(m.registry), exporter.WithoutScopeInfo())
	if err != nil {
		return nil, err
	}
	// Acquires minus releases would drift, because a lease may expire or be released through another daemon.
	dropHeld := metric.NewView(
		metric.Instrument{Name: "holdfast.held"}, metric.Stream{Aggregation: metric.AggregationDrop{}})
	meters := metric.NewMeterProvider(metric.WithReader(reader), metric.WithView(dropHeld))
	m.onEvent, err = otelholdfast.OnEvent(&otelholdfast.Options{Meters: meters})
	return m, err
}

func (m *metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
}

func (m *metrics) observe(e holdfast.Event) {
	if e.Type == server.EventBroken {
		m.forcedReleases.Inc()
	}
	m.onEvent(e)
}

func (m *metrics) addGauge(name, help string, labels prometheus.Labels, value func() float64) {
	m.registry.MustRegister(prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, value))
}

func (m *metrics) addServer(s *server.Server) {
	if !s.Info().List {
		return
	}
	m.addGauge("holdfast_store_holders", "Number of holders in the whole store.", nil, func() float64 {
		holders, _ := s.Contenders()
		return float64(holders)
	})
	m.addGauge("holdfast_store_waiters", "Number of waiters in the whole store.", nil, func() float64 {
		_, waiters := s.Contenders()
		return float64(waiters)
	})
}

func (m *metrics) addDatabase(store *embedded.Store, quota int64) {
	m.addGauge("holdfast_database_used_bytes", "Size of the embedded database, excluding free pages.", nil,
		func() float64 { return float64(store.UsedBytes()) })
	m.addGauge("holdfast_database_quota_bytes", "Maximum size of the embedded database.", nil,
		func() float64 { return float64(quota) })
}

func (m *metrics) addCluster(store *embedded.Store) {
	for i, member := range store.Members() {
		labels := prometheus.Labels{"member": member.Address}
		m.addGauge("holdfast_member_healthy", "Whether the member responds and is in sync with a majority.", labels,
			func() float64 { return oneIf(store.Members()[i].Healthy) })
		m.addGauge("holdfast_member_leader", "Whether the member is the cluster's leader.", labels,
			func() float64 { return oneIf(store.Members()[i].Leader) })
	}
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
