# SPDX-License-Identifier: Apache-2.0
"""OpenTelemetry traces and metrics. Requires the package opentelemetry-api: pip install opentelemetry-api.

mcomp.hooks.append(mcomp.telemetry.OpenTelemetry())  # applies to all grids created afterwards
"""

from __future__ import annotations

from typing import Any

from ._base.hooks import CallInfo, Hook
from ._version import VERSION
from .errors import Error

# in seconds, as the semantic conventions recommend; the defaults assume milliseconds
_BUCKETS = (0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0)


class OpenTelemetry(Hook):
    """A hook that records a span for each call and a histogram of call durations, named after the semantic conventions
    for databases. Uses the global providers by default."""

    def __init__(self, tracer_provider: Any = None, meter_provider: Any = None) -> None:
        try:
            from opentelemetry import metrics, trace
        except ImportError as error:
            raise ImportError("this needs the package opentelemetry-api: pip install opentelemetry-api") from error
        self._trace = trace
        self._tracer = trace.get_tracer("mcomp", VERSION, tracer_provider)
        meter = metrics.get_meter("mcomp", VERSION, meter_provider)
        histogram = ("db.client.operation.duration", "s", "Duration of database client operations.")
        try:
            self._durations = meter.create_histogram(*histogram, explicit_bucket_boundaries_advisory=_BUCKETS)
        except TypeError:  # before OpenTelemetry 1.30, only a View can set the bucket boundaries
            self._durations = meter.create_histogram(*histogram)

    def _attributes(self, call: CallInfo) -> dict[str, Any]:
        attributes: dict[str, Any] = {
            "db.system.name": "mcomp",
            "db.namespace": call.grid,
            "db.operation.name": call.operation,
        }
        if call.address is not None:
            attributes.update({"server.address": call.address.host, "server.port": call.address.port})
        return attributes

    def call_started(self, call: CallInfo) -> None:
        call.kept[self] = self._tracer.start_span(
            f"{call.operation} {call.grid}", kind=self._trace.SpanKind.CLIENT, attributes=self._attributes(call)
        )

    def call_ended(self, call: CallInfo) -> None:
        attributes, span = self._attributes(call), call.kept[self]
        if call.error is not None:
            error_attributes = {"error.type": type(call.error).__qualname__}
            if isinstance(call.error, Error):
                error_attributes["db.response.status_code"] = call.error.status.name
            attributes.update(error_attributes)
            span.set_attributes(error_attributes)
            span.set_status(self._trace.Status(self._trace.StatusCode.ERROR, str(call.error)))
        span.end()
        self._durations.record(call.duration, attributes)
