"""Which service a request on the proxy port is for, what it sees, and which routes Traefik gets."""

import json

import pytest

from funker.gateway.adopted import provider
from funker.gateway.adopted.directory import OUTDATED_ROUTES_TIMEOUT_S, Directory, Signer
from funker.gateway.http.parser import Head
from funker.gateway.request.adopted_request import AdoptedRequest
from funker.gateway.request.function_cache import FunctionCache
from funker.gateway.request.routes import Target
from funker.protocol.status import FunctionStatus
from funker.protocol.upstreams import ReportedTraefik, Upstream

SIGNER = Signer(b"secret")
PROXY = "10.0.1.2"
ROUTES = {
    "routers": {"web": {"rule": "Path(`/`)", "middlewares": []}},
    "middlewares": {},
    "services": {},
}
ROUTED = Upstream(80, ["10.0.1.0/24"], routes=ROUTES, original={"has_routes_in_labels": True})
UPSTREAMS = {
    "wiki": ROUTED._replace(selectors={"Traefik.Enable": "True"}),
    "notes": ROUTED._replace(selectors={"zone": "internal"}),
    "blog": Upstream(80, ["10.0.1.0/24"], hosts=["blog.example.com"]),
    "elsewhere": ROUTED._replace(subnets=["10.0.2.0/24"]),
}
DIRECTORY = Directory(UPSTREAMS, SIGNER)


def signed(name, signer=SIGNER):
    return signer.header_value(name, UPSTREAMS[name])


def service_of(directory, request_head):
    route = directory.route(request_head)
    return route.service if route else ""


def head(client=PROXY, query="", **headers):
    pairs = [(name.replace("_", "-").encode(), value.encode()) for name, value in headers.items()]
    return Head("GET", b"/", query.encode(), pairs, client)


@pytest.mark.parametrize(
    ("request_head", "service"),
    [
        (head(funker_service=signed("wiki"), host="blog.example.com"), "wiki"),
        (head(host="Blog.example.com:443"), "blog"),
        (head(f"::ffff:{PROXY}", host="blog.example.com"), "blog"),
        (head(funker_service="wiki", host="blog.example.com"), "blog"),
        (head(funker_service=signed("wiki", Signer(b"other"))), ""),
        (head(funker_service=signed("notes").replace("notes", "wiki")), ""),
        (head(funker_service=signed("elsewhere")), ""),
        (head(host="wiki"), ""),
        (head("10.213.0.7", host="blog.example.com"), ""),
        (head("", host="blog.example.com"), ""),
    ],
)
def test_a_signed_header_or_a_claimed_host_selects_a_service_on_the_network(request_head, service):
    assert service_of(DIRECTORY, request_head) == service


def test_a_copy_of_routes_that_have_changed_works_only_while_traefik_catches_up():
    with_login = {**ROUTES, "middlewares": {"login": {"basicAuth": {"users": ["ada:x"]}}}}
    upstreams = {**UPSTREAMS, "wiki": UPSTREAMS["wiki"]._replace(routes=with_login)}
    directory = DIRECTORY.followed_by(upstreams, 0).followed_by(upstreams, 10)
    outdated = head(funker_service=signed("wiki"))
    assert service_of(directory, outdated) == "wiki"
    directory.expire_headers(OUTDATED_ROUTES_TIMEOUT_S)
    assert service_of(directory, outdated) == ""
    assert service_of(directory, head(funker_service=signed("notes"))) == "notes"


def with_middlewares(*references, **router):
    middlewares = {
        "zip": {"compress": {}},
        "ada": {"basicAuth": {"users": ["ada:x"]}},
        "bob": {"basicAuth": {"users": ["bob:y"]}},
        "all": {"chain": {"middlewares": ["zip", "ada"]}},
    }
    routers = {"web": {"rule": "Path(`/`)", "middlewares": [*references], **router}}
    return UPSTREAMS["wiki"]._replace(routes={"routers": routers, "middlewares": middlewares})


@pytest.mark.parametrize(
    ("before", "after", "is_accepted"),
    [
        (with_middlewares(), with_middlewares("zip"), True),
        (with_middlewares("ada"), with_middlewares(), True),
        (with_middlewares("ada"), with_middlewares("all"), True),
        (with_middlewares(), with_middlewares("ada"), False),
        (with_middlewares(), with_middlewares("all"), False),
        (with_middlewares(), with_middlewares("sso@file"), False),
        (with_middlewares(), with_middlewares(tls={"options": "mtls@file"}), False),
        (with_middlewares("ada"), with_middlewares("bob"), False),
        (with_middlewares("ada"), with_middlewares("ada", rule="PathPrefix(`/`)"), False),
    ],
)
def test_an_outdated_copy_that_lacks_a_protection_is_refused_at_once(before, after, is_accepted):
    directory = Directory({"wiki": before}, SIGNER).followed_by({"wiki": after}, 0)
    assert directory.accepts(SIGNER.header_value("wiki", before)) == is_accepted


