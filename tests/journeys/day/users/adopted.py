"""A user whose stack is adopted, behind Traefik."""

from __future__ import annotations

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import docker.errors

from funker.protocol.key_permissions import TRAEFIK as TRAEFIK_PERMISSION
from tests.conda_forge import conda_program
from tests.faults import symptoms
from tests.faults.symptoms import Failure
from tests.journeys.day.user import CLIENT_TIMEOUT_S, User, unexpected
from tests.ports import free_port
from tests.swarm import adopted_stacks as stacks

STACK = "bakery"
WEB, CACHE = f"{STACK}_web", f"{STACK}_cache"
LABELS = {
    **stacks.route(WEB),
    **stacks.SLEEPS,
    "funker.scale.idle": "5s",
    "funker.scale.max": "2",
    "funker.slots": "2",
    "funker.needs": "cache",
    "funker.shared-volumes": "true",
}
CUSTOMERS, ORDERS_PER_CUSTOMER = 3, 8
#: Seconds until the idle stack has to sleep. A lost node may delay that by 100 s.
SLEEP_TIMEOUT_S = 150.0
#: Traefik's own responses when its connection to the gateway or a task fails.
PROXY_ERRORS = {(502, b"Bad Gateway"), (504, b"Gateway Timeout")}


class StackOwner(User):
    """Has a stack that sleeps between bursts of orders, and deploys it with and without changes."""

    interval_s = 30.0
    backends = ("swarm",)
    callers = CUSTOMERS + 1

    def set_up(self) -> None:
        deployment = self.soak.deployment
        self._steps = 0
        self._version = 0
        self._notes = self.source(WEB, "").relative_to(deployment.harness.directory)
        self.uses(CACHE)
        swarm = self._swarm = stacks.Swarm(deployment.environ)
        deployment.cleanups.callback(swarm.close)
        deployment.cleanups.callback(swarm.remove, "edge")
        deployment.cleanups.callback(swarm.remove, STACK)

        deployment.funker("keys", "rm", "traefik")  # of an earlier run on the same swarm
        options = stacks.provider_options(swarm.create_key("traefik", TRAEFIK_PERMISSION))
        program = conda_program("traefik", stacks.TRAEFIK, deployment.harness.directory)
        port = free_port()
        swarm.deploy("edge", {"traefik": stacks.traefik(program, port, *options)})
        self._web = stacks.Deployed(swarm, WEB, (swarm.addresses[0], port))
        self._cache = stacks.Deployed(swarm, CACHE, self._web.proxy)
        self._deploy()
        self._web.wait_until_proxied()

    def step(self) -> None:
        self._steps += 1
        with ThreadPoolExecutor(CUSTOMERS) as threads:
            for _ in range(CUSTOMERS):
                threads.submit(self._order_repeatedly)
            if self._steps % 3 != 0:
                self.pause(4)
                self._version += self._steps % 3 == 1
                with self.operation(runs=0):
                    self._deploy()
        with self.operation(runs=0):
            self._wait_for_sleep()
            if self._steps % 3 == 0:
                self._deploy()
                self._wait_for_sleep()

    def _deploy(self) -> None:
        harness = self.soak.deployment.harness
        environment = {
            "VERSION": str(self._version),
            "LEDGER": harness.ledger_path,
            "PYTHONPATH": f"{harness.ledger_path}/{self._notes}",
            "FUNKER_NODE": "{{.Node.Hostname}}",
        }
        volumes = [f"{harness.directory}:{harness.ledger_path}"]
        services = {
            "web": stacks.app(LABELS, environment=environment, volumes=volumes),
            "cache": stacks.app({"funker.enable": "true", "traefik.enable": "false"}),
        }
        began = time.time()
        try:
            self._swarm.deploy(STACK, services)
        except AssertionError as error:
            raise Failure(symptoms.UNAVAILABLE, f"docker stack deploy: {error}", began) from error

    def _order_repeatedly(self) -> None:
        for _ in range(ORDERS_PER_CUSTOMER):
            with self.operation() as operation:
                self._order(operation.key)
            self.pause(0.5)

    def _order(self, key: str) -> None:
        began = time.time()
        response = self._web.request(f"/order?{key}", method="POST", timeout=CLIENT_TIMEOUT_S)
        if response in PROXY_ERRORS or not response.status:
            is_timeout = response.body.startswith(b"TimeoutError")
            symptom = symptoms.TIMEOUT if is_timeout else symptoms.DISCONNECTED
            raise Failure(symptom, str(response), began)
        if response.status != 200:
            raise unexpected(response.status, response.body, began)
        assert response.body == key.encode(), response

    def _wait_for_sleep(self) -> None:
        deadline = time.monotonic() + SLEEP_TIMEOUT_S
        while not self.soak.interrupted.is_set():
            with contextlib.suppress(docker.errors.APIError):  # the swarm has no leader
                if self._web.replicas == self._cache.replicas == 0:
                    return
            assert time.monotonic() < deadline, f"still awake after {SLEEP_TIMEOUT_S:g} s"
            self.pause(1)
