// Package otelholdfast records OpenTelemetry metrics and spans for a Holdfast client.
//
//	observe, err := otelholdfast.OnEvent(nil)
//	if err != nil {
//		return err
//	}
//	locks, err := redislock.Open(ctx, url, &holdfast.Options{OnEvent: observe})
//
// The metrics are listed in https://github.com/holdfast-go/holdfast/blob/main/docs/guides/observability.md.
package otelholdfast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-go/holdfast"
)

// Options configures the instrumentation. The zero value selects the defaults.
type Options struct {
	Meters  metric.MeterProvider // defaults to the global provider
	Tracers trace.TracerProvider // defaults to the global provider

	// Group, if not nil, maps a lock name to the holdfast.group metric attribute, such as "orders" for "orders/42".
	// Every distinct value creates new time series, so keep the set small.
	Group func(name string) string
}

const scope = "github.com/holdfast-go/holdfast/otelholdfast"

// The bucket boundaries are in seconds; OpenTelemetry's defaults assume milliseconds.
var buckets = metric.WithExplicitBucketBoundaries(
	0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800, 7200)

type observer struct {
	group               func(string) string
	tracer              trace.Tracer
	waiting, held, down metric.Int64UpDownCounter
	lost, outages       metric.Int64Counter
	deadlocks           metric.Int64Counter
	waitTime, holdTime  metric.Float64Histogram
}

// OnEvent returns a hook for [holdfast.Options.OnEvent], which several clients may share. A nil o selects the defaults.
// It returns an error if the meter provider rejects an instrument.
func OnEvent(o *Options) (func(holdfast.Event), error) {
	if o == nil {
		o = &Options{}
	}
	m := cmp.Or(o.Meters, otel.GetMeterProvider()).Meter(scope)
	ob := &observer{group: o.Group, tracer: cmp.Or(o.Tracers, otel.GetTracerProvider()).Tracer(scope)}
	var errs [8]error
	ob.waiting, errs[0] = m.Int64UpDownCounter("holdfast.waiting", metric.WithUnit("{acquire}"),
		metric.WithDescription("Number of acquires in progress."))
	ob.held, errs[1] = m.Int64UpDownCounter("holdfast.held", metric.WithUnit("{lock}"),
		metric.WithDescription("Number of locks currently held."))
	ob.waitTime, errs[2] = m.Float64Histogram("holdfast.wait.duration", metric.WithUnit("s"), buckets,
		metric.WithDescription("Time spent waiting for a lock."))
	ob.holdTime, errs[3] = m.Float64Histogram("holdfast.hold.duration", metric.WithUnit("s"), buckets,
		metric.WithDescription("Time spent holding a lock."))
	ob.lost, errs[4] = m.Int64Counter("holdfast.lost", metric.WithUnit("{lock}"),
		metric.WithDescription("Number of locks lost before release."))
	ob.down, errs[5] = m.Int64UpDownCounter("holdfast.store.down", metric.WithUnit("{client}"),
		metric.WithDescription("Number of clients whose store is unavailable."))
	ob.outages, errs[6] = m.Int64Counter("holdfast.store.outages", metric.WithUnit("{outage}"),
		metric.WithDescription("Number of store outages."))
	ob.deadlocks, errs[7] = m.Int64Counter("holdfast.deadlocks", metric.WithUnit("{deadlock}"),
		metric.WithDescription("Number of waits that were ended to break a deadlock."))
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("otelholdfast: %w", err)
	}
	// Export the counters from the start, or Prometheus's rate() would miss the first increment.
	ob.lost.Add(context.Background(), 0)
	ob.outages.Add(context.Background(), 0)
	ob.deadlocks.Add(context.Background(), 0)
	return ob.observe, nil
}

func (ob *observer) observe(e holdfast.Event) {
	ctx := e.Context
	if ctx == nil {
		ctx = context.Background()
	}
	var attrs []attribute.KeyValue
	if ob.group != nil && e.Name != "" {
		attrs = append(attrs, attribute.String("holdfast.group", ob.group(e.Name)))
	}
	lock := metric.WithAttributes(attrs...)
	reason := errorType(&e)
	if reason != "" {
		attrs = append(attrs, attribute.String("error.type", reason))
	}
	result := metric.WithAttributes(attrs...)
	switch e.Type {
	case holdfast.EventWaiting:
		ob.waiting.Add(ctx, 1, lock)
		if ob.group != nil {
			// Each group has counters of its own, which must also exist before their first increment.
			ob.lost.Add(ctx, 0, lock)
			ob.deadlocks.Add(ctx, 0, lock)
		}
	case holdfast.EventAcquired, holdfast.EventFailed:
		ob.waiting.Add(ctx, -1, lock)
		ob.waitTime.Record(ctx, e.Duration.Seconds(), result)
		ob.span(&e, "holdfast.wait", reason)
		if e.Type == holdfast.EventAcquired {
			ob.held.Add(ctx, 1, lock)
		}
	case holdfast.EventReleased, holdfast.EventLost:
		ob.held.Add(ctx, -1, lock)
		ob.holdTime.Record(ctx, e.Duration.Seconds(), result)
		ob.span(&e, "holdfast.hold", reason)
		if e.Type == holdfast.EventLost {
			ob.lost.Add(ctx, 1, lock)
		}
	case holdfast.EventDeadlock:
		ob.deadlocks.Add(ctx, 1, lock)
	case holdfast.EventUnavailable:
		ob.down.Add(ctx, 1)
		ob.outages.Add(ctx, 1)
	case holdfast.EventAvailable:
		ob.down.Add(ctx, -1)
	case holdfast.EventDenied: // already counted as an outage
	case holdfast.EventBroken: // the holder reports the loss
	case holdfast.EventPaused: // shows in the wait times
	case holdfast.EventWarning: // the client logs it
	}
}

// errorType returns the error.type attribute for e, or "" on success. A hold whose release timed out counts as a
// success.
func errorType(e *holdfast.Event) string {
	switch {
	case e.Type == holdfast.EventLost:
		return "lost"
	case e.Type != holdfast.EventFailed:
		return ""
	case errors.Is(e.Err, holdfast.ErrHeld):
		return "held"
	case errors.Is(e.Err, holdfast.ErrDeadlock):
		return "deadlock"
	case errors.Is(e.Err, holdfast.ErrUnavailable):
		return "unavailable"
	}
	return "other"
}

// span records the wait or hold that e completes, if the acquire was part of a trace.
func (ob *observer) span(e *holdfast.Event, name, reason string) {
	if !trace.SpanContextFromContext(e.Context).IsValid() {
		return
	}
	now := time.Now()
	_, span := ob.tracer.Start(e.Context, name, trace.WithTimestamp(now.Add(-e.Duration)), trace.WithAttributes(
		attribute.String("holdfast.name", e.Name), attribute.String("holdfast.token", fmt.Sprint(e.Token))))
	if reason != "" {
		span.SetAttributes(attribute.String("error.type", reason))
		if reason != "held" { // contention is not an error
			span.SetStatus(codes.Error, e.Err.Error())
		}
	}
	span.End(trace.WithTimestamp(now))
}
