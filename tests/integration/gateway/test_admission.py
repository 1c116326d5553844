"""Admission just after a change, for adopted services, and by a gateway that lacks a policy."""

from __future__ import annotations

import asyncio
import http.client
import itertools
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import zmq

from funker.client.call_encoding import request
from funker.client.transport.threaded import Routed
from funker.gateway.request.admitter import BUDGETS_BYTES, Admitter, Budgets, Verdicts
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.errors import Denial
from funker.gateway.request.forwarded import ClientAddresses
from funker.protocol.defaults import MIN_REFRESH_INTERVAL_S
from funker.protocol.http_tokens import credential
from funker.protocol.key_files import client_keys
from funker.protocol.key_permissions import Key
from funker.protocol.messages import Error
from funker.protocol.upstreams import Upstream, UpstreamReport, UpstreamTask
from funker.service.caddy_secret import caddy_secret, make_caddy_key
from funker.spec.policies.http_settings import HttpSettings
from funker.telemetry.admission import DENIED, NOT_ADMITTED, AdmissionRequest, AdmissionRequired
from tests.integration.gateway.conftest import WEB_SERVER, send_catalogue
from tests.integration.local.test_admission import POLICIES
from tests.ports import free_port
from tests.waiting import SHORT_TIMEOUT_S, until

HANDLER = "def handle(): return 1"
INSIDE, OUTSIDE = "2001:db8::1", "192.0.2.1"
OFFICE = {"allow_ips": ["2001:db8::/32"]}


@pytest.fixture
def report(router, gateway_key):
    """Report public functions with these settings to the router."""

    def send(*keys, extra=None, **functions):
        reports = {
            name: {"http": HttpSettings(public=True, **settings).to_json(), **(extra or {})}
            for name, settings in functions.items()
        }
        send_catalogue(router, [gateway_key[1], *keys], **reports)

    return send


@pytest.fixture
def start(start_gateway, gateway_key):
    return lambda **variables: start_gateway(FUNKER_KEY_FILE=gateway_key[0], **variables)


@pytest.mark.parametrize(
    ("name", "port"), [pytest.param("add", None, marks=pytest.mark.smoke), ("web", 1)]
)
def test_narrower_and_wider_settings_apply_although_the_gateway_has_cached_others(
    start_function, start_web_app, report, start, name, port
):
    start_web_app() if port else start_function(HANDLER)
    report(**{name: {"port": port}})
    gateway = start()
    for settings, statuses in [({}, [200, 200]), (OFFICE, [403, 200])] * 2:
        report(**{name: settings | {"port": port}})
        time.sleep(MIN_REFRESH_INTERVAL_S)  # the cache itself lags by up to a second
        clients = (OUTSIDE, INSIDE)
        responses = [gateway(f"/function/{name}/", x_forwarded_for=each) for each in clients]
        assert [response.status for response in responses] == statuses


def test_a_refused_request_wakes_nothing_and_its_body_is_not_read(router, report, start):
    report(add=OFFICE)
    gateway = start()
    for path in ("/function/add", "/async-function/add"):
        with socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) as client:
            client.sendall(f"POST {path} HTTP/1.1\r\nhost: a\r\n".encode())
            client.sendall(b"content-length: 9999999999\r\n\r\nstart")
            response = client.makefile("rb").read()
        assert response.startswith(b"HTTP/1.1 403")
        assert b"add doesn't accept requests from 127.0.0.1" in response
    with closing(routed(router, router.client_file)) as client:
        status = client.query("status")["functions"]["add"]
    assert (status["last_call_s"], status["queued"], status["calls"]) == (None, 0, 0)


def routed(router, key_file):
    return Routed(router.endpoint, keys=client_keys({"FUNKER_KEY_FILE": str(key_file)}))


