package main

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/jobs"
)

// jobMetrics returns the metrics for a result of [server.Server.Jobs], which bounds the number of time series for each
// tenant. The job's name is in the label name, because Prometheus uses the label job for the scrape target.
func jobMetrics(list []jobs.Job, err error) prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	if errors.Is(err, holdfast.ErrUnsupported) {
		return registry
	}
	add := promauto.With(registry)
	add.NewGauge(prometheus.GaugeOpts{
		Name: "holdfast_jobs_complete", Help: "Whether the job metrics are current and cover every job.",
	}).Set(oneIf(err == nil))
	state := add.NewGaugeVec(prometheus.GaugeOpts{
		Name: "holdfast_job_state", Help: "The state of a scheduled job. Always 1.",
	}, []string{"tenant", "name", "state"})
	lastSuccess := add.NewGaugeVec(prometheus.GaugeOpts{
		Name: "holdfast_job_last_success_timestamp_seconds",
		Help: "When a job's latest successful run ended, in Unix time, or 0 if it has had none.",
	}, []string{"tenant", "name"})
	for i := range list {
		job := &list[i]
		state.WithLabelValues(job.Tenant(), job.Name, string(job.State)).Set(1)
		lastSuccess.WithLabelValues(job.Tenant(), job.Name).Set(float64(max(job.LastSuccess.Unix(), 0)))
	}
	return registry
}
