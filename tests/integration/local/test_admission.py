"""Each admission policy holds at each entrance of the gateway.

Adopted services and leased calls are in tests/integration/gateway/test_admission.py.
"""

from __future__ import annotations

import http.client
import itertools
import json
import sys
from typing import NamedTuple

import pytest

from funker.deploy.keys import create_key
from funker.jobs.api.jobs_function import REQUESTS
from funker.spec.canary import as_canary
from funker.spec.policies.http_settings import POLICY_ROWS
from tests.integration.gateway.conftest import WEB_SERVER, Response
from tests.integration.local.conftest import TemporaryMachine
from tests.ports import free_port
from tests.unit.gateway.test_entrances import ENTRANCES as GATEWAY_ENTRANCES
from tests.waiting import WAIT_TIMEOUT_S, until

HANDLER = 'def handle(request):\n    """Responds."""\n    return "ran"\n'
ORIGIN = "https://site.example"
_numbers = itertools.count(1)


class Policy(NamedTuple):
    setting: dict
    status: int
    #: Whether it also refuses requests that don't run the function.
    refuses_all: bool


#: For each, the second request of a `Client` is refused.
POLICIES = {
    "allow_ips": Policy({"allow_ips": ["2001:db8::/32"]}, 403, refuses_all=True),
    "rate_limit": Policy({"rate_limit": "1/h"}, 429, refuses_all=False),
}


class Site:
    """A controller whose functions have one policy, except `open` and `limited`."""

    def __init__(self, machine, policy):
        self.machine, self.policy, self.port = machine, policy, free_port()
        machine.funker.ok("up", "--backend=local", f"--http={self.port}")
        common = {"isolation": "none", "replicas": 1, "public": True}
        self.settings = common | policy.setting
        server = self.settings | {"command": json.dumps([sys.executable, "server.py"])}
        self.deploy(
            shop=self.settings
            | {
                "allow_origins": [ORIGIN],
                "triggers": {"subscribe": ["shop.*"], "schedule": "0 0 29 2 *"},
            },
            open=common | {"triggers": {"subscribe": ["shop.shared"]}},
            limited=common | {"rate_limit": "1/h"},
            web=server | {"port": free_port(), "triggers": {"subscribe": ["shop.web"]}},
            private=server | {"port": free_port(), "public": False, "public_paths": ["/hook"]},
        )

    def deploy(self, *options, **functions):
        for name, settings in functions.items():
            self.machine.write(HANDLER, name, server_py=WEB_SERVER)
            functions[name] = settings | {"source": name}
        file = self.machine.sources / "funker.yaml"
        file.write_text(json.dumps({"name": "site", "functions": functions}))
        self.machine.funker.ok("deploy", "--reset", "-f", file, *options)


class Client:
    """Has an IPv6 network of its own, and moves to a forbidden one on `become_unwelcome`."""

    def __init__(self, site):
        self.site, self.number = site, next(_numbers)
        self.address = f"2001:db8:{self.number:x}::1"
        self.headers = {}

    def with_token(self, *more_grants):
        if not self.headers:
            name, grants = f"key-{self.number}", ["*", "funker.jobs", *more_grants]
            token = create_key(self.site.machine.backend, name, call=grants, serve=[]).token
            self.headers = {"authorization": f"Bearer {token}"}
            until(lambda: self("/function/funker.jobs", {"do": "ls"}).status == 200, "the key")
        return self

    def become_unwelcome(self):
        if "allow_ips" in self.site.policy.setting:
            self.address = "192.0.2.1"

    def __call__(self, path, body=None, method="", **headers):
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers |= self.headers | {"x-forwarded-for": self.address}
        content = None if body is None else json.dumps(body)
        connection = http.client.HTTPConnection("127.0.0.1", self.site.port, timeout=WAIT_TIMEOUT_S)
        try:
            headers["content-type"] = "application/json"
            connection.request(method or ("POST" if content else "GET"), path, content, headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())
        finally:
            connection.close()

    def jobs(self, do, **fields):
        return self.with_token()("/function/funker.jobs", {"do": do, **fields})

    def mcp(self, method, **params):
        message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        return self.with_token()("/mcp", message, accept="application/json, text/event-stream")

    def finished_job(self):
        """Return the id of a job that this key has submitted, from an address that is welcome."""
        if not hasattr(self, "job_id"):
            self.job_id = self.jobs("submit", function="shop").json()["id"]
            assert self.jobs("result", id=self.job_id, wait=30).json()["state"] == "done"
        return self.job_id

    def job(self):
        if not hasattr(self, "job_url"):
            self.job_url = self("/async-function/shop", {}).headers["location"]
        return self.job_url


