"""Stacks, proxies and clients for the tests of adopted services.

A stack is a dictionary of services, as in a stack file. A service's host name is its full name with
a hyphen, below example.com: `blog_web` has `blog-web.example.com`.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import hashlib
import inspect
import itertools
import json
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPResponse
from pathlib import Path
from typing import Any, NamedTuple

import docker
import requests
from docker.models.containers import Container

from tests.command_line import Funker
from tests.image_names import local_image
from tests.waiting import WAIT_TIMEOUT_S, until

PROGRAMS = Path(__file__).parent / "programs/adopted"
TRAEFIK = "traefik=3.7.1"
#: Debian's servers. Only the second node has this image.
SERVERS_IMAGE = local_image("servers")
#: The network of the proxies, and the config with `app.py`.
PROXY_NETWORK, APP_CONFIG = "proxy", "app.py"
#: The user `ada` with the password `secret`, as `htpasswd` prints it.
USERS = "ada:{SHA}" + base64.b64encode(hashlib.sha1(b"secret").digest()).decode()
LOGIN = {"authorization": "Basic " + base64.b64encode(b"ada:secret").decode()}
IDLE_S = 2
SLEEPS = {"funker.enable": "true", "funker.scale.min": "0", "funker.scale.idle": f"{IDLE_S}s"}

Address = tuple[str, int]
Service = dict[str, Any]

# Stack files


def host_of(name: str) -> str:
    return f"{name.replace('_', '-')}.example.com"


def route(name: str, port: int = 8000) -> dict[str, str]:
    """Return the labels that a service behind Traefik has without Funker."""
    return {
        f"traefik.http.routers.{name}.rule": f"Host(`{host_of(name)}`)",
        f"traefik.http.services.{name}.loadbalancer.server.port": str(port),
    }


def on_node(number: int) -> dict[str, Any]:
    return {"placement": {"constraints": [f"node.hostname==node{number}"]}}


def published(target: int, port: int) -> list[dict[str, Any]]:
    """Return `ports:` in host mode, because the routing mesh needs IPVS."""
    return [{"target": target, "published": port, "mode": "host"}]


def app(
    labels: Mapping[str, str],
    *,
    deploy: Mapping[str, Any] | None = None,
    environment: Mapping[str, str] | None = None,
    **fields,
) -> Service:
    """Return a service that runs `app.py`."""
    return {
        "image": os.environ["FUNKER_BASE"],
        "command": ["python3", f"/{APP_CONFIG}"],
        "configs": [APP_CONFIG],
        "environment": {"TASK": "{{.Task.ID}}", **(environment or {})},
        "networks": [PROXY_NETWORK],
        "deploy": {"labels": dict(labels), **(deploy or {})},
        **fields,
    }


def server(
    *command: str,
    labels: Mapping[str, str] | None = None,
    endpoint_mode: str = "dnsrr",
    **fields,
) -> Service:
    """Return a service that runs one of Debian's servers."""
    deploy = {"labels": dict(labels or {}), "endpoint_mode": endpoint_mode, **on_node(2)}
    return {"image": SERVERS_IMAGE, "entrypoint": command, "deploy": deploy, **fields}


def traefik(program: str, port: int, *options: str, network: str = PROXY_NETWORK) -> Service:
    return {
        "image": os.environ["FUNKER_BASE"],
        "entrypoint": [
            "/traefik",
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
            "--entrypoints.web.address=:80",
            f"--providers.swarm.network={network}",
            *options,
        ],
        "volumes": [f"{program}:/traefik:ro", "/var/run/docker.sock:/var/run/docker.sock"],
        "networks": [network],
        "ports": published(80, port),
        "deploy": {"labels": {"traefik.enable": "false"}, "endpoint_mode": "dnsrr", **on_node(1)},
    }


def provider_options(token: str) -> list[str]:
    return [
        "--providers.http.endpoint=http://funker_gateway:8082/traefik",
        f"--providers.http.headers.Authorization=Bearer {token}",
    ]


