"""Tracing: the spans that a collector receives."""

from __future__ import annotations

import contextlib
import http.client
import http.server
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from tests.integration.client.conftest import RouterProcess
from tests.integration.conftest import SupervisedReplica
from tests.integration.gateway.conftest import Gateway, send_catalogue, wait_until_proxied

#: OTLP's numbers for a span's kind and status.
SERVER, ERROR = 2, 2
#: Paths of the function below, and the error in each span.
ERROR_BY_PATH = {
    "missing": "",
    "down": "503",
    "down-in-parts": "503",
    "failing": "function_error",
    "breaking": "incomplete_response",
}
TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


class Collector(http.server.ThreadingHTTPServer):
    """Receives spans over OTLP/HTTP."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Receiver)
        #: All spans, and the last span of each name.
        self.all: list[Any] = []
        self.spans: dict[str, Any] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Receiver(http.server.BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        sent = ExportTraceServiceRequest.FromString(
            self.rfile.read(int(self.headers["content-length"]))
        )
        for resource in sent.resource_spans:
            for scope in resource.scope_spans:
                self.server.all += scope.spans
                self.server.spans |= {span.name: span for span in scope.spans}
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def collector() -> Iterator[Collector]:
    collector = Collector()
    yield collector
    collector.shutdown()
    collector.server_close()


def test_a_request_and_all_calls_it_causes_share_a_trace(
    start_function: Callable[..., SupervisedReplica],
    start_gateway: Callable[..., Gateway],
    collector: Collector,
) -> None:
    start_function("import os\ndef handle(): return os.environ['TRACEPARENT']")
    endpoint = f"http://127.0.0.1:{collector.server_port}"
    gateway = start_gateway(OTEL_EXPORTER_OTLP_ENDPOINT=endpoint)
    seen = gateway("/function/add", traceparent=f"00-{TRACE}-{SPAN}-01").body.decode()
    gateway.stop()  # sends the remaining spans

    request, run = collector.spans["add"], collector.spans["run"]
    assert (request.trace_id.hex(), request.parent_span_id.hex()) == (TRACE, SPAN)
    assert seen == f"00-{TRACE}-{request.span_id.hex()}-01"
    assert (run.trace_id, run.parent_span_id) == (request.trace_id, request.span_id)


#: Responds differently for each path.
HANDLER = """
import funker

def breaking():
    yield "a"
    1 / 0

def handle(request):
    match request.path:
        case "/missing":
            return funker.Response("gone", status=404)
        case "/down":
            return funker.Response("down", status=503)
        case "/down-in-parts":
            return funker.Response(iter("ab"), status=503)
        case "/failing":
            return 1 / 0
        case "/breaking":
            return breaking()
"""


def test_only_server_errors_mark_a_span_as_failed(
    router: RouterProcess,
    start_function: Callable[..., SupervisedReplica],
    start_gateway: Callable[..., Gateway],
    collector: Collector,
) -> None:
    """According to OpenTelemetry's semantic conventions for HTTP."""
    start_function(HANDLER)
    send_catalogue(router, add={"names": ["add"]})
    endpoint = f"http://127.0.0.1:{collector.server_port}"
    gateway = start_gateway(OTEL_EXPORTER_OTLP_ENDPOINT=endpoint)
    statuses = {}
    for path in ("/add", *(f"/add/{name}" for name in ERROR_BY_PATH), "/nobody"):
        with contextlib.suppress(http.client.IncompleteRead):
            statuses[path] = gateway(f"/function{path}").status
    gateway.stop()
    errors = {}
    for span in collector.all:
        if span.kind == SERVER:
            attributes = {attribute.key: attribute.value for attribute in span.attributes}
            assert attributes["http.request.method"].string_value == "GET"
            error = attributes["error.type"].string_value if "error.type" in attributes else ""
            assert (span.status.code == ERROR) == bool(error)
            errors[attributes["url.path"].string_value.removeprefix("/function")] = error
            status = attributes.get("http.response.status_code")
            assert (status and status.int_value) == statuses.get(
                attributes["url.path"].string_value[9:]
            )
    assert errors == {
        "/add": "",
        **{f"/add/{name}": error for name, error in ERROR_BY_PATH.items()},
        "/nobody": "",
    }


def test_a_request_to_a_web_server_has_a_span(
    start_web_app: Callable[..., SupervisedReplica],
    start_gateway: Callable[..., Gateway],
    collector: Collector,
) -> None:
    start_web_app()
    endpoint = f"http://127.0.0.1:{collector.server_port}"
    gateway = start_gateway(OTEL_EXPORTER_OTLP_ENDPOINT=endpoint)
    wait_until_proxied(gateway)
    headers = gateway("/function/web/x", traceparent=f"00-{TRACE}-{SPAN}-01").json()["headers"]
    gateway.stop()

    spans = {span.span_id.hex(): span for span in collector.all if span.trace_id.hex() == TRACE}
    request = next(span for span in spans.values() if span.name == "web")
    assert request.parent_span_id.hex() == SPAN
    assert f"traceparent: 00-{TRACE}-{request.span_id.hex()}-01" in headers
