"""The document for Traefik's HTTP provider."""

from __future__ import annotations

import json

from funker.adoption.traefik.provider import SERVICE_HEADER, ProvidedService, build_document
from funker.adoption.traefik.routing import TraefikLabels


def provided(name, router="web", middleware="zip"):
    labels = {
        f"traefik.http.routers.{router}.rule": f"Host(`{name}`)",
        f"traefik.http.routers.{router}.middlewares": f"{middleware},login@file",
        f"traefik.http.middlewares.{middleware}.compress": "true",
        "traefik.http.routers.old.rule": "Host(`old`)",
        "traefik.http.routers.old.service": "noop@internal",
        "traefik.http.services.web.loadbalancer.server.port": "80",
    }
    return ProvidedService(name, 80, TraefikLabels({name: labels}).routing(name).routes, "signed")


def document(*services):
    return build_document(services, gateway_url="http://gateway:8082", check_path="/up")


def test_a_router_ends_with_the_header_and_fails_over_to_the_tasks():
    http = document(provided("wiki"))["http"]
    router = http["routers"]["wiki.web"]
    *middlewares, header = router["middlewares"]
    assert middlewares == ["wiki.zip", "login@file"]
    assert http["middlewares"][header] == {
        "headers": {"customRequestHeaders": {SERVICE_HEADER: "signed"}}
    }
    failover = http["services"][router["service"]]["failover"]
    assert {
        role: http["services"][name]["loadBalancer"]["servers"] for role, name in failover.items()
    } == {
        "service": [{"url": "http://gateway:8082"}],
        "fallback": [{"url": "http://tasks.wiki:80"}],
    }


def test_a_router_that_leads_elsewhere_gets_no_header():
    router = document(provided("wiki"))["http"]["routers"]["wiki.old"]
    assert (router["service"], router["middlewares"]) == ("noop@internal", [])


def test_names_of_different_services_do_not_collide():
    http = document(provided("a-b", "c", "c"), provided("a", "b-c", "b-c"))["http"]
    assert [len(http[section]) for section in ("routers", "middlewares", "services")] == [4, 4, 5]


def test_the_document_is_the_same_in_any_order_and_after_a_json_round_trip():
    services = [provided("a"), provided("b")]
    restored = [ProvidedService(*json.loads(json.dumps(service))) for service in services]
    assert json.dumps(document(*services)) == json.dumps(document(*reversed(restored)))


def test_the_empty_document_has_no_sections():
    assert document() == {}


def test_chains_and_error_pages_refer_to_their_copies():
    routes = {
        "routers": {},
        "middlewares": {
            "all": {"chain": {"middlewares": ["oops", "login@file"]}},
            "oops": {"errors": {"status": ["500"], "service": "pages"}},
            "bare": {"errors": {"status": ["500"]}},
        },
        "services": {"pages": {"name": "shop_pages", "port": 81, "passHostHeader": False}},
    }
    http = document(ProvidedService("wiki", 80, routes, "signed"))["http"]
    assert http["middlewares"]["wiki.all"] == {
        "chain": {"middlewares": ["wiki.oops", "login@file"]}
    }
    assert http["middlewares"]["wiki.oops"] == {
        "errors": {"status": ["500"], "service": "wiki.pages"}
    }
    assert http["middlewares"]["wiki.bare"] == routes["middlewares"]["bare"]
    assert [
        http["services"][name]["loadBalancer"] for name in ("wiki.pages", "wiki.funker.tasks")
    ] == [
        {"servers": [{"url": "http://tasks.shop_pages:81"}], "passHostHeader": False},
        {"servers": [{"url": "http://tasks.wiki:80"}], "passHostHeader": True},
    ]


def test_traefik_checks_the_gateway_every_two_seconds():
    balancer = document(provided("wiki"))["http"]["services"]["funker-gateway"]["loadBalancer"]
    assert balancer["healthCheck"] == {"path": "/up", "interval": "2s", "timeout": "1900ms"}


def test_a_service_that_needs_the_gateway_has_no_failover_and_keeps_its_tie():
    wiki = provided("wiki")._replace(needs_gateway=True, tied_to="web@swarm")
    router = document(wiki)["http"]["routers"]["wiki.web"]
    assert (router["service"], router["middlewares"][-1]) == ("funker-gateway", "wiki.funker.tie")