def canary_call(client):
    backend = client.site.machine.backend
    if "shop--next" not in (deployed := backend.deployed()):
        backend.deploy(as_canary(deployed["shop"], 0.0))
    return client("/function/shop--next")


def preview_call(client):
    site = client.site
    if "draft-7" not in site.machine.backend.deployed():
        site.deploy("--environment=preview/7", draft=site.settings)
    return client("/", host="draft-7.localhost")


def listing(response, name):
    """Return the response, with status 403 if the list lacks the name."""
    assert response.status == 200, response.body
    assert b"open" in response.body
    return response if name.encode() in response.body else response._replace(status=403)


class Entrance(NamedTuple):
    #: The function of the gateway that the request passes.
    place: str
    send: object
    #: Whether the request runs the function.
    runs: bool = True


APP, PROXY, EVENTS, MCP = (
    "app._outcome",
    "proxy/dispatch._proxy_handler",
    "api/events._store",
    "api/mcp._begin",
)
WEBSOCKET = {"connection": "upgrade", "upgrade": "websocket"}
PREFLIGHT = {"origin": ORIGIN, "access_control_request_method": "POST"}
ENTRANCES = {
    "call": Entrance(APP, lambda send: send("/function/shop", {})),
    "call with a token": Entrance(APP, lambda send: send.with_token()("/function/shop")),
    "call at its own host": Entrance(APP, lambda send: send("/", host="shop.localhost")),
    "call from another's host": Entrance(
        APP, lambda send: send("/function/shop", host="open.localhost")
    ),
    "OpenFaaS call": Entrance(APP, lambda send: send("/function/shop.openfaas-fn")),
    "OpenFaaS job": Entrance(APP, lambda send: send("/async-function/shop.openfaas-fn", {})),
    "canary": Entrance(APP, canary_call),
    "preview": Entrance(APP, preview_call),
    "web app": Entrance(PROXY, lambda send: send("/", host="web.localhost")),
    "WebSocket": Entrance(PROXY, lambda send: send("/function/web/", **WEBSOCKET)),
    "public path": Entrance(PROXY, lambda send: send("/function/private/hook")),
    "private web app": Entrance(PROXY, lambda send: send.with_token()("/function/private/")),
    "job": Entrance(APP, lambda send: send("/async-function/shop", {})),
    "callback of a job": Entrance(
        APP, lambda send: send.with_token()("/async-function/open", {}, x_callback_url="shop")
    ),
    "funker.jobs": Entrance(APP, lambda send: send.jobs("submit", function="shop")),
    "funker.jobs, many": Entrance(
        APP, lambda send: send.jobs("submit_many", jobs=[{"function": "shop"}])
    ),
    "funker.jobs, event": Entrance(
        APP, lambda send: send.jobs("publish", events=[{"type": "shop.paid"}])
    ),
    "event": Entrance(EVENTS, lambda send: send.with_token()("/events/shop.paid", {})),
    "MCP call": Entrance(MCP, lambda send: send.mcp("tools/call", name="shop")),
    "MCP list": Entrance(MCP, lambda send: listing(send.mcp("tools/list"), '"shop"'), runs=False),
    "OpenAPI": Entrance(
        "api/openapi/endpoint.openapi",
        lambda send: listing(send("/openapi.json"), "/function/shop"),
        runs=False,
    ),
    "preflight": Entrance(
        APP, lambda send: send("/function/shop", method="OPTIONS", **PREFLIGHT), runs=False
    ),
    "sign-in and invitations": Entrance(
        APP, lambda send: send("/.funker/sign-in", host="private.localhost"), runs=False
    ),
    "status of a job": Entrance(APP, lambda send: send(send.job()), runs=False),
    "result of a job": Entrance(APP, lambda send: send(f"{send.job()}/result?wait=9"), runs=False),
    "cancellation": Entrance(APP, lambda send: send(send.job(), method="DELETE"), runs=False),
}


