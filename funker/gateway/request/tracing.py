"""Exports an OpenTelemetry span for each request, over OTLP/HTTP.

Tracing requires the `tracing` extra and an OTLP endpoint, such as OTEL_EXPORTER_OTLP_ENDPOINT. Each
request has a span, with a child span for the time that the function runs. Calls that the function
makes belong to the same trace (`funker.client.call_context`).

Names and statuses follow OpenTelemetry's semantic conventions for HTTP servers: a status of 500 or
more is an error, 400 to 499 is not.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import TYPE_CHECKING
from urllib.parse import unquote

from funker.client.call_encoding import request as encoded
from funker.protocol.errors import FunkerError
from funker.protocol.messages import Call, Error, Result

if TYPE_CHECKING:
    from opentelemetry.trace import Span

    from funker.gateway.request.function_request import Request

#: Methods that the semantic conventions define. Other methods are recorded as `_OTHER`.
_METHODS = {"GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH", "QUERY"}
#: The `error.type` of an incomplete response: the client disconnected, or the function failed after
#: the first byte.
_INCOMPLETE = "incomplete_response"

#: The environment variables that enable tracing if either is set.
_ENDPOINTS = ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")


class Tracer:
    """Creates spans, and exports them from a background thread."""

    def __init__(self) -> None:
        from opentelemetry import trace
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
        from opentelemetry.sdk.resources import Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor
        from opentelemetry.trace.propagation import tracecontext

        resource = Resource.create({"service.name": "funker-gateway"})
        self._provider = TracerProvider(resource=resource)
        self._provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
        self._tracer = self._provider.get_tracer("funker.gateway")
        self._trace = trace
        self._propagator = tracecontext.TraceContextTextMapPropagator()

    def begin(self, call: Call, request: Request) -> tuple[Call, Span]:
        """Start a span for a request, and propagate its trace context to the call."""
        context = self._propagator.extract({"traceparent": call.traceparent})
        attributes = {
            "faas.trigger": "http",
            "faas.invocation_id": call.id,
            "http.request.method": request.method if request.method in _METHODS else "_OTHER",
            "url.path": unquote(request.path.decode("latin-1")),  # the query may contain secrets
            "url.scheme": request.scheme,
        }
        kind = self._trace.SpanKind.SERVER
        span = self._tracer.start_span(call.function, context, kind, attributes)
        carrier: dict[str, str] = {}
        self._propagator.inject(carrier, self._trace.set_span_in_context(span))
        return call.replace(traceparent=carrier["traceparent"]), span

    def end(self, span: Span, outcome: Result | Error, status: int) -> None:
        """End the span of a request that has a response."""
        now = time.time_ns()
        span.set_attribute("http.response.status_code", status)
        if isinstance(outcome, Error):
            if not 400 <= status < 500:
                self._fail(span, outcome.code, outcome.message)
        elif status >= 500:
            self._fail(span, str(status))
        if isinstance(outcome, Result) and "run" in outcome.times:
            started_at = now - outcome.times["run"] * 1_000_000
            context = self._trace.set_span_in_context(span)
            self._tracer.start_span("run", context, start_time=started_at).end(now)
        span.end(now)

    def abort(self, span: Span) -> None:
        """End the span as an incomplete response, unless it has already ended."""
        if span.is_recording():
            self._fail(span, _INCOMPLETE)
            span.end()

    def _fail(self, span: Span, error_type: str, message: str | None = None) -> None:
        span.set_attribute("error.type", error_type)
        span.set_status(self._trace.StatusCode.ERROR, message)

    def close(self) -> None:
        """Flush the remaining spans, and stop the exporter."""
        self._provider.shutdown()


class RequestTrace:
    """The span of a proxied request."""

    def __init__(self, tracer: Tracer, request: Request) -> None:
        call = encoded(request.target.function, b"").replace(traceparent=request.traceparent)
        call, self._span = tracer.begin(call, request)
        self._tracer = tracer
        self._id = call.id
        request.traceparent = call.traceparent

    def end(self, status: int, took_ms: int, code: str, message: str) -> None:
        """End the span. `code` and `message` describe the error, and are empty on success."""
        if not self._span.is_recording():
            return
        outcome: Result | Error = Result(id=self._id, times={"run": took_ms})
        if code:
            outcome = Error(id=self._id, code=code, message=message)
        self._tracer.end(self._span, outcome, status)


def open_tracer(environ: Mapping[str, str]) -> Tracer | None:
    """Return a tracer, or None if no endpoint is set.

    Raises `FunkerError` if OpenTelemetry isn't installed.
    """
    if not any(map(environ.get, _ENDPOINTS)):
        return None
    try:
        return Tracer()
    except ImportError as error:
        raise FunkerError(
            f"OTEL_EXPORTER_OTLP_ENDPOINT is set, but OpenTelemetry isn't installed: {error}",
            hint="pip install opentelemetry-sdk opentelemetry-exporter-otlp-proto-http, "
            "or unset OTEL_EXPORTER_OTLP_ENDPOINT.",
        ) from None
