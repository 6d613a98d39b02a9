// Package otelholdfast gives OpenTelemetry metrics and spans of a client's locks.
//
//	observe, err := otelholdfast.OnEvent(nil)
//	if err != nil {
//		return err
//	}
//	locks, err := redislock.Open(ctx, url, &holdfast.Options{OnEvent: observe})
//
// See docs/guides/observability.md for what there is.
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

// Options say where metrics and spans go. The zero value, and nil, mean the defaults.
type Options struct {
	Meters  metric.MeterProvider // nil means the global one
	Tracers trace.TracerProvider // nil means the global one

	// Group gives metrics the attribute holdfast.group, such as "orders" for the lock "orders/42". Each result
	// costs series of its own, so there should be few. nil means none: the names of locks are only in spans.
	Group func(name string) string
}

const scope = "github.com/holdfast-go/holdfast/otelholdfast"

// Seconds. The defaults of OpenTelemetry are made for milliseconds.
var buckets = metric.WithExplicitBucketBoundaries(
	0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800, 7200)

type observer struct {
	group               func(string) string
	tracer              trace.Tracer
	waiting, held, down metric.Int64UpDownCounter
	lost, outages       metric.Int64Counter
	waitTime, holdTime  metric.Float64Histogram
}

// OnEvent gives the hook for [holdfast.Options]. Several clients may share it. It fails if the meter provider
// refuses an instrument.
func OnEvent(o *Options) (func(holdfast.Event), error) {
	if o == nil {
		o = &Options{}
	}
	m := cmp.Or(o.Meters, otel.GetMeterProvider()).Meter(scope)
	ob := &observer{group: o.Group, tracer: cmp.Or(o.Tracers, otel.GetTracerProvider()).Tracer(scope)}
	var errs [7]error
	ob.waiting, errs[0] = m.Int64UpDownCounter("holdfast.waiting", metric.WithUnit("{acquire}"),
		metric.WithDescription("Acquires that wait now."))
	ob.held, errs[1] = m.Int64UpDownCounter("holdfast.held", metric.WithUnit("{lock}"),
		metric.WithDescription("Locks that are held now."))
	ob.waitTime, errs[2] = m.Float64Histogram("holdfast.wait.duration", metric.WithUnit("s"), buckets,
		metric.WithDescription("How long acquires waited."))
	ob.holdTime, errs[3] = m.Float64Histogram("holdfast.hold.duration", metric.WithUnit("s"), buckets,
		metric.WithDescription("How long locks were held."))
	ob.lost, errs[4] = m.Int64Counter("holdfast.lost", metric.WithUnit("{lock}"),
		metric.WithDescription("Locks that were lost before their release."))
	ob.down, errs[5] = m.Int64UpDownCounter("holdfast.store.down", metric.WithUnit("{client}"),
		metric.WithDescription("Clients whose store does not answer now."))
	ob.outages, errs[6] = m.Int64Counter("holdfast.store.outages", metric.WithUnit("{outage}"),
		metric.WithDescription("How often the store stopped answering."))
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("otelholdfast: %w", err)
	}
	// A counter that is not there before the first event hides that event from rate().
	ob.lost.Add(context.Background(), 0)
	ob.outages.Add(context.Background(), 0)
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
	why := errorType(&e)
	if why != "" {
		attrs = append(attrs, attribute.String("error.type", why))
	}
	result := metric.WithAttributes(attrs...)
	switch e.Type {
	case holdfast.EventWaiting:
		ob.waiting.Add(ctx, 1, lock)
	case holdfast.EventAcquired, holdfast.EventFailed:
		ob.waiting.Add(ctx, -1, lock)
		ob.waitTime.Record(ctx, e.Duration.Seconds(), result)
		ob.span(&e, "holdfast.wait", why)
		if e.Type == holdfast.EventAcquired {
			ob.held.Add(ctx, 1, lock)
		}
	case holdfast.EventReleased, holdfast.EventLost:
		ob.held.Add(ctx, -1, lock)
		ob.holdTime.Record(ctx, e.Duration.Seconds(), result)
		ob.span(&e, "holdfast.hold", why)
		if e.Type == holdfast.EventLost {
			ob.lost.Add(ctx, 1, lock)
		}
	case holdfast.EventUnavailable:
		ob.down.Add(ctx, 1)
		ob.outages.Add(ctx, 1)
	case holdfast.EventAvailable:
		ob.down.Add(ctx, -1)
	}
}

// errorType is why a wait or a hold ended badly. A release that the store did not answer is no fault of the hold.
func errorType(e *holdfast.Event) string {
	switch {
	case e.Type == holdfast.EventLost:
		return "lost"
	case e.Type != holdfast.EventFailed:
		return ""
	case errors.Is(e.Err, holdfast.ErrHeld):
		return "held"
	case errors.Is(e.Err, holdfast.ErrUnavailable):
		return "unavailable"
	}
	return "other"
}

// span makes the span of what has just ended, if the acquire was part of a trace.
func (ob *observer) span(e *holdfast.Event, name, why string) {
	if !trace.SpanContextFromContext(e.Context).IsValid() {
		return
	}
	now := time.Now()
	_, span := ob.tracer.Start(e.Context, name, trace.WithTimestamp(now.Add(-e.Duration)), trace.WithAttributes(
		attribute.String("holdfast.name", e.Name), attribute.String("holdfast.token", fmt.Sprint(e.Token))))
	if why != "" {
		span.SetAttributes(attribute.String("error.type", why))
		if why != "held" { // which is an answer, and no fault
			span.SetStatus(codes.Error, e.Err.Error())
		}
	}
	span.End(trace.WithTimestamp(now))
}
