"""Routing requests to functions by host name and path."""

from __future__ import annotations

from typing import Any

import pytest

from funker.gateway.app import ROUTES
from funker.gateway.request.routes import GATEWAY_PATHS, HostNames, Target, target_of
from funker.protocol.status import FunctionStatus


@pytest.mark.parametrize(
    ("path", "target"),
    [
        ("/function/add", ("add", "")),
        ("/function/add/", ("add", "/")),
        ("/function/shop_add.openfaas-fn/a//b", ("shop_add", "/a//b")),
        ("/function/add.other", ("add.other", "")),
    ],
)
def test_a_path_names_a_function(path: str, target: tuple[str, str]) -> None:
    assert target_of(path) == Target(*target)


def hosts(**http_settings: dict[str, Any]) -> HostNames:
    names = {"shop_price": ["price"]}
    return HostNames(
        {
            name: FunctionStatus(http=http, names=names.get(name))
            for name, http in http_settings.items()
        }
    )


def test_the_longest_path_of_a_host_wins() -> None:
    routes = hosts(
        all={"host": "a.example.com"},
        cart={"host": "A.example.com.", "path": "/cart/"},
        none={"public": True},
    )

    def find(host: str, path: str) -> tuple[str, str] | None:
        target = routes.target([(b"host", host.encode())], path)
        return target and (target.function, target.path)

    assert find("a.example.com", "/cart/1") == ("cart", "/1")
    assert find("A.example.com.:8080", "/cart") == ("cart", "")
    assert find("a.example.com", "/carts") == ("all", "/carts")
    assert find("b.example.com", "/") is None
    assert routes.target([], "/") is None


@pytest.mark.parametrize(
    ("url", "target"),
    [
        ("add.localhost:8080/", ("add", "/")),
        ("ADD.localhost./metrics", ("add", "/metrics")),
        ("shop_price.localhost/a", ("shop_price", "/a")),
        ("price.localhost/", ("price", "/")),  # the router finds functions by their short names
        ("upper.localhost/", ("Upper", "/")),
        ("add.localhost/function/add/x", ("add", "/x")),
        # The router suggests a similar name.
        ("ad.localhost/", ("ad", "/")),
        # The same paths as at other host names.
        ("add.localhost/function/other", None),
        ("add.localhost/async-function/add", None),
        ("gateway.localhost/healthz", None),
        ("gateway.localhost/function/add", None),
        ("localhost/", None),
        (".localhost/", None),
        ("add.localhost.example.com/", None),
        ("funker.fleet.localhost/", None),
        # Deploys with this host name come first.
        ("mine.localhost/v1/x", ("add", "/x")),
        ("mine.localhost/", None),
    ],
)
def test_each_function_has_a_host_name_below_localhost(
    url: str, target: tuple[str, str] | None
) -> None:
    host_names = hosts(
        add={"host": "mine.localhost", "path": "/v1"}, mine={}, shop_price={}, Upper={}
    )
    host, slash, path = url.partition("/")
    actual = host_names.target([(b"host", host.encode())], slash + path)
    assert (actual and actual[:4]) == (target and (*target, True, host != "ad.localhost"))


@pytest.mark.parametrize(
    ("url", "is_cross_function"),
    [
        ("add.localhost/function/other", True),
        ("add.localhost/async-function/add", True),
        ("add.localhost/function/add", False),
        ("add.localhost/other", False),
        ("127.0.0.1/function/other", False),
        ("gateway.localhost/function/other", False),
        ("mine.localhost/function/other", False),
    ],
)
def test_a_function_s_host_name_leads_to_other_functions_too(
    url: str, is_cross_function: bool
) -> None:
    host_names = hosts(add={}, mine={}, other={"host": "mine.localhost"})
    host, slash, path = url.partition("/")
    assert (
        host_names.is_cross_function_request([(b"host", host.encode())], slash + path)
        == is_cross_function
    )


def test_the_dashboard_s_host_name_belongs_to_no_function() -> None:
    host_by_function = {"shop": "funker.example.com", "web": "localhost"}
    functions = {
        name: FunctionStatus(http={"host": host}) for name, host in host_by_function.items()
    }
    host_names = HostNames(functions, "funker.example.com")
    assert host_names.target([(b"host", b"funker.example.com")], "/") is None
    hosts = ("funker.example.com", "127.0.0.1", "localhost", "shop.localhost", "other.example.com")
    assert [host_names.is_dashboard(host) for host in hosts] == [True, True, False, False, False]


def test_the_gateway_s_own_paths_are_known() -> None:
    routes = {path.split("/")[1] for route in ROUTES if isinstance(path := route.path, str)}
    assert routes - {""} | {"mcp"} == GATEWAY_PATHS  # `Gateway` itself handles /mcp
