// SPDX-License-Identifier: Apache-2.0

// Package otelmcomp traces and measures the calls of a grid with OpenTelemetry:
//
//	grid.AddHook(otelmcomp.Hook(nil, nil))
package otelmcomp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	mcomp "mcomp.internal/mcomp.git/clients/go"
)

// Hook records a span for each call and a histogram of call durations, following the semantic conventions for databases. A nil provider selects the global one.
func Hook(tracers trace.TracerProvider, meters metric.MeterProvider) mcomp.Hook {
	if tracers == nil {
		tracers = otel.GetTracerProvider()
	}
	if meters == nil {
		meters = otel.GetMeterProvider()
	}
	tracer := tracers.Tracer("mcomp")
	durations, err := meters.Meter("mcomp").Float64Histogram("db.client.operation.duration", metric.WithUnit("s"),
		metric.WithDescription("Duration of database client operations."),
		metric.WithExplicitBucketBoundaries(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10)) // the default buckets are meant for milliseconds
	if err != nil {
		otel.Handle(err)
	}
	return mcomp.Hook{Call: func(ctx context.Context, call mcomp.Call, next func(context.Context) error) error {
		attributes := describe(call)
		ctx, span := tracer.Start(ctx, call.Op+" "+call.Grid, trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(attributes...))
		defer span.End()
		begin := time.Now()
		err := next(ctx)
		elapsed := time.Since(begin)
		if err != nil {
			more := explain(err)
			span.SetAttributes(more...)
			span.SetStatus(codes.Error, err.Error())
			attributes = append(attributes, more...)
		}
		durations.Record(ctx, elapsed.Seconds(), metric.WithAttributes(attributes...))
		return err
	}}
}

func describe(call mcomp.Call) []attribute.KeyValue {
	found := []attribute.KeyValue{attribute.String("db.system.name", "mcomp"), attribute.String("db.namespace", call.Grid),
		attribute.String("db.operation.name", call.Op)}
	if host, port, err := net.SplitHostPort(call.Address); err == nil {
		number, _ := strconv.Atoi(port)
		found = append(found, attribute.String("server.address", host), attribute.Int("server.port", number))
	}
	return found
}

func explain(err error) []attribute.KeyValue {
	found := []attribute.KeyValue{attribute.String("error.type", fmt.Sprintf("%T", err))}
	if failure, ok := errors.AsType[*mcomp.Error](err); ok {
		found = append(found, attribute.String("db.response.status_code", failure.Status.Error()))
	}
	return found
}