def stack_file(services: Mapping[str, Service]) -> str:
    """Return a stack file with the services' volumes. Networks other than `default` must exist."""
    networks = {name for service in services.values() for name in service.get("networks", ())}
    sources = {
        mount.split(":")[0] for service in services.values() for mount in service.get("volumes", ())
    }
    return json.dumps(
        {
            "version": "3.8",
            "services": services,
            "networks": {name: {"external": True} for name in networks - {"default"}},
            "volumes": {name: {} for name in sources if not name.startswith("/")},
            "configs": {APP_CONFIG: {"external": True}},
        }
    )


# Clients


class Response(NamedTuple):
    #: 0 if the connection has failed.
    status: int
    body: bytes

    @property
    def app(self) -> dict[str, str]:
        """The task, the version and the peer address that `app.py` reports."""
        assert self.status == 200, self
        return json.loads(self.body)


def request(
    address: Address,
    host: str,
    path: str = "/",
    *,
    method: str = "GET",
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    timeout: float = WAIT_TIMEOUT_S,
) -> Response:
    with contextlib.closing(HTTPConnection(*address, timeout=timeout)) as connection:
        try:
            connection.request(method, path, body, {"host": host, **(headers or {})})
            response = connection.getresponse()
            return Response(response.status, response.read())
        except (OSError, HTTPException) as error:
            return Response(0, repr(error).encode())


class HeldRequest(NamedTuple):
    """A response that its task has begun, and ends after `Swarm.finish`."""

    task: str
    response: HTTPResponse


@dataclass
class Load:
    """Clients that each send one POST after another. No proxy may repeat a POST."""

    send: Callable[..., Response]
    responses: list[Response] = field(default_factory=list)
    is_over: threading.Event = field(default_factory=threading.Event)

    @property
    def failures(self) -> list[Response]:
        return [response for response in self.responses if response.status != 200]

    def run_client(self, duration_s: float) -> None:
        while not self.is_over.wait(0.05):
            self.responses.append(self.send(f"/sleep?{duration_s}", method="POST", body=b"data"))

    def wait_for(
        self,
        condition: Callable[[dict[str, str]], bool],
        what: str,
        *,
        within: float = WAIT_TIMEOUT_S,
    ) -> dict[str, str]:
        """Return what the app reports in the first response from now on that meets a condition."""
        start = len(self.responses)

        def match() -> dict[str, str] | None:
            reports = (
                response.app for response in self.responses[start:] if response.status == 200
            )
            return next(filter(condition, reports), None)

        return until(match, what, within=within)


def assert_stays_true(condition: Callable[[], object], what: str, *, seconds: float) -> None:
    """Fail if the condition becomes false within this time. No event shows that nothing happens."""
    ends_at = time.monotonic() + seconds
    while True:
        assert condition(), f"no longer true: {what}"
        if time.monotonic() > ends_at:
            return
        time.sleep(0.25)


# The swarm


