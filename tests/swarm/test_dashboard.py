"""The dashboard on a swarm: its host names, and what it shows about functions and calls."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.command_line import Funker
from tests.swarm.conftest import Names
from tests.swarm.kept_controller import DASHBOARD_HOST
from tests.waiting import until

SHOP_HOST = "shop.example.com"

PRICE = """
def handle(cart, items=1):
    print("pricing", cart)
    return items * %d
"""
CHECKOUT = """
import funker

def handle(price, cart):
    return funker.call(price, cart=cart, items=2)
"""
STACK = """
version: "3.8"
services:
  price:
    image: ${IMAGE}
    environment: {FUNKER_TIMEOUT: 10s}
    networks: [funker]
    secrets: [funker-client-key]
    stop_grace_period: 55s
    deploy:
      endpoint_mode: dnsrr
      labels: {funker.function: "true"}
      restart_policy: {condition: any, delay: 0s}
networks:
  funker: {external: true}
secrets:
  funker-client-key: {external: true}
"""


class Gateway(NamedTuple):
    url: str

    def get(self, host: str, path: str = "/") -> int:
        """Return the status of the dashboard at a host name."""
        return self._send(path, {"Host": host})[0]

    def call(self, function: str, token: str = "", **arguments) -> tuple[int, Any]:
        """Return the status and the JSON response of one of Funker's own functions."""
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        path = f"/function/funker.{function}"
        status, response = self._send(path, headers, json.dumps(arguments).encode())
        return status, json.loads(response)

    def _send(
        self, path: str, headers: dict[str, str], body: bytes | None = None
    ) -> tuple[int, bytes]:
        request = urllib.request.Request(f"{self.url}{path}", body, headers)
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                return response.status, response.read()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read()


class Shop(NamedTuple):
    """Two functions: `checkout` calls `price`, whose calls are recorded."""

    price: str
    checkout: str

    def order(self, cart: str) -> tuple[str, str, str]:
        """Return the words for a call of `checkout`."""
        return self.checkout, f"price={self.price}", f"cart={cart}"


@pytest.fixture(scope="module")
def gateway(control_plane: str) -> Gateway:
    return Gateway(control_plane)


@pytest.fixture(scope="module")
def deploy(
    funker: Funker, tmp_path_factory: pytest.TempPathFactory
) -> Callable[..., dict[str, Any]]:
    """Deploy a handler's code, and return what was done."""

    def deploy(name: str, code: str, *options: str) -> dict[str, Any]:
        source = tmp_path_factory.mktemp("source")
        (source / "handler.py").write_text(code)
        words = (
            "deploy",
            "--reset",
            "--isolation",
            "process",
            *options,
            "--json",
            str(source),
            name,
        )
        return funker.ok(*words).json

    return deploy


@pytest.fixture(scope="module")
def shop(gateway: Gateway, deploy: Callable[..., Any], module_names: Names) -> Shop:
    shop = Shop(module_names("price"), module_names("checkout"))
    deploy(shop.price, PRICE % 3, "--record")
    deploy(shop.checkout, CHECKOUT, "--http-host", SHOP_HOST)
    return shop


@pytest.fixture(scope="module")
def token(funker: Funker, gateway: Gateway) -> Iterator[str]:
    """What `funker open` gives the browser."""
    address = funker.ok("open", "--no-browser").stdout.strip()
    port = gateway.url.rpartition(":")[2]
    assert address.startswith(f"http://{DASHBOARD_HOST}:{port}/#/sign-in/")
    code = address.rpartition("/")[2]
    status, response = gateway.call("sign-in", do="sign_in", code=code)
    assert status == 200
    assert gateway.call("sign-in", do="sign_in", code=code)[0] == 403, "a code works once"
    yield response["token"]
    funker.ok("keys", "rm", gateway.call("page", response["token"], do="me")[1]["name"])


def test_the_dashboard_is_served_at_localhost_and_at_its_own_host_name(
    gateway: Gateway, shop: Shop
) -> None:
    hosts = ("localhost", "127.0.0.1", DASHBOARD_HOST, "other.example.com", SHOP_HOST)
    assert [gateway.get(host) for host in hosts] == [200, 200, 200, 404, 401]
    assert gateway.get(DASHBOARD_HOST, "/page/app.js") == 200


def test_the_dashboard_and_a_function_never_share_a_host_name(
    funker: Funker, gateway: Gateway, shop: Shop, examples: Path, name: str
) -> None:
    refused = funker("deploy", "--http-host", DASHBOARD_HOST, examples / "add", name)
    assert (refused.code, "the dashboard has it" in refused.stderr) == (2, True)
    refused = funker("up", "--dashboard-host", SHOP_HOST)
    assert (refused.code, f"{shop.checkout} has it" in refused.stderr) == (2, True)
    assert "nothing was changed" in funker.ok("up").stdout
    assert gateway.get(DASHBOARD_HOST) == 200


