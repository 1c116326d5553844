"""Which services count as routed to the gateway while Traefik's document keeps changing."""

import json
import time
from types import SimpleNamespace
from urllib.parse import urlsplit

from funker.gateway.adopted.directory import OUTDATED_ROUTES_TIMEOUT_S, Signer
from funker.gateway.adopted.provider import Selection
from funker.gateway.adopted.proxy_port import ProxyPort
from funker.gateway.http.parser import Head
from funker.protocol.upstreams import PROVIDER_TIMEOUT_S, Upstream
from funker.router.core.adopted.providers import Providers

TRAEFIK = Head("GET", headers=[(b"host", b"funker_gateway:8082")], client="10.0.1.2")


class Controller:
    """A gateway's proxy port, whose reports go straight to the router's state."""

    def __init__(self):
        self.now = 0.0
        self._providers = Providers()
        self._port = ProxyPort(SimpleNamespace(router=self), None, Signer(b"secret"))

    def report(self, message):
        self._providers.on_report(message, self.now)

    def set_rules(self, **rules):
        """Replace all services. Returns the health check that comes with the new document."""
        self._port._update({name: upstream(rule) for name, rule in rules.items()})
        document = json.loads(self._port._document(Selection.read(TRAEFIK)).body)
        balancer = document["http"]["services"]["funker-gateway"]["loadBalancer"]
        return TRAEFIK._replace(query=urlsplit(balancer["healthCheck"]["path"]).query.encode())

    def expire_outdated_routes(self):
        self._port.directory.expire_headers(time.monotonic() + OUTDATED_ROUTES_TIMEOUT_S)

    def provided_after(self, health_check):
        self._port._health_response(health_check)
        return sorted(self._providers.provided(self.now))


def upstream(rule):
    routers = {"web": {"rule": rule, "middlewares": []}}
    routes = {"routers": routers, "middlewares": {}, "services": {}}
    return Upstream(port=80, subnets=["10.0.1.0/24"], routes=routes)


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
