"""Each failure of an MCP request has Funker's error code, at `/mcp` and through `funker mcp`."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.client.caller_settings import max_body
from tests.waiting import WAIT_TIMEOUT_S, until

SHOP = """
    import os, time, funker

    def parts():
        yield "first"
        raise RuntimeError("no second part")

    def handle(way: str, photo: bytes = b""):
        if way == "refuse":
            raise funker.CallerError("no such order", status=404)
        if way == "crash":
            os._exit(3)
        if way == "hang":
            time.sleep(60)
        if way == "stream":
            return parts()
        if way.isdecimal():
            return funker.Response("sorry", status=int(way))
        raise RuntimeError("out of soup")
"""
TYPED = """
    import funker

    @funker.typed
    def handle(count: int) -> str:
        return "x" * count
"""
MODERN = {
    "io.modelcontextprotocol/protocolVersion": "2026-07-28",
    "io.modelcontextprotocol/clientCapabilities": {},
}
#: A session must not use an id twice.
IDS = itertools.count()


def request(method, **params):
    return {"jsonrpc": "2.0", "id": next(IDS), "method": method, "params": params}


def call(tool, **arguments):
    return request("tools/call", name=tool, arguments=arguments)


def not_started(code):
    return {"code": code, "retry_safe": True}


def started(code, **status):
    return {"code": code, "retry_safe": False, **status}


TOOL_ERRORS = {
    "missing argument": (call("shop"), not_started("bad_request")),
    "broken data URL": (call("shop", way="", photo="data:;base64,a"), not_started("bad_request")),
    "invalid typed argument": (call("typed", count="many"), not_started("bad_request")),
    "CallerError": (call("shop", way="refuse"), started("bad_request", status=404)),
    "status 409": (call("shop", way="409"), started("bad_request", status=409)),
    "status 503": (call("shop", way="503"), started("function_error", status=503)),
    "exception": (call("shop", way="raise"), started("function_error")),
    "exception in a stream": (call("shop", way="stream"), started("function_error")),
    "crash": (call("shop", way="crash"), started("function_crashed")),
    "timeout": (call("shop", way="hang"), started("function_timeout")),
    "too large for structured content": (call("typed", count=7 << 20), started("function_error")),
}
PROTOCOL_ERRORS = {
    "unknown tool": (call("bank"), "function_not_found"),
    "unknown method": (request("resources/list"), "bad_request"),
    "invalid cursor": (request("tools/list", cursor="2"), "bad_request"),
    "invalid arguments field": (request("tools/call", arguments="{}"), "bad_request"),
    "no object": ("ping", "bad_request"),
}


@pytest.fixture(scope="module")
def config(local_platform):
    """The output of `funker mcp`."""
    for name, code, timeout in (("shop", SHOP, "3s"), ("typed", TYPED, "60s")):
        source = local_platform.write(code, name)
        local_platform.funker.ok("deploy", source, "--isolation=process", "--timeout", timeout)
    return local_platform.funker.ok("mcp", "shop", "typed", "--json").json


def post(config, body, method="POST", **headers):
    address = config["url"].split("/")[2]
    headers = {"authorization": f"Bearer {config['token']}", **headers}
    with contextlib.closing(http.client.HTTPConnection(address, timeout=WAIT_TIMEOUT_S)) as client:
        client.request(method, "/mcp", body, headers)
        return json.loads(client.getresponse().read())


@pytest.fixture(scope="module", params=["http", "stdio"])
def send(request, config, local_platform):
    """A function that sends a message, and returns the response."""
    if request.param == "http":
        yield lambda message: post(config, json.dumps(message))
        return
    variables = {"FUNKER_MCP_URL": config["url"], "FUNKER_TOKEN": config["token"]}
    with local_platform.funker.started("mcp", "--stdio", env=variables) as bridge:

        def through_bridge(message):
            os.write(bridge.stdin.fileno(), json.dumps(message).encode() + b"\n")
            return json.loads(bridge.stdout.readline())

        yield through_bridge


@pytest.mark.parametrize(("message", "details"), TOOL_ERRORS.values(), ids=TOOL_ERRORS)
def test_a_tool_error_has_its_code_in_the_metadata(send, message, details):
    result = send(message)["result"]
    assert (result["isError"], result["_meta"]) == (True, {"io.funker/error": details})


@pytest.mark.parametrize(("message", "code"), PROTOCOL_ERRORS.values(), ids=PROTOCOL_ERRORS)
def test_a_json_rpc_error_has_its_code_in_the_data(send, message, code):
    assert send(message)["error"]["data"] == {"io.funker/error": not_started(code)}


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"authorization": "Bearer funker_wrong"}, "unauthorized"),
        ({"origin": "https://example.com"}, "unauthorized"),
        ({"method": "PUT"}, "bad_request"),
        ({"body": "{"}, "bad_request"),
        ({"body": "[]"}, "bad_request"),
        ({"body": json.dumps(request("tools/list", _meta=MODERN))}, "bad_request"),
    ],
    ids=["token", "origin", "method", "no JSON", "empty batch", "missing headers"],
)
def test_a_refused_http_request_has_its_code_in_the_data(config, options, code):
    response = post(config, **{"body": json.dumps(request("tools/list")), **options})
    assert response["error"]["data"] == {"io.funker/error": not_started(code)}


def test_a_message_that_is_too_large_has_its_code_in_the_data(config):
    response = post(config, b" " * (max_body() + 1))
    assert response["error"]["data"] == {"io.funker/error": not_started("payload_too_large")}


def test_a_success_has_no_code(send):
    assert "_meta" not in send(call("typed", count=1))["result"]


def test_the_list_of_tools_outlasts_the_job_service_that_was_asked_for_it(local_platform, config):
    def is_asked():
        with local_platform.backend.controller() as router:
            return router.query("status")["functions"]["funker.page"]["inflight"]

    job_service = local_platform.controller()["jobs"]
    os.kill(job_service, signal.SIGSTOP)
    with ThreadPoolExecutor() as threads:
        try:
            response = threads.submit(post, config, json.dumps(request("tools/list")))
            until(is_asked, "the gateway's request for the tools")
        finally:
            os.kill(job_service, signal.SIGKILL)
    assert len(response.result()["result"]["tools"]) == 2