class Swarm:
    """A swarm with Funker, and the tools of a user who deploys stacks on it."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._environ = {**environ, "FUNKER_BACKEND": "swarm"}
        self.funker = Funker(self._environ)
        self.nodes = [
            docker.DockerClient(host, timeout=300, max_pool_size=64)
            for host in environ["FUNKER_LAB_NODES"].split()
        ]
        for node in self.nodes:
            # Otherwise each request iterates over `os.environ`, which pytest changes meanwhile.
            node.api.trust_env = False
        self.api = self.nodes[0].api
        self.addresses = [node.info()["Swarm"]["NodeAddr"] for node in self.nodes]
        #: The address of the Traefik with the HTTP provider.
        self.traefik = self.addresses[0], 80

    def close(self) -> None:
        for node in self.nodes:
            node.close()

    def docker(self, *arguments: str, stdin: str = "") -> None:
        """Run `docker`. Repeats it if Funker has scaled the service between its read and write."""
        while True:
            done = subprocess.run(
                ["docker", *arguments],
                input=stdin,
                env=self._environ,
                capture_output=True,
                text=True,
                check=False,
            )
            if "update out of sequence" not in done.stderr:
                assert done.returncode == 0, done.stderr
                return

    def prepare(self, *networks: str) -> None:
        """Create the proxies' networks and the app's config, unless they exist."""
        for name in {*networks} - {network["Name"] for network in self.api.networks()}:
            self.api.create_network(name, driver="overlay")
        if not self.api.configs(filters={"name": APP_CONFIG}):
            self.api.create_config(APP_CONFIG, (PROGRAMS / APP_CONFIG).read_bytes())

    def create_key(self, name: str, permission: str) -> str:
        """Return the token of a new key."""
        created = self.funker.ok("keys", "create", name, "--call", permission)
        return next(word for word in created.stderr.split() if word.startswith("funker_"))

    def deploy(self, stack: str, services: Mapping[str, Service]) -> None:
        # For an image with a name, the engine would ask Docker Hub before it starts each task.
        services = {
            name: service | {"image": self._image_id(service["image"])}
            for name, service in services.items()
        }
        options = ("--resolve-image=never", "--compose-file=-")
        self.docker("stack", "deploy", *options, stack, stdin=stack_file(services))

    def _image_id(self, image: str) -> str:
        try:
            return self.nodes[-1].api.inspect_image(image)["Id"]
        except requests.ConnectionError:  # the soak test loses every node but the first
            return self.api.inspect_image(image)["Id"]

    def remove(self, stack: str) -> None:
        for name in self.services_of(stack):
            self.api.remove_service(name)

    def services_of(self, stack: str) -> list[str]:
        services = self.api.services(filters={"label": f"com.docker.stack.namespace={stack}"})
        return sorted(service["Spec"]["Name"] for service in services)

    @contextlib.contextmanager
    def stack(self, stack: str, **services: Service) -> Iterator[list[Deployed]]:
        """Deploy a stack for the block. An error gets the reconciler's log about the stack."""
        try:
            self.deploy(stack, services)
            yield [Deployed(self, f"{stack}_{name}", self.traefik) for name in services]
        except Exception as error:
            logs = (container.logs().decode() for container in self.containers("funker_reconciler"))
            lines = (line for log in logs for line in log.splitlines() if f"{stack}_" in line)
            error.add_note("\n".join(lines))
            raise
        finally:
            self.remove(stack)

    def containers(self, service: str) -> list[Container]:
        """Return the running containers of a service, on all nodes."""
        filters = {"label": f"com.docker.swarm.service.name={service}"}
        return [
            container
            for node in self.nodes
            for container in node.containers.list(filters=filters, ignore_removed=True)
        ]

    def container(self, task: str) -> Container:
        filters = {"label": f"com.docker.swarm.task.id={task}"}
        (container,) = (
            candidate for node in self.nodes for candidate in node.containers.list(filters=filters)
        )
        return container

    def finish(self, task: str) -> None:
        """Make a task end the requests that it holds."""
        self.container(task).exec_run(["touch", "/tmp/finish"])

    def is_gateway(self, address: str) -> bool:
        return any(
            own.partition("/")[0] == address
            for task in self.api.tasks(filters={"service": "funker_gateway"})
            for attachment in task.get("NetworksAttachments", ())
            for own in attachment["Addresses"]
        )

    @contextlib.contextmanager
    def without(self, service: str) -> Iterator[None]:
        """Kill a service's containers, and keep the swarm from replacing them during the block."""
        containers = self.containers(service)
        self.docker("service", "scale", "--detach", f"{service}=0")
        for container in containers:
            with contextlib.suppress(docker.errors.APIError):  # it has already stopped
                container.kill()
        try:
            until(lambda: not self.containers(service), f"the end of {service}")
            yield
        finally:
            self.docker("service", "scale", "--detach", f"{service}=1")
            until(lambda: self.containers(service), f"the return of {service}")