@pytest.fixture(scope="module", params=POLICIES)
def site(request):
    with TemporaryMachine() as machine:
        yield Site(machine, POLICIES[request.param])


def test_the_sweep_has_all_policies_and_entrances():
    assert POLICIES.keys() == {key for key, row in POLICY_ROWS.items() if row.policy.refusal}
    places = {entrance.place for entrance in ENTRANCES.values()}
    assert places | {"adopted/proxy_port._proxy_handler"} == GATEWAY_ENTRANCES


@pytest.mark.parametrize("name", ENTRANCES)
def test_a_policy_holds_at_an_entrance(site, name):
    entrance, client = ENTRANCES[name], Client(site)
    first = entrance.send(client)
    assert first.status in (200, 202, 204), first.body

    client.become_unwelcome()
    second = entrance.send(client)

    if entrance.runs or site.policy.refuses_all:
        assert second.status == site.policy.status, second.body
        assert ("retry-after" in second.headers) == (second.status == 429)
        if second.status == 429:
            assert f"in {second.headers['retry-after']} seconds".encode() in second.body
    else:
        assert second.status == first.status, second.body


def test_an_event_skips_a_subscriber_that_refuses_its_publisher_for_good(site):
    client = Client(site).with_token()
    assert client("/events/shop.shared", {}).json()[0]["jobs"].keys() == {"shop", "open"}
    client.become_unwelcome()

    response = client("/events/shop.shared", {})

    client.address = Client(site).address
    stored = sorted(job["function"] for job in client.jobs("ls").json())
    if site.policy.status == 403:
        (event,) = response.json()
        assert ([*event["jobs"]], event["refused"]) == (["open"], ["shop"])
        assert stored == ["open", "open", "shop"]
    else:  # the publisher sends it again
        assert (response.status, stored) == (site.policy.status, ["open", "shop"])


def test_publishing_through_funker_jobs_treats_subscribers_as_events_do(site):
    client = Client(site).with_token()
    assert client("/function/shop").status == 200
    client.become_unwelcome()
    response = client.jobs("publish", events=[{"type": "shop.shared"}])
    if site.policy.status == 403:
        (event,) = response.json()
        assert ([*event["jobs"]], event["refused"]) == (["open"], ["shop"])
    else:
        assert response.status == site.policy.status


def test_an_unwelcome_client_reruns_no_job(site):
    client = Client(site)
    job = client.finished_job()
    client.become_unwelcome()
    for fields in ({"ids": [job]}, {"function": "shop", "state": "done"}):
        assert client.jobs("retry", **fields).status == site.policy.status


def test_a_refused_address_neither_sees_nor_changes_the_jobs_of_a_function(site):
    client = Client(site)
    job = client.finished_job()
    until(lambda: b'"shop"' in client.jobs("calls").body, "the call's record")
    call = next(each for each in client.jobs("calls").json()["calls"] if each["function"] == "shop")
    client.become_unwelcome()
    is_refused = site.policy.refuses_all

    for do, fields in {"ls": {}, "calls": {}, "schedules": {}, "tree": {"id": call["id"]}}.items():
        response = client.jobs(do, **fields)
        assert (response.status, b'"shop"' in response.body) == (200, not is_refused), do
    named = [do for do, request in REQUESTS.items() if "function" in request.model_fields]
    for do in sorted({*named} - {"submit", "retry"}) if is_refused else ():
        fields = {"id": job} if REQUESTS[do].model_fields.get("id") and do != "calls" else {}
        fields |= {"image": ""} if "image" in REQUESTS[do].model_fields else {}
        response = client.jobs(do, function="shop", **fields)
        assert (response.status, response.json()["error"]) == (403, "address_not_allowed"), do


