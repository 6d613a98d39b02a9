package otelholdfast_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/otelholdfast"
)

func key(name string, attributes attribute.Set) string {
	return strings.TrimSpace(name + " " + attributes.Encoded(attribute.DefaultEncoder()))
}

// read returns all data points, keyed by "name attributes". A histogram's value is "count/sum".
func read(t *testing.T, r *metric.ManualReader) map[string]string {
	t.Helper()
	var all metricdata.ResourceMetrics
	storetest.Must(t, r.Collect(t.Context(), &all))
	points := map[string]string{}
	for _, scope := range all.ScopeMetrics {
		for _, m := range scope.Metrics {
			name := strings.TrimPrefix(m.Name, "holdfast.")
			switch data := m.Data.(type) {
			case metricdata.Sum[int64]:
				for _, p := range data.DataPoints {
					points[key(name, p.Attributes)] = fmt.Sprint(p.Value)
				}
			case metricdata.Histogram[float64]:
				for _, p := range data.DataPoints {
					points[key(name, p.Attributes)] = fmt.Sprintf("%d/%.0f", p.Count, p.Sum)
				}
			}
		}
	}
	return points
}

func want(t *testing.T, r *metric.ManualReader, points map[string]string) {
	t.Helper()
	got := read(t, r)
	for _, k := range slices.Sorted(maps.Keys(points)) {
		if got[k] != points[k] {
			t.Errorf("%s = %q, want %q; all points: %v", k, got[k], points[k], got)
		}
	}
}

func TestMetricsAndSpans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, spans := metric.NewManualReader(), tracetest.NewSpanRecorder()
		tracers := trace.NewTracerProvider(trace.WithSpanProcessor(spans))
		observe, err := otelholdfast.OnEvent(&otelholdfast.Options{
			Meters: metric.NewMeterProvider(metric.WithReader(reader)), Tracers: tracers,
		})
		storetest.Must(t, err)
		store := holdfasttest.New()
		locks, err := holdfast.New(store, &holdfast.Options{OnEvent: observe})
		storetest.Must(t, err)
		want(t, reader, map[string]string{"lost": "0", "store.outages": "0"})

		ctx, root := tracers.Tracer("test").Start(t.Context(), "request")
		first, err := locks.Acquire(ctx, "orders/1")
		storetest.Must(t, err)
		go locks.Do(t.Context(), "orders/1", func(ctx context.Context) error {
			<-ctx.Done() // until it is lost
			return nil
		})
		time.Sleep(3 * time.Second)
		want(t, reader, map[string]string{"held": "1", "waiting": "1"})
		if _, err = locks.Acquire(ctx, "orders/1", holdfast.Wait(0)); err == nil {
			t.Error("two holders")
		}
		first.Release()
		synctest.Wait()
		want(t, reader, map[string]string{
			"held": "1", "waiting": "0", "hold.duration": "1/3",
			"wait.duration": "2/3", "wait.duration error.type=held": "1/0",
		})

		store.Lose("orders/1")
		time.Sleep(30 * time.Second)
		store.SetDown(true)
		locks.Acquire(t.Context(), "b", holdfast.Wait(time.Second))
		want(t, reader, map[string]string{
			"held": "0", "lost": "1", "store.down": "1", "store.outages": "1",
			"wait.duration error.type=unavailable": "1/3", // however short the wait, the store gets 3 s
		})
		store.SetDown(false)
		last, err := locks.Acquire(t.Context(), "b")
		want(t, reader, map[string]string{"held": "1", "store.down": "0"})
		locks.Close()
		want(t, reader, map[string]string{"held": "0"})
		if err != nil || last.Valid() {
			t.Error(err, last)
		}

		var got []string
		for _, s := range spans.Ended() {
			if s.Parent().SpanID() != root.SpanContext().SpanID() {
				t.Errorf("%s is not in the trace of its acquire", s.Name())
			}
			got = append(got, fmt.Sprint(s.Name(), " ", s.EndTime().Sub(s.StartTime())))
		}
		if fmt.Sprint(got) != "[holdfast.wait 0s holdfast.wait 0s holdfast.hold 3s]" {
			t.Error(got)
		}
	})
}

func TestGroup(t *testing.T) {
	reader := metric.NewManualReader()
	observe, err := otelholdfast.OnEvent(&otelholdfast.Options{
		Meters: metric.NewMeterProvider(metric.WithReader(reader)),
		Group:  func(name string) string { group, _, _ := strings.Cut(name, "/"); return group },
	})
	storetest.Must(t, err)
	locks, err := holdfast.New(holdfasttest.New(), &holdfast.Options{OnEvent: observe})
	storetest.Must(t, err)
	defer locks.Close()
	for _, name := range []string{"orders/1", "orders/2", "mail/1"} {
		lease, err := locks.Acquire(t.Context(), name)
		storetest.Must(t, err)
		defer lease.Release()
	}
	want(t, reader, map[string]string{"held holdfast.group=orders": "2", "held holdfast.group=mail": "1"})
	want(t, reader, map[string]string{"lost holdfast.group=mail": "0", "deadlocks holdfast.group=mail": "0"})
}

func TestDeadlockIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader := metric.NewManualReader()
		observe, err := otelholdfast.OnEvent(&otelholdfast.Options{
			Meters: metric.NewMeterProvider(metric.WithReader(reader)),
		})
		storetest.Must(t, err)
		locks, err := holdfast.New(holdfasttest.New(), &holdfast.Options{OnEvent: observe})
		storetest.Must(t, err)
		defer locks.Close()
		want(t, reader, map[string]string{"deadlocks": "0"})
		for outer, inner := range map[string]string{"a": "b", "b": "a"} {
			go locks.Do(t.Context(), outer, func(ctx context.Context) error {
				time.Sleep(time.Second)
				return locks.Do(ctx, inner, func(context.Context) error { return nil })
			})
		}
		time.Sleep(time.Minute)
		want(t, reader, map[string]string{"deadlocks": "1", "waiting": "0"})
		if read(t, reader)["wait.duration error.type=deadlock"] == "" {
			t.Error("no wait has error.type=deadlock")
		}
	})
}