def test_the_service_sees_the_proxy_s_headers_unchanged():
    passed = {
        "host": "wiki.example.com",
        "authorization": "Bearer funker_token",
        "cookie": "__Host-funker=x",
        "x_forwarded_for": "192.0.2.1",
        "x_forwarded_user": "ada",
        "x_timeout": "1s",
        "traceparent": "00-1",
    }
    target = Target("wiki", "/", own_host=True, is_adopted=True)
    sent = head(funker_service=signed("wiki"), connection="close", **passed)
    request = AdoptedRequest(sent, target, 0, FunctionCache().function_for(target))
    assert request.function_headers() == head(**passed).headers
    assert request.client_timeout() is None


@pytest.mark.parametrize(("host", "path"), [("wiki.localhost", "/"), ("a", "/function/wiki")])
def test_the_public_port_does_not_serve_an_adopted_service(host, path):
    cache = FunctionCache()
    cache.update({"wiki": FunctionStatus(http={"port": 80}, adopted={"kind": "web"})})
    function = cache.function_for(cache.target(head(host=host).headers, path))
    assert (function.is_listed, function.is_proxied) == (False, False)


def document(query="", directory=DIRECTORY):
    selection = provider.Selection.read(head(query=query, host="funker_gateway:8082"))
    return provider.document_for(selection, directory, SIGNER)


@pytest.mark.parametrize(
    ("query", "services"),
    [
        ("", ["notes", "wiki"]),
        ("label=traefik.enable=true", ["wiki"]),
        ("label=zone=internal", ["notes"]),
        ("label=zone=internal&label=traefik.enable=true", []),
    ],
)
def test_traefik_gets_the_routes_of_its_network_that_have_its_labels(query, services):
    assert [*document(query).services] == services


@pytest.mark.parametrize("query", ["labels=zone=public", "label=zone", "constraints=x"])
def test_a_mistyped_filter_is_refused(query):
    assert provider.unknown_parameter(head(query=query)) == query


def test_a_health_check_names_the_document_that_it_came_with():
    served = document("label=zone=internal")
    balancer = json.loads(served.body)["http"]["services"]["funker-gateway"]["loadBalancer"]
    query = balancer["healthCheck"]["path"].partition("?")[2]
    assert provider.loaded_version(head(query=query)) == document(query).version
    changed = Directory({**UPSTREAMS, "notes": UPSTREAMS["notes"]._replace(port=81)}, SIGNER)
    assert document(query, changed).version != served.version


def test_only_the_header_of_the_gateway_s_routes_selects_a_service():
    assert service_of(DIRECTORY, head(cookie=signed("wiki"))) == ""
    assert [DIRECTORY.accepts(value) for value in (signed("wiki"), "wiki")] == [True, False]


def test_an_outdated_header_is_accepted_for_twenty_seconds():
    directory = DIRECTORY.followed_by({}, 100)
    for now, is_accepted in [(119.9, True), (120, False)]:
        directory.expire_headers(now)
        assert directory.accepts(signed("wiki")) == is_accepted


@pytest.mark.parametrize(
    ("client", "service"),
    [("fd00::2", "blog"), ("::ffff:10.0.1.2", "blog"), ("10.0.2.2", "news"), ("10.0.3.2", "")],
)
def test_a_host_selects_a_service_only_if_no_other_on_the_proxy_s_network_has_it(client, service):
    upstreams = {
        "blog": Upstream(80, ["fd00::/64", "10.0.1.1/24", "10.0.3.0/24"], hosts=["a.example"]),
        "news": Upstream(80, ["10.0.2.0/23"], hosts=["a.example"]),
    }
    assert service_of(Directory(upstreams, SIGNER), head(client, host="a.example")) == service


def test_a_traefik_gets_the_routes_of_all_of_its_networks_and_of_its_required_labels():
    traefik = ReportedTraefik(addresses=["10.9.0.5"], subnets=["10.9.0.0/24", "10.0.1.0/24"])

    def services(traefik, proxy):
        selection = provider.Selection(proxy, "funker_gateway:8082", ())
        directory = Directory(UPSTREAMS, SIGNER, [traefik])
        return [*provider.document_for(selection, directory, SIGNER).services]

    assert services(traefik, "::ffff:10.9.0.5") == ["notes", "wiki"]
    assert services(traefik, "10.9.0.6") == []
    assert services(traefik._replace(required_labels=["zone=internal"]), "10.9.0.5") == ["notes"]


@pytest.mark.parametrize(
    ("fields", "has_router"),
    [({}, True), ({"api_port": 0}, False), ({"is_api_port_published": True}, False)],
)
def test_the_document_opens_traefik_s_api_only_on_a_port_that_is_not_published(fields, has_router):
    directory = Directory(UPSTREAMS, SIGNER, [ReportedTraefik(addresses=[PROXY], **fields)])
    router = json.loads(document(directory=directory).body)["http"]["routers"].get("funker-api")
    assert bool(router) == has_router
    if router:
        assert router["entryPoints"] == ["traefik"]
        assert f"Host(`{SIGNER.api_host(PROXY)}`) && ClientIP(`10.0.1.0/24`)" in router["rule"]
        assert SIGNER.api_host(PROXY) != SIGNER.api_host("10.0.1.3")
