"""Each place in the gateway that makes a call is known, so none can bypass admission unnoticed."""

from __future__ import annotations

import ast
from pathlib import Path

import funker.gateway
from funker.gateway.app import ROUTES
from funker.gateway.request.routes import GATEWAY_PATHS

#: The names with which a call is sent, or a request proxied.
SENDERS = {"begin_routed", "run_routed", "ProxyRequest", "may_use_lease", "Reservation"}
#: The methods of `Admitter` that decide on a client.
DECISIONS = {"admits_now", "require_request", "require", "admit_jobs", "visible"}

#: The functions through which a client reaches a user's function. Each has its cases in the sweep
#: in tests/integration/local/test_admission.py.
ENTRANCES = {
    "app._outcome",
    "proxy/dispatch._proxy_handler",
    "adopted/proxy_port._proxy_handler",
    "api/events._store",
    "api/mcp._begin",
    "api/openapi/endpoint.openapi",
}
#: The others that send calls, and why they need no admission.
EXEMPT = {
    "api/builtin_calls.call_builtin": "calls funker.fleet, which manages functions",
    "api/sign_in._credential": "`app` has admitted the request",
    "api/tool_list._fetch": "`mcp` filters the list",
    "api/metrics._job_counts": "calls the job service for the gateway itself",
    "leased/caller.begin": "`app` has admitted the request",
    "leased/caller._execute": "`app` has admitted the request",
    "proxy/reservations._request_reservations": "for a `ProxyRequest`",
    "proxy/reservations.run": "for a `ProxyRequest`",
    "response/files.send": "reads an admitted call's result, or a file whose URL is signed",
    "response/files.read": "a part of `send`",
}


def callers_of(names):
    root = Path(funker.gateway.__file__).parent
    return {
        f"{file.relative_to(root).with_suffix('')}.{function.name}"
        for file in root.rglob("*.py")
        for function in ast.walk(ast.parse(file.read_text("utf-8")))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        for node in ast.walk(function)
        if isinstance(node, ast.Call)
        and getattr(node.func, "attr", getattr(node.func, "id", "")) in names
    }


def module_of(function):
    return function.partition(".")[0]


def test_each_function_that_sends_calls_is_an_entrance_or_exempt():
    assert callers_of(SENDERS) == ENTRANCES | EXEMPT.keys()


def test_each_entrance_asks_the_admitter():
    assert {*map(module_of, ENTRANCES)} <= {*map(module_of, callers_of(DECISIONS))}


def test_the_gateway_has_no_unknown_endpoints():
    """Decide for a new one whether it is an entrance, and then add it here."""
    known = {"events", "healthz", "mcp", "metrics", "openapi.json", "page", "system"}
    assert {route.path.split("/")[1] for route in ROUTES} - {""} <= known == GATEWAY_PATHS