def test_a_refused_event_costs_no_budget_of_its_other_subscribers(site):
    client = Client(site).with_token()
    assert client("/function/web/").status == 200
    client.become_unwelcome()
    assert client("/events/shop.web", {}).status == site.policy.status
    client.address = Client(site).address
    assert client("/function/shop").status == 200


@pytest.mark.parametrize(
    "send",
    [
        lambda send: send("/async-function/limited", {}, x_callback_url="shop"),
        lambda send: send.jobs("submit", function="limited", callback="shop"),
        lambda send: send.jobs("submit_many", jobs=[{"function": "limited"}, {"function": "shop"}]),
    ],
    ids=["callback", "funker.jobs, callback", "funker.jobs, many"],
)
def test_a_request_that_one_function_refuses_costs_no_budget_of_another(site, send):
    client = Client(site).with_token()
    assert client("/function/shop").status == 200
    client.become_unwelcome()

    assert [send(client).status for _ in range(2)] == [site.policy.status] * 2

    assert [client("/function/limited").status for _ in range(2)] == [200, 429]


def test_calls_that_bypass_the_gateway_are_not_restricted(site):
    assert [site.machine.call("shop", {}) for _ in range(2)] == ["ran", "ran"]


def test_a_refused_address_learns_nothing_about_a_function_without_an_operator_s_key(site):
    client, operator = Client(site).with_token(), Client(site).with_token("funker.fleet")
    call_id = client("/function/shop").headers["x-call-id"]
    requests = [
        ("/function/funker.page", {"do": "call", "id": call_id}),
        ("/function/funker.page", {"do": "calls", "limit": 200}),
        ("/function/funker.page", {"do": "calls", "function": "shop"}),
        ("/function/funker.page", {"do": "function", "name": "shop"}),
        ("/function/funker.page", {"do": "tools"}),
        ("/function/funker.page", {"do": "functions"}),
        ("/function/funker.signatures", {"do": "ls"}),
        ("/metrics", None),
    ]

    def revealing(send):
        return [
            request
            for request in requests
            if (response := send(*request)).status == 200 and b'"shop' in response.body
        ]

    until(lambda: revealing(client) == requests, "the call's record")
    client.become_unwelcome()
    operator.become_unwelcome()
    assert revealing(client) == ([] if site.policy.refuses_all else requests)
    assert revealing(operator) == requests
    assert all(b'"open"' in client(*request).body for request in requests[4:])


def test_each_refusal_is_counted_once_and_shown(site):
    site.deploy(counted=site.settings | {"triggers": {"subscribe": ["counted"]}})
    client, watcher = Client(site).with_token(), Client(site).with_token()
    (code,) = (POLICY_ROWS[key].policy.refusal for key in site.policy.setting)
    series = f'funker_refused_requests_total{{function="counted",reason="{code}"}}'
    assert client("/function/counted").status == 200
    assert f"{series} 0.0".encode() in watcher("/metrics").body
    client.become_unwelcome()

    client.mcp("tools/list")
    responses = [
        client("/function/counted"),
        client("/async-function/counted", {}),
        client("/events/counted", {}),
        client.jobs("submit", function="counted"),
        client.mcp("tools/call", name="counted"),
    ]

    assert {response.status for response in responses} == {site.policy.status}
    until(lambda: f"{series} 5.0".encode() in watcher("/metrics").body, "the metric")
    assert "Refused 5 of 6 requests: counted " in site.machine.funker("ls").stdout
    assert f'"{code}": 5' in site.machine.funker("inspect", "counted").stdout
    page = watcher("/function/funker.page", {"do": "function", "name": "counted"}).json()
    assert page["refusals"] == {code: 5}
    assert page["http"].get("allow_ips") == site.policy.setting.get("allow_ips")


def test_the_gateway_s_endpoints_accept_the_token_in_funker_authorization(site):
    client = Client(site).with_token("funker.fleet")
    token = client.headers["authorization"]
    client.headers = {"authorization": "Bearer of-a-proxy", "funker-authorization": token}
    assert client.mcp("tools/call", name="open").status == 200
    assert client("/events/shop.shared", {}).status == 202
    for path in ("/metrics", "/system/functions"):
        assert b'"private"' in client(path).body
