# SPDX-License-Identifier: Apache-2.0
"""Traces and metrics of OpenTelemetry. Needs the package opentelemetry-api: pip install 'mcomp[otel]'.

    mcomp.hooks.append(mcomp.telemetry.OpenTelemetry())  # for all grids that are made from now on
"""
from __future__ import annotations

from typing import Any

from ._base.hooks import CallInfo, Hook
from ._version import VERSION
from .errors import Error

_BUCKETS = (0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0)  # seconds, as the conventions advise; the default ones are meant for milliseconds


class OpenTelemetry(Hook):
    """Makes a span of each call, and a histogram of their durations, with the names of the semantic conventions for databases. The providers are by default
    those of the program."""

    def __init__(self, tracer_provider: Any = None, meter_provider: Any = None) -> None:
        try:
            from opentelemetry import metrics, trace
        except ImportError as error:
            raise ImportError("this needs the package opentelemetry-api: pip install 'mcomp[otel]'") from error
        self._trace = trace
        self._tracer = trace.get_tracer("mcomp", VERSION, tracer_provider)
        meter = metrics.get_meter("mcomp", VERSION, meter_provider)
        histogram = ("db.client.operation.duration", "s", "Duration of database client operations.")
        try:
            self._durations = meter.create_histogram(*histogram, explicit_bucket_boundaries_advisory=_BUCKETS)
        except TypeError:  # before OpenTelemetry 1.30, only a View can set them
            self._durations = meter.create_histogram(*histogram)

    def _attributes(self, call: CallInfo) -> dict[str, Any]:
        found: dict[str, Any] = {"db.system.name": "mcomp", "db.namespace": call.grid, "db.operation.name": call.operation}
        if call.address is not None:
            found.update({"server.address": call.address.host, "server.port": call.address.port})
        return found

    def call_started(self, call: CallInfo) -> None:
        call.kept[self] = self._tracer.start_span(f"{call.operation} {call.grid}", kind=self._trace.SpanKind.CLIENT,
                                                  attributes=self._attributes(call))

    def call_ended(self, call: CallInfo) -> None:
        attributes, span = self._attributes(call), call.kept[self]
        if call.error is not None:
            more = {"error.type": type(call.error).__qualname__}
            if isinstance(call.error, Error):
                more["db.response.status_code"] = call.error.status.name
            attributes.update(more)
            span.set_attributes(more)
            span.set_status(self._trace.Status(self._trace.StatusCode.ERROR, str(call.error)))
        span.end()
        self._durations.record(call.duration, attributes)