@dataclass
class Deployed:
    """A service of a stack, as its operator and its clients see it."""

    swarm: Swarm
    name: str
    proxy: Address
    #: For each request.
    headers: Mapping[str, str] = field(default_factory=dict)

    @property
    def spec(self) -> dict[str, Any]:
        return self.swarm.api.inspect_service(self.name)["Spec"]

    @property
    def replicas(self) -> int:
        return self.spec["Mode"]["Replicated"]["Replicas"]

    @property
    def revision(self) -> int:
        """Changes with each write to the service, so it also shows a short wake-up."""
        return self.swarm.api.inspect_service(self.name)["Version"]["Index"]

    @property
    def tasks(self) -> dict[str, dict[str, Any]]:
        """The tasks that run, by ID. Includes those that are stopping."""
        tasks = self.swarm.api.tasks(filters={"service": self.name})
        return {task["ID"]: task for task in tasks if task["Status"]["State"] == "running"}

    def update(self, *options: str) -> None:
        self.swarm.docker("service", "update", "--detach", *options, self.name)

    def request(self, path: str = "/", **options) -> Response:
        headers = {**self.headers, **options.pop("headers", {})}
        return request(self.proxy, host_of(self.name), path, headers=headers, **options)

    @contextlib.contextmanager
    def hold(self) -> Iterator[HeldRequest]:
        with contextlib.closing(HTTPConnection(*self.proxy, timeout=WAIT_TIMEOUT_S)) as connection:
            connection.request("GET", "/hold", headers={"host": host_of(self.name)})
            with connection.getresponse() as response:
                assert response.status == 200
                yield HeldRequest(json.loads(response.readline())["task"], response)

    @contextlib.contextmanager
    def load(self, *durations_s: float, may_fail: bool = False) -> Iterator[Load]:
        """Run a client for each request duration during the block. No request may fail."""
        load = Load(self.request)
        with ThreadPoolExecutor(len(durations_s)) as threads:
            clients = [threads.submit(load.run_client, seconds) for seconds in durations_s]
            try:
                yield load
            finally:
                load.is_over.set()
        for client in clients:
            client.result()
        assert load.responses
        assert may_fail or not load.failures, f"of {len(load.responses)}: {load.failures}"

    def wait_for_tasks(self, count: int, *, within: float = WAIT_TIMEOUT_S) -> None:
        what = f"{count} tasks of {self.name}"
        until(lambda: self.replicas == count == len(self.tasks), what, within=within)

    def wait_until_asleep(self) -> None:
        self.wait_for_tasks(0)

    def wait_until_served(self) -> dict[str, str]:
        """Return the app's first report, whether or not it comes through the gateway."""

        def report() -> dict[str, str] | None:
            response = self.request()
            return response.app if response.status == 200 else None

        return until(report, f"a response from {self.name}")

    def wait_until_proxied(self) -> None:
        def is_proxied() -> bool:
            return self.swarm.is_gateway(self.wait_until_served()["peer"])

        until(is_proxied, f"a response from {self.name} through the gateway")

    def wait_for_ls_message(self, text: str) -> None:
        """Wait until `funker ls` shows this text about the service."""

        def is_listed() -> bool:
            time.sleep(3)  # each command takes a core for a moment
            listed = self.swarm.funker.ok("ls", "--json").json
            return any(text in str(row) for row in listed if row["name"] == self.name)

        until(is_listed, f'"{text}" about {self.name}')

    @contextlib.contextmanager
    def staying_asleep(self) -> Iterator[None]:
        """Fail if the service wakes during the block, or right after it."""
        self.wait_until_asleep()
        revision = self.revision
        yield
        assert_stays_true(lambda: self.revision == revision, f"{self.name} is asleep", seconds=2)


# Concurrent tests


def concurrent(scenario: Callable[..., None]) -> Callable[..., None]:
    """Make a test run beside the other concurrent tests of its module, because they mostly wait.

    The scenario gets the fixture `swarm` and its own parameters. The module's fixture `outcomes`
    starts all scenarios with `start_scenarios`, and each test then waits for its own.
    """

    @functools.wraps(scenario)
    def test(request, outcomes: Mapping[str, Future[None]], **_) -> None:
        outcomes[request.node.nodeid].result()

    names = ("request", "outcomes", *inspect.signature(scenario).parameters)
    kind = inspect.Parameter.KEYWORD_ONLY
    test.__signature__ = inspect.Signature([inspect.Parameter(name, kind) for name in names])
    test.scenario = scenario
    return test


def start_scenarios(
    items: Sequence[Any], threads: ThreadPoolExecutor, swarm: Swarm
) -> dict[str, Future[None]]:
    """Start the scenarios of the concurrent tests among pytest's items. Returns them by node ID."""
    outcomes = {}
    for item in items:
        if scenario := getattr(item.function, "scenario", None):
            parameters = item.callspec.params if hasattr(item, "callspec") else {}
            outcomes[item.nodeid] = threads.submit(scenario, swarm, **parameters)
    return outcomes


_numbers = itertools.count(1)


def unique(stem: str) -> str:
    """Return a name for a stack. No name is the beginning of another."""
    return f"{stem}{next(_numbers):02}"
