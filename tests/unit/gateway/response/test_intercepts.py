"""Responses that the gateway serves without calling the function, and CORS headers."""

from __future__ import annotations

import pytest

from funker.gateway.http.parser import Head
from funker.gateway.request.function_cache import FunctionCache
from funker.gateway.request.function_request import Request
from funker.gateway.request.routes import target_of
from funker.gateway.response.from_outcome import respond
from funker.gateway.response.intercepts import intercept
from funker.protocol.conditions import causes
from funker.protocol.messages import Error, Result
from funker.protocol.status import FunctionStatus
from funker.telemetry.proxy_stats import ASLEEP

APP = {"port": 3000, "public": True}
ORIGIN = "https://example.com"
PREFLIGHT = {"access_control_request_method": "PUT", "access_control_request_headers": "a, b"}


def a_request(line: str, status: FunctionStatus, **headers: str) -> Request:
    method, url = line.split()
    path, _, query = url.partition("?")
    cache = FunctionCache()
    cache.update({"shop": status})
    pairs = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    head, target = Head(method, path.encode(), query.encode(), pairs), target_of(path)
    return Request(head, target, 0, function=cache.function_for(target))


@pytest.mark.parametrize(
    ("line", "http", "accept", "location"),
    [
        ("GET /function/shop", APP, "text/html", b"./shop/"),
        ("GET /function/shop?a=b", APP, "text/html,*/*", b"./shop/?a=b"),
        ("GET /function/shop/", APP, "text/html", None),
        ("GET /function/shop", APP, "*/*", None),
        ("POST /function/shop", APP, "text/html", None),
        ("GET /function/shop", {"public": True}, "text/html", None),
    ],
)
def test_only_a_browser_at_a_web_app_is_redirected_to_the_trailing_slash(
    line, http, accept, location
):
    response = intercept(a_request(line, FunctionStatus(http=http), accept=accept))
    assert (response and dict(response.headers)[b"location"]) == location


@pytest.mark.parametrize(
    ("agent", "fields", "expected"),
    [
        ("Uptime-Kuma/1.23", {}, (200, b"shop is asleep\n")),
        ("Gatus/1.0", {"failing": "password=secret"}, (503, b"shop can't start\n")),
        (
            "Gatus/1.0",
            {"conditions": causes("wake", "node2 is down")},
            (503, b"shop can't start\n"),
        ),
        ("Gatus/1.0", {"conditions": causes("advisory", "a label")}, (200, b"shop is asleep\n")),
        ("price-monitor/1.0", {}, None),
        ("Uptime-Kuma/1.23", {"sleeps": False}, None),
        ("Uptime-Kuma/1.23", {"http": {"port": 3000}}, None),
    ],
)
def test_monitors_don_t_wake_a_public_app(agent, fields, expected):
    status = FunctionStatus(**{"http": APP, "sleeps": True, **fields})
    request = a_request("GET /function/shop/", status, user_agent=agent)
    assert request.call(b"").probe == (expected is not None)
    if expected is not None:
        response = respond(request, Error(code=ASLEEP, message="the router's reply"), 0)
        assert (response.status, response.body) == expected


NO_WAKE = {"no_wake_paths": ["/robots.txt", "/feed"], "no_wake_agents": ["Googlebot"]}
CRAWLER = "Mozilla/5.0 (compatible; googlebot/2.1)"


@pytest.mark.parametrize("app", [APP, {"port": 3000}], ids=["public", "private"])
@pytest.mark.parametrize(
    ("method", "path", "agent", "status_while_asleep"),
    [
        ("GET", "/robots.txt", "curl", 503),
        ("POST", "/feed/new?a=1", "curl", 503),
        ("GET", "/", CRAWLER, 503),
        ("GET", "/feed", "Uptime-Kuma/1.23", 200),
        ("POST", "/feed", "Uptime-Kuma/1.23", 503),
        ("GET", "/", "curl", None),
        ("GET", "/feedback", "curl", None),
        ("GET", "/feed/../admin", "curl", None),
        ("GET", "/?next=/feed", "curl", None),
    ],
)
def test_listed_paths_and_agents_don_t_wake_an_app_and_keep_their_credential(
    app, method, path, agent, status_while_asleep
):
    def request_to(http, *, sleeps):
        status = FunctionStatus(http=http, sleeps=sleeps)
        return a_request(f"{method} /function/shop{path}", status, user_agent=agent)

    request = request_to(app | NO_WAKE, sleeps=True)
    assert request.call(b"").probe == (status_while_asleep is not None)
    assert request.credential == request_to(app, sleeps=True).credential
    assert not request_to(app | NO_WAKE, sleeps=False).is_probe
    if status_while_asleep:
        response = respond(request, Error(code=ASLEEP, message="the router's reply"), 0)
        headers = dict(response.headers)
        assert (response.status, headers[b"cache-control"]) == (status_while_asleep, b"no-store")
        assert (b"retry-after" in headers) == (status_while_asleep == 503)


@pytest.mark.parametrize(
    ("origins", "origin", "allowed"),
    [
        ([ORIGIN], ORIGIN, ORIGIN),
        (["*"], "null", "*"),
        ([ORIGIN], f"{ORIGIN}.evil", ""),
        ([ORIGIN], "", ""),
    ],
)
def test_only_allowed_origins_pass_the_preflight_and_get_cors_headers(origins, origin, allowed):
    status = FunctionStatus(http={"origins": origins})
    preflight = intercept(a_request("OPTIONS /function/shop", status, origin=origin, **PREFLIGHT))
    assert preflight.status == (204 if allowed else 403)
    function_headers = [
        ["Access-Control-Allow-Origin", "*"],
        ["access-control-allow-credentials", "true"],
    ]
    outcomes = (
        Result(id="a", http={"status": 200, "headers": function_headers}),
        Error(code="unauthorized", message=""),
    )
    request = a_request("PUT /function/shop", status, origin=origin)
    for response in (preflight, *(respond(request, outcome, 0) for outcome in outcomes)):
        headers = dict(response.headers)
        assert headers.get(b"access-control-allow-origin", b"") == allowed.encode()
        assert b"access-control-allow-credentials" not in headers


def test_without_allowed_origins_a_function_handles_cors_itself():
    request = a_request("OPTIONS /function/shop", FunctionStatus(), origin=ORIGIN, **PREFLIGHT)
    assert intercept(request) is None
    own = Result(id="a", http={"status": 204, "headers": [["access-control-allow-origin", "*"]]})
    assert (b"access-control-allow-origin", b"*") in respond(request, own, 0).headers


def test_a_browser_gets_an_html_error_page_with_escaped_text():
    request = a_request("GET /function/shop/", FunctionStatus(http=APP), accept="text/html")
    page = respond(request, Error(code="init_failed", message="", hint="See `a<b`."), 0)
    assert dict(page.headers)[b"content-type"].startswith(b"text/html")
    assert b"This app can't start." in page.body
    assert b"See <code>a&lt;b</code>." in page.body