@pytest.mark.parametrize("has_tag", [False, True])
def test_the_router_refuses_the_calls_of_a_gateway_that_does_not_know_a_policy(
    router, start_function, report, gateway_key, has_tag
):
    start_function(HANDLER)
    report(add=OFFICE)
    with closing(routed(router, gateway_key[0])) as old_gateway:
        tag = old_gateway.query("status")["functions"]["add"]["access_tag"] if has_tag else ""
        outcome = old_gateway.run(request("add", b"{}").replace(access_tag=tag))
    assert (outcome.code, outcome.message) == ("router_unavailable", NOT_ADMITTED.message)


@pytest.mark.parametrize("policy", POLICIES.values(), ids=POLICIES)
def test_a_policy_holds_for_an_adopted_service(report, start, policy):
    server_port, proxy_port = free_port(), free_port()
    upstream = Upstream(port=server_port, subnets=["127.0.0.0/8"], hosts=["wiki"])
    task = UpstreamTask("task", "wiki.1.task", "node", "127.0.0.1", is_running=True)
    adopted = {"adopted": {"kind": "web"}, "upstream": UpstreamReport(upstream, [task]).to_json()}

    def status(address):
        connection = http.client.HTTPConnection("127.0.0.1", proxy_port, SHORT_TIMEOUT_S)
        with closing(connection):
            connection.request("GET", "/", headers={"host": "wiki", "x-forwarded-for": address})
            return connection.getresponse().status

    command = [sys.executable, "-c", WEB_SERVER]
    with subprocess.Popen(command, env={"PORT": str(server_port)}) as server:
        try:
            report(wiki={}, extra=adopted)
            start(FUNKER_PROXY_HTTP=f"127.0.0.1:{proxy_port}")
            until(lambda: status(OUTSIDE) == 200, "the service")
            report(wiki=policy.setting, extra=adopted)
            time.sleep(MIN_REFRESH_INTERVAL_S)
            second = OUTSIDE if "allow_ips" in policy.setting else INSIDE
            assert (status(INSIDE), status(second)) == (200, policy.status)
        finally:
            server.kill()


@pytest.mark.parametrize("policy", POLICIES.values(), ids=POLICIES)
def test_a_policy_holds_for_leased_calls(router, start_function, report, start, policy):
    start_function(HANDLER, FUNKER_ISOLATION="none")
    report(add=policy.setting)
    gateway = start(**{"leases.MIN_SCORE": 1, "leases.MAX_QUICK_MS": 60_000})
    addresses = (f"2001:db8:{number:x}::1" for number in itertools.count(1))

    def status(address):
        return gateway("/function/add", x_forwarded_for=address).status

    with closing(routed(router, router.client_file)) as client:

        def has_leased_calls():
            assert [status(next(addresses)) for _ in range(10)] == [200] * 10
            return client.query("status")["functions"]["add"]["leased"]

        until(has_leased_calls, "a lease for calls")
    second = OUTSIDE if "allow_ips" in policy.setting else INSIDE
    assert (status(INSIDE), status(second)) == (200, policy.status)


def test_the_processes_of_a_gateway_share_the_budgets(start_function, report, start):
    start_function(HANDLER, FUNKER_ISOLATION="none")
    report(add={"rate_limit": "20/d"})
    gateway = start(FUNKER_GATEWAY_PROCESSES="3")
    with ThreadPoolExecutor(8) as threads:
        statuses = [*threads.map(lambda _: gateway("/function/add").status, range(100))]
    assert statuses.count(200) in (20, 21)  # two processes may spend at the same moment
    assert {*statuses} == {200, 429}


@pytest.mark.parametrize(("name", "port"), [("add", None), ("web", 1)])
def test_invalid_tokens_share_the_budget_of_their_address_and_not_that_of_a_key(
    start_function, start_web_app, report, start, name, port
):
    start_web_app() if port else start_function(HANDLER, FUNKER_ISOLATION="none")
    key = Key("ann", zmq.curve_keypair()[0].decode(), call=["*"], token=credential("funker_ann"))
    report(key, **{name: {"port": port, "rate_limit": "2/d", "allow_origins": "*"}})
    gateway = start()
    tokens = ["funker_1", "funker_2", "funker_3", "", "funker_ann", "funker_ann", "funker_ann"]
    responses = [gateway(f"/function/{name}/", authorization=f"Bearer {each}") for each in tokens]
    assert [response.status for response in responses] == [200, 200, 429, 429, 200, 200, 429]
    reconnect = {"authorization": "Bearer funker_4", "last_event_id": "funker/1"}
    assert gateway(f"/function/{name}/", **reconnect).status == 204  # from the gateway, for free
    assert 43_000 < int(responses[-1].headers["retry-after"]) <= 43_200
    assert responses[-1].headers["access-control-allow-origin"] == "*"


