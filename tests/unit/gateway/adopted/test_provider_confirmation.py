"""Which services count as routed to the gateway while Traefik's document keeps changing."""

import asyncio
import json
import time
from urllib.parse import urlsplit

from funker.gateway.adopted.directory import OUTDATED_ROUTES_TIMEOUT_S, Directory, Signer
from funker.gateway.adopted.provider_endpoint import ProviderEndpoint
from funker.gateway.adopted.traefik_api import TraefikApi
from funker.gateway.http.parser import Head
from funker.protocol.messages import Provided
from funker.protocol.upstreams import CLEARED, PROVIDER_TIMEOUT_S, ReportedTraefik, Upstream
from funker.router.core.adopted.providers import Providers
from funker.router.core.adopted.verdicts import Verdicts

TRAEFIK = Head("GET", headers=[(b"host", b"funker_gateway:8082")], client="10.0.1.2")
WITHOUT_API = ReportedTraefik(addresses=[TRAEFIK.client], is_trusted=True, api_port=0)


class Controller:
    """A gateway's endpoint for Traefik, whose reports go straight to the router's state."""

    def __init__(self):
        self.now = 0.0
        self.verdicts = Verdicts()
        self._providers = Providers()
        signer = Signer(b"secret")
        self._directory = Directory({}, signer)
        self._endpoint = ProviderEndpoint(self, signer, TraefikApi(signer), lambda: self._directory)

    def report(self, message):
        receiver = self._providers if isinstance(message, Provided) else self.verdicts
        receiver.on_report(message, self.now)

    def fetch(self, head):
        return asyncio.run(self._endpoint.document_response(head))

    def set_rules(self, **rules):
        """Replace all services. Returns the health check that comes with the new document."""
        upstreams = {name: upstream(rule) for name, rule in rules.items()}
        self._directory = self._directory.followed_by(upstreams, time.monotonic(), [WITHOUT_API])
        document = json.loads(self.fetch(TRAEFIK).body)
        balancer = document["http"]["services"]["funker-gateway"]["loadBalancer"]
        return TRAEFIK._replace(query=urlsplit(balancer["healthCheck"]["path"]).query.encode())

    def expire_outdated_routes(self):
        self._directory.expire_headers(time.monotonic() + OUTDATED_ROUTES_TIMEOUT_S)

    def provided_after(self, health_check):
        asyncio.run(self._endpoint.on_health_check(health_check))
        return sorted(self._providers.provided(self.now))


def upstream(rule):
    routers = {"web": {"rule": rule, "middlewares": []}}
    routes = {"routers": routers, "middlewares": {}, "services": {}}
    original = {"has_routes_in_labels": True}
    return Upstream(port=80, subnets=["10.0.1.0/24"], routes=routes, original=original)


def test_an_earlier_document_confirms_the_services_that_have_not_changed():
    controller = Controller()
    earlier = controller.set_rules(same="a", changed="b", removed="c")
    controller.set_rules(same="a", changed="B", added="d")
    assert controller.provided_after(earlier) == ["same"]


def test_a_changed_service_counts_only_until_traefik_should_have_loaded_the_change():
    controller = Controller()
    earlier = controller.set_rules(same="a", changed="b")
    assert controller.provided_after(earlier) == ["changed", "same"]
    later = controller.set_rules(same="a", changed="B")
    controller.now += PROVIDER_TIMEOUT_S - 1
    assert controller.provided_after(earlier) == ["changed", "same"]
    controller.now += 1
    assert controller.provided_after(earlier) == ["same"]
    assert controller.provided_after(later) == ["changed", "same"]


def test_a_service_stops_counting_once_the_gateway_refuses_traefik_s_copy():
    controller = Controller()
    earlier = controller.set_rules(same="a", changed="b")
    controller.provided_after(earlier)
    controller.set_rules(same="a", changed="B")
    controller.expire_outdated_routes()
    assert controller.provided_after(earlier) == ["same"]


def test_an_unknown_version_confirms_nothing():
    controller = Controller()
    controller.set_rules(web="a")
    assert controller.provided_after(TRAEFIK._replace(query=b"routes=unknown")) == []


def test_a_service_is_cleared_only_once_traefik_has_loaded_its_copy():
    controller = Controller()
    health_check = controller.set_rules(web="a")
    assert controller.verdicts.current(0) == {}
    controller.provided_after(health_check)
    assert controller.verdicts.current(0)["web"].kind == CLEARED


def test_only_the_address_of_a_named_traefik_needs_no_token():
    controller = Controller()
    controller.set_rules(web="a")
    statuses = [controller.fetch(TRAEFIK._replace(client=f"10.0.1.{n}")).status for n in (2, 3)]
    assert statuses == [200, 401]


def test_a_traefik_that_ignores_a_service_has_judged_it_without_clearing_it():
    controller = Controller()
    controller.set_rules(web="a")
    assert controller.verdicts.judged_by(0) == {}
    controller.fetch(TRAEFIK._replace(query=b"label=zone=lan"))
    assert controller.verdicts.judged_by(0) == {"web": [TRAEFIK.client]}
    assert controller.verdicts.current(0) == {}
