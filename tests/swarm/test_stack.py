"""The example stack: `docker stack deploy` starts functions, and a web app that calls them."""

from __future__ import annotations

import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from docker import DockerClient

from tests.image_names import local_image
from tests.swarm.conftest import task_of

#: Seconds from the start of a web app's service to its first response, at most.
START_TIMEOUT_S = 60.0

#: A second stack with a function `price`, on the first stack's network. The stack file has few
#: settings. Tests make calls from `front`.
RIVAL = """
version: "3.8"
services:
  price:
    image: ${PRICE_IMAGE}
    networks: [shop]
    deploy:
      endpoint_mode: dnsrr
      labels: {funker.function: "true"}
      restart_policy: {condition: any, delay: 0s}
  front:
    image: ${PRICE_IMAGE}
    entrypoint: [sleep, infinity]
    init: true
    networks: [shop]
    deploy: {endpoint_mode: dnsrr}
networks:
  shop: {external: true, name: "${NETWORK}"}
"""

#: A stack whose replicas serve many calls, with the settings of docs/guides/stacks.md.
PROCESS_ISOLATION_STACK = """
version: "3.8"
services:
  price:
    image: ${PRICE_IMAGE}
    environment: {FUNKER_ISOLATION: process, FUNKER_FUNCTION: "{{.Service.Name}}"}
    healthcheck:
      test: until grep -q @funker-ready /proc/net/unix; do sleep 0.2; done
      interval: 15s
      timeout: 10m
      start_period: 10m
    deploy:
      replicas: 2
      endpoint_mode: dnsrr
      labels: {funker.function: "true"}
      restart_policy: {condition: any, delay: 0s}
      update_config:
        order: start-first
        failure_action: rollback
        monitor: 30s
        delay: 10s
  front:
    image: ${FRONT_IMAGE}
    entrypoint: [sleep, infinity]
    init: true
    deploy: {endpoint_mode: dnsrr}
"""

#: The result of the rival's function, for all arguments.
RIVAL_PRICE = 7

CALL = """
import json, sys, funker

name, arguments = map(json.loads, sys.argv[1:])
try:
    print(json.dumps(funker.function(name, deadline=30)(**arguments)))
except funker.CallError as error:
    print(json.dumps({"code": error.code, "message": error.message}))
"""

#: Ends when each function has an idle replica.
UNTIL_IDLE = """
import json, sys, time
from funker.client.transport.direct import Direct

direct = Direct()
for name in json.loads(sys.argv[1]):
    while direct.probe(name, timeout_s=1).state != "idle":
        time.sleep(0.05)
print("true")
"""

Names = Callable[..., str]


@dataclass(frozen=True)
class Shop:
    """The deployed stack."""

    name: str
    address: str
    images: dict[str, str]

    @property
    def network(self) -> str:
        return f"{self.name}_default"

    def get(self, path: str, **query: object) -> tuple[int, str]:
        """Return status and text of a page of the web app."""
        url = f"http://{self.address}{path}?{urlencode(query)}"
        try:
            with urllib.request.urlopen(url, timeout=60) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()


@pytest.fixture(scope="module")
def shop(
    funker,
    examples: Path,
    engine: DockerClient,
    docker_command: Callable[..., None],
    module_names: Names,
) -> Shop:
    name, stack = module_names("shop"), examples / "stack"
    images = {
        service: local_image(module_names(service)) for service in ("price", "receipt", "web")
    }
    for service in ("price", "receipt"):
        funker.ok("build", stack / service, "--name", module_names(service), "-t", images[service])
    docker_command("build", "-t", images["web"], stack / "web")
    variables = {f"{service.upper()}_IMAGE": image for service, image in images.items()}
    # Port 0 means any free port of the node.
    docker_command(
        "stack", "deploy", "-c", stack / "compose.yaml", name, **variables, SHOP_PORT="0"
    )
    return Shop(name, web_address(engine, f"{name}_web"), images)


@pytest.fixture(scope="module")
def caller(shop: Shop, start_caller: Callable[..., Any]):
    return start_caller(shop.network)


@pytest.fixture(scope="module")
def build(
    funker, module_names: Names, tmp_path_factory: pytest.TempPathFactory
) -> Callable[[str], str]:
    """Build an image from a handler's code, and return the image's name."""

    def build(code: str) -> str:
        source, image = tmp_path_factory.mktemp("price"), local_image(module_names("price"))
        (source / "handler.py").write_text(code)
        funker.ok("build", source, "--name", module_names("price"), "-t", image)
        return image

    return build


@pytest.fixture(scope="module")
def rival_image(build: Callable[[str], str]) -> str:
    return build(f"def handle(**_): return {RIVAL_PRICE}\n")


@pytest.fixture
def rival(
    shop: Shop, caller, rival_image: str, docker_command: Callable[..., None], names: Names
) -> Iterator[str]:
    """The name of a second stack, while its function runs on the shop's network."""
    name = names("rival")
    variables = {"PRICE_IMAGE": rival_image, "NETWORK": shop.network}
    docker_command("stack", "deploy", "-c", "-", name, stdin=RIVAL, **variables)
    caller.run(UNTIL_IDLE, [f"{name}_price", f"{shop.name}_price"])
    yield name
    docker_command("stack", "rm", name)


def web_address(engine: DockerClient, service: str) -> str:
    """Wait for the first response of the web app, and return its HOST:PORT."""
    node = engine.info()["Swarm"]["NodeAddr"]
    deadline = time.monotonic() + START_TIMEOUT_S
    pause = threading.Event()
    while time.monotonic() < deadline:
        for container in engine.containers.list(filters={"name": f"{service}."}):
            (binding, *_) = container.ports.get("8000/tcp") or [None]
            if binding is not None and responds(address := f"{node}:{binding['HostPort']}"):
                return address
        pause.wait(0.1)
    raise TimeoutError(f"{service} doesn't respond")


