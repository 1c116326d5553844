"""Requests that arrive before the gateway knows their function."""

from __future__ import annotations

import pytest

from funker.protocol.affinity import AFFINITY_ID_LENGTH
from funker.protocol.defaults import GATEWAY_READINESS_PATH
from tests.integration.gateway.conftest import (
    Response,
    send_catalogue,
    wait_until_proxied,
    web_settings,
)
from tests.waiting import until

SETTINGS = {
    "host": "web.example",
    "port": 1,
    "public_paths": ["/function/web/hook", "/healthz"],
    "keep_prefix": True,
    "sticky": True,
    "origins": ["https://site.example"],
}
HOOK_HEADERS = {"authorization": "Bearer own", "origin": "https://site.example"}


def send(gateway, path, method="GET", **headers):
    """Send a request, and return a function that waits for its response."""
    connection = gateway.connect()
    connection.request(method, path, headers=headers)

    def receive():
        response = connection.getresponse()
        received = Response(response.status, response.headers, response.read())
        connection.close()
        return received

    return receive


def assert_settings_apply(response):
    assert response.status == 200, response.body
    assert response.json()["target"] == "/function/web/hook"
    assert "authorization: Bearer own" in response.json()["headers"]
    assert response.headers["access-control-allow-origin"] == "https://site.example"


def test_requests_wait_until_the_function_cache_is_loaded(router, start_web_app, start_gateway):
    start_web_app()
    router.restart_without_state()
    gateway = start_gateway()
    hook = send(gateway, "/function/web/hook", **HOOK_HEADERS)
    health = send(gateway, "/healthz", host="web.example")
    preflight = {"origin": "https://site.example", "access-control-request-method": "POST"}
    preflights = [
        send(gateway, path, "OPTIONS", **preflight)
        for path in ("/function/web", "/async-function/web")
    ]
    assert gateway("/healthz").body == b"ok\n"  # by now, the gateway has read the other requests
    send_catalogue(router, web={"http": SETTINGS, "wanted": 1})
    response = hook()
    assert_settings_apply(response)
    assert len(response.headers["set-cookie"].split(";")[0].split("=")[1]) == AFFINITY_ID_LENGTH
    assert health().json()["target"] == "/healthz"
    assert [receive().status for receive in preflights] == [204, 204]


@pytest.mark.parametrize("router_state", ["down", "without a catalogue"])
def test_with_an_empty_function_cache_only_health_checks_and_the_dashboard_are_served(
    router, start_web_app, start_gateway, router_state
):
    start_web_app()
    router.stop() if router_state == "down" else router.restart_without_state()
    gateway = start_gateway(FUNKER_PAGE_HOST="admin.example", **{"app.FIRST_LIST_TIMEOUT_S": 0.3})
    paths = ("/function/web/", "/async-function/web", "/events/a", "/mcp", "/openapi.json")
    requests = [(host, path) for host in ("127.0.0.1", "web.example") for path in paths]
    requests += [("web.example", path) for path in ("/", "/healthz", "/metrics", "/system/info")]
    requests += [("web.localhost", "/"), ("web.localhost", "/healthz"), ("intranet", "/")]
    pending = {(host, path): send(gateway, path, "POST", host=host) for host, path in requests}
    websocket = {"connection": "upgrade", "upgrade": "websocket"}
    pending["websocket"] = send(gateway, "/function/web/", **websocket)
    for request, receive in pending.items():
        response = receive()
        assert (response.status, response.headers["retry-after"]) == (503, "1"), request
        assert response.json()["error"] == "router_unavailable"
    for host in ("localhost", "10.0.0.1:8080", "[fd00::1]", "funker_gateway", "admin.example"):
        assert gateway("/healthz", host=host).body == b"ok\n"
    assert gateway("/", host="admin.example").status == 200


@pytest.mark.parametrize("router_state", ["down", "without a catalogue"])
def test_a_gateway_is_ready_from_its_first_list_of_functions_on(
    router, start_gateway, router_state
):
    router.stop() if router_state == "down" else router.restart_without_state()
    gateway = start_gateway(FUNKER_GATEWAY_PROCESSES="1")
    assert [gateway(path).status for path in ("/healthz", GATEWAY_READINESS_PATH)] == [200, 503]
    router.restart_without_state()
    send_catalogue(router)
    until(lambda: gateway(GATEWAY_READINESS_PATH).status == 200)
    router.stop()
    assert gateway(GATEWAY_READINESS_PATH).status == 200


def test_a_gateway_keeps_its_function_cache_while_a_new_router_has_no_catalogue(
    router, start_web_app, start_gateway
):
    start_web_app()
    send_catalogue(router, web={"http": {"host": "web.example"}, "wanted": 1})
    gateway = start_gateway()
    assert gateway("/a", host="web.example").json()["target"] == "/a"
    router.restart_without_state()
    assert gateway("/b", host="web.example").json()["target"] == "/b"
    assert gateway("/healthz", host="gateway.example").body == b"ok\n"
    assert gateway("/", host="new.example").status == 503


def test_the_settings_of_a_new_function_apply_at_once(router, start_web_app, gateway):
    assert gateway("/openapi.json").status == 200
    start_web_app()
    send_catalogue(router)
    until(lambda: gateway("/", host="unknown.example").status == 404, within=30)
    send_catalogue(router, web={"http": SETTINGS})
    assert_settings_apply(gateway("/function/web/hook", **HOOK_HEADERS))


def test_a_new_domain_has_its_own_health_check_at_once(router, start_web_app, start_gateway):
    start_web_app()
    gateway = start_gateway()
    wait_until_proxied(gateway)
    send_catalogue(router, web={"http": SETTINGS})
    assert gateway("/healthz", host="web.example").json()["target"] == "/healthz"


@pytest.mark.parametrize("has_joined", [False, True])
def test_a_request_waits_until_the_reconciler_reports_its_function(
    router, start_replica, start_gateway, has_joined
):
    def start_web_replica():
        start_replica("", name="web", FUNKER_KEY_FILE=str(router.client_file), **web_settings())

    if has_joined:
        start_web_replica()
    gateway = start_gateway()
    send_catalogue(router)
    hook = send(gateway, "/function/web/hook", **HOOK_HEADERS)
    missing = send(gateway, "/function/wbe")
    assert gateway("/", host="unknown.example").status == 404
    send_catalogue(router, web={"http": SETTINGS, "wanted": 1})
    if not has_joined:
        start_web_replica()
    assert_settings_apply(hook())
    response = missing()
    assert response.status == 404
    assert "did you mean 'web'?" in response.json()["hint"]


def test_a_function_is_not_served_while_only_an_absent_reconciler_knows_its_settings(
    router, start_replica, start_gateway
):
    send_catalogue(router)
    start_replica("def handle(): return 1", FUNKER_KEY_FILE=str(router.client_file), name="add")
    gateway = start_gateway()
    response = until(lambda: (each := gateway("/function/add")).status != 404 and each)
    assert (response.status, b"settings are unknown" in response.body) == (503, True)