def test_a_request_counts_once_if_the_proxy_hands_it_over(start_function, report, start):
    start_function(HANDLER, FUNKER_ISOLATION="none")
    report(add={"rate_limit": "2/d"})
    gateway = start()
    upgrade = {"Connection": "upgrade", "upgrade": "websocket"}
    assert [gateway("/function/add", **upgrade).status for _ in range(3)] == [200, 200, 429]


def token_key(name):
    return Key(
        name, zmq.curve_keypair()[0].decode(), call=["*"], token=credential(f"funker_{name}")
    )


@pytest.mark.parametrize("proxy", ["127.0.0.1", OUTSIDE], ids=["trusted", "untrusted"])
def test_only_the_login_proxy_names_users_and_each_has_a_budget(
    start_web_app, report, start, tmp_path, proxy
):
    start_web_app()
    sso, guest = token_key("sso"), token_key("guest")
    settings = {"port": 1, "login_proxy": "sso", "public_paths": "/hook"}
    report(sso, guest, web=settings)
    (key_file := tmp_path / "caddy-key").write_text(make_caddy_key())
    gateway = start(FUNKER_CADDY_KEY_FILE=str(key_file))
    through_caddy = {"funker_proxy": caddy_secret(str(key_file)).decode(), "x_forwarded_for": proxy}

    def send(key, user="boss", path="/", **headers):
        headers |= through_caddy
        headers |= {"funker_authorization": f"Bearer funker_{key}"} if key else {}
        return gateway(
            f"/function/web{path}", x_forwarded_user=user, x_forwarded_groups="admins", **headers
        )

    def identity(response):
        headers = (line.lower().split(": ", 1) for line in response.json()["headers"])
        return sorted(value for name, value in headers if name.endswith(("-user", "-groups")))

    assert identity(send("sso")) == ["admins", "boss"]
    assert identity(send("sso", Connection="x-forwarded-user")) == ["admins", "boss"]
    assert identity(send("sso", path="/hook")) == ["sso"]
    assert identity(send("guest")) == ["guest"]
    assert identity(send("unknown")) == identity(send("")) == []

    report(sso, guest, web=settings | {"rate_limit": "1/h"})
    until(lambda: send("sso").status == 429, "the limit")
    assert [send("sso", user).status for user in ("ada", "a:b", "ada")] == [200, 200, 429]
    assert send("sso").json()["message"] == "web accepts 1/h from each user"
    assert [send("guest", user).status for user in ("ada", "bob")] == [200, 429]

    report(guest, web=settings)
    until(lambda: (reply := send("sso")).status == 200 and not identity(reply), "the key's removal")


def test_a_second_verdict_never_replaces_a_denial():
    verdicts = Verdicts()
    verdicts.denials["shop"] = Denial(413, "too_large", "refused when it would run", hint="")
    verdicts.tags["shop"] = "later"
    addresses, budgets = ClientAddresses((), b""), Budgets(bytearray(BUDGETS_BYTES))
    admitter = Admitter(None, FunctionCacheRefresher(None), addresses, budgets)
    client = admitter.client("192.0.2.1", [], "")
    asked_again = Error(**AdmissionRequired.of(AdmissionRequest({"shop": 0})).fields())
    with pytest.raises(Denial, match="when it would run"):
        asyncio.run(admitter.admit_jobs(asked_again, client, verdicts))
    assert verdicts.to_json() == {"shop": DENIED}