def responds(address: str) -> bool:
    try:
        urllib.request.urlopen(f"http://{address}/", timeout=5).close()
    except urllib.error.HTTPError as error:
        error.close()
        return True
    except OSError:
        return False
    return True


def test_a_web_app_calls_two_functions_by_their_short_names(shop: Shop) -> None:
    assert shop.get("/receipt", item="tea", count=3) == (200, "3 x tea            9.60\n")
    assert shop.get("/receipt", item="cake", count=12) == (200, "12 x cake          49.50\n")


def test_a_function_s_error_reaches_the_web_app_s_client(shop: Shop) -> None:
    assert shop.get("/receipt", item="rum") == (
        400,
        "ValueError: there is no rum; there is cake, coffee, tea\n",
    )


def test_the_command_line_lists_calls_and_inspects_a_stacks_functions(shop: Shop, funker) -> None:
    listed = {item["name"]: item for item in funker.ok("ls", "-o", "json").json}
    assert {f"{shop.name}_price", f"{shop.name}_receipt"} <= listed.keys()
    assert f"{shop.name}_web" not in listed
    assert listed[f"{shop.name}_price"]["stack"] == shop.name
    assert listed[f"{shop.name}_price"]["warnings"] == []

    assert funker.ok("call", f"{shop.name}_price", "item=tea").stdout == "320\n"
    assert funker.ok("call", "price", "item=tea", "count=2").stdout == "640\n"

    (details,) = funker.ok("inspect", "price").json
    assert details["name"] == f"{shop.name}_price"
    assert details["networks"] == [shop.network]
    # The image is in no registry, so it has no digest. The file lacks no other settings, except
    # those for a router, which other tests may have left in this swarm.
    advice = [item for item in details["advice"] if "join the router" not in item["problem"]]
    assert [item["lines"] for item in advice] == [f"image: {shop.images['price']}@sha256:..."]


def test_the_command_line_doesn_t_change_a_stack_s_function(shop: Shop, funker) -> None:
    refused = funker("rm", "-y", f"{shop.name}_price")

    assert refused.code == 2
    assert f"docker stack rm {shop.name}" in refused.stderr


def test_callers_use_the_full_name_or_the_short_one(shop: Shop, caller) -> None:
    for name in ("price", f"{shop.name}_price"):
        assert caller.run(CALL, name, {"item": "cake", "count": 2}) == 900


def test_stacks_with_the_same_function_names_call_their_own_functions(
    shop: Shop, rival: str, engine: DockerClient
) -> None:
    front = task_of(engine, f"{rival}_front")
    web = task_of(engine, f"{shop.name}_web")
    # The swarm replaces a replica after each call. For a moment, the rival's name has no address.
    for _ in range(4):
        assert front.run(CALL, "price", {"item": "tea"}) == RIVAL_PRICE
        assert web.run(CALL, "price", {"item": "tea"}) == 320
    assert front.run(CALL, "receipt", {"item": "tea", "count": 1, "cents": 7}).startswith("1 x tea")
    assert shop.get("/receipt", item="tea") == (200, "1 x tea            3.20\n")


def test_a_short_name_of_two_stacks_is_ambiguous_for_other_callers(
    shop: Shop, rival: str, caller, funker
) -> None:
    prices = {f"{shop.name}_price": 320, f"{rival}_price": RIVAL_PRICE}

    refused = funker("call", "price", "item=tea")
    assert refused.code == 2
    assert f'ambiguous_function: "price" matches {", ".join(sorted(prices))}' in refused.stderr
    response = caller.run(CALL, "price", {"item": "tea"})
    assert response["code"] == "ambiguous_function"
    assert all(name in response["message"] for name in prices)

    for name, price in prices.items():
        assert funker.ok("call", name, "item=tea").stdout == f"{price}\n"
        assert caller.run(CALL, name, {"item": "tea"}) == price


def test_inspect_lists_the_missing_settings_of_a_bare_stack_file(rival: str, funker) -> None:
    (details,) = funker.ok("inspect", f"{rival}_price").json

    lines = "\n".join(advice["lines"] for advice in details["advice"])
    assert "stop_grace_period: 105s" in lines
    assert "order: start-first" in lines
    assert 'FUNKER_FUNCTION: "{{.Service.Name}}"' in lines


def test_swarm_rolls_back_a_broken_version_without_a_failed_call(
    rival_image: str,
    build: Callable[[str], str],
    engine: DockerClient,
    docker_command: Callable[..., None],
    names: Names,
) -> None:
    name, broken = names("standing"), build("import nothing_such\n")

    def deploy(image: str) -> None:
        images = {"PRICE_IMAGE": image, "FRONT_IMAGE": rival_image}
        docker_command("stack", "deploy", "-c", "-", name, stdin=PROCESS_ISOLATION_STACK, **images)

    deploy(rival_image)
    front = task_of(engine, f"{name}_front")
    front.run(UNTIL_IDLE, [f"{name}_price"])
    deploy(broken)
    service, deadline = engine.services.get(f"{name}_price"), time.monotonic() + START_TIMEOUT_S
    while service.attrs.get("UpdateStatus", {}).get("State") != "rollback_completed":
        assert front.run(CALL, "price", {}) == RIVAL_PRICE
        assert time.monotonic() < deadline, service.attrs["UpdateStatus"]
        time.sleep(1)  # each call costs a container
        service.reload()
    assert service.attrs["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == rival_image
    docker_command("stack", "rm", name)
