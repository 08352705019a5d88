// SPDX-License-Identifier: Apache-2.0

package otelmcomp

import (
	"context"
	"errors"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	api "go.opentelemetry.io/otel/trace"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

// The hook records both a successful and a failed call.
func TestHook(t *testing.T) {
	spans, reader := tracetest.NewSpanRecorder(), metric.NewManualReader()
	hook := Hook(trace.NewTracerProvider(trace.WithSpanProcessor(spans)), metric.NewMeterProvider(metric.WithReader(reader)))
	call := mcomp.Call{Grid: "demo", Op: "read", Node: 1, Address: "[::1]:7100"}
	var within api.SpanContext
	for _, want := range []error{nil, &mcomp.Error{Op: "read", Status: mcomp.OutOfRange, Node: -1, Text: "too far"}} {
		err := hook.Call(context.Background(), call, func(ctx context.Context) error {
			within = api.SpanContextFromContext(ctx)
			return want
		})
		if !errors.Is(err, want) {
			t.Error(err)
		}
	}
	ended := spans.Ended()
	if len(ended) != 2 || ended[0].Name() != "read demo" || ended[0].SpanKind() != api.SpanKindClient || ended[0].Status().Code != codes.Unset ||
		ended[1].Status().Code != codes.Error || ended[1].SpanContext().SpanID() != within.SpanID() {
		t.Fatal(ended)
	}
	all := attribute.NewSet(ended[1].Attributes()...)
	for _, want := range []attribute.KeyValue{attribute.String("db.namespace", "demo"), attribute.String("server.address", "::1"),
		attribute.Int("server.port", 7100), attribute.String("error.type", "*mcomp.Error"), attribute.String("db.response.status_code", "OUT_OF_RANGE")} {
		if value, there := all.Value(want.Key); !there || value != want.Value {
			t.Errorf("%s: %v, want %v", want.Key, value.AsInterface(), want.Value.AsInterface())
		}
	}
	var measured metricdata.ResourceMetrics
	if err := reader.Collect(context.Background(), &measured); err != nil {
		t.Fatal(err)
	}
	histogram, is := measured.ScopeMetrics[0].Metrics[0].Data.(metricdata.Histogram[float64])
	if !is || len(histogram.DataPoints) != 2 || histogram.DataPoints[0].Count != 1 { // one data point with an error, one without
		t.Fatal(measured)
	}
	if bounds := histogram.DataPoints[0].Bounds; bounds[0] != 0.001 {
		t.Error("the buckets are not in seconds:", bounds)
	}
}