def test_the_call_tree_shows_the_nested_calls_of_a_call_or_job(funker: Funker, shop: Shop) -> None:
    called = funker.ok("call", "-v", *shop.order("c1")).stderr.partition("call ")[2].split()[0]
    job = funker.ok("submit", *shop.order("c2")).stdout.strip()
    assert funker.ok("jobs", "result", job).stdout == "6\n"
    for id in (called, job):
        top, below, *rest = funker.ok("calls", "--tree", id).stdout.splitlines()
        assert top.startswith(f"{shop.checkout} * ")
        assert below.startswith(f"└ {shop.price} ")
        assert rest == [], "only the calls of the other function are recorded"


def test_only_admin_keys_see_the_recorded_calls_of_others(
    funker: Funker, gateway: Gateway, shop: Shop, token: str, name: str
) -> None:
    funker.ok("call", *shop.order("c3"))
    (latest,) = funker.ok("calls", shop.price, "-n1", "--json").json
    tree = ("calls", "--tree", latest["id"])
    until(
        lambda: "pricing c3" in funker.ok(*tree).stdout, within=100
    )  # the output comes after the result
    assert all(text in funker.ok(*tree).stdout for text in ('"cart":"c3"', "response:\n  6\n"))
    other = funker.ok("keys", "create", name, "--call", "*,funker.jobs", "--json").json["token"]
    records = [gateway.call("page", item, do="call", id=latest["id"])[1] for item in (token, other)]
    funker.ok("keys", "rm", name)
    assert (records[0]["output"], records[0]["contents"]["answer"]) == ("pricing c3\n", "6")
    assert records[1]["error"] == "not_found", "it is another key's call"


def test_the_dashboard_lists_a_stack_s_function(
    funker: Funker,
    gateway: Gateway,
    shop: Shop,
    token: str,
    docker_command: Callable[..., None],
    name: str,
) -> None:
    (price,) = funker.ok("inspect", shop.price, "--json").json
    docker_command("stack", "deploy", "-c", "-", name, stdin=STACK, IMAGE=price["image"])
    assert funker.ok("call", f"{name}_price", "cart=c4", "items=5").stdout == "15\n"
    listed = gateway.call("page", token, do="functions", new=True)[1]["functions"]
    docker_command("stack", "rm", name)
    by_name = {row["name"]: row for row in listed}
    assert by_name.keys() >= {*shop, f"{name}_price"}
    assert (by_name[f"{name}_price"]["level"], by_name[f"{name}_price"]["calls"]) == ("ok", 1)


def test_ls_shows_a_function_s_failed_jobs(funker: Funker, shop: Shop) -> None:
    job = funker.ok("submit", shop.price, "items=1").stdout.strip()
    assert "missing 1 required" in funker("jobs", "result", job).stderr
    until(lambda: "1 failed job" in status(funker, shop.price), within=100)
    funker.ok("jobs", "rm", job)


def test_the_admin_api_rolls_back_only_after_remote_deploys_are_enabled(
    funker: Funker, gateway: Gateway, shop: Shop, token: str, deploy: Callable[..., Any]
) -> None:
    assert deploy(shop.price, PRICE % 3, "--record")["outcome"] == "unchanged"
    assert deploy(shop.price, PRICE % 4, "--record")["outcome"] == "updated"
    assert versions(gateway, token, shop.price) == [2, 1]
    rollback = {"do": "rollback", "name": shop.price}
    assert gateway.call("fleet", token, **rollback)[0] == 403
    funker.ok("up", "--remote-deploy", "--dashboard-host", "off")
    assert [gateway.get(host) for host in ("localhost", DASHBOARD_HOST)] == [200, 404]
    status, response = gateway.call("fleet", token, **rollback)
    assert (status, response["version"]) == (200, 1)
    assert versions(gateway, token, shop.price) == [3, 2, 1]
    assert funker.ok("call", *shop.order("c5")).stdout == "6\n"
    for password in ("revoked", "valid"):
        deploy(shop.price, PRICE % 3, "--record", "-e", f"DB_PASSWORD={password}")
    listed = gateway.call("page", token, do="function", name=shop.price)[1]["versions"]
    (warning,) = listed[1]["warnings"]
    assert warning == "the current value of DB_PASSWORD stays"
    assert gateway.call("fleet", token, **rollback)[1]["warnings"] == [warning]


def versions(gateway: Gateway, token: str, function: str) -> list[int]:
    """Return the numbers of a function's versions, as the dashboard shows them."""
    details = gateway.call("page", token, do="function", name=function)[1]
    return [version["number"] for version in details["versions"]]


def status(funker: Funker, function: str) -> str:
    """Return the column STATUS of `funker ls`."""
    listed = {row["name"]: row for row in funker.ok("ls", "--json").json}
    return "; ".join(row["says"] for row in listed[function]["troubles"])
