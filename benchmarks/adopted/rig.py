"""A swarm of two nodes with the controller, Traefik, a client, and services with Traefik's labels.

The gateway, Traefik and the client run on the manager. A sleeping container keeps the proxy's
network up on the worker. Without it, only the first of two tasks there would pay for that setup.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import shlex
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import docker
from docker.models.containers import Container
from docker.types import IPAMConfig, IPAMPool

from benchmarks.rig import controller
from benchmarks.rig.events import until
from benchmarks.rig.swarm import APP, PROGRAMS
from benchmarks.rivals import installed, traefik
from funker.backends.proxy_setup import ENDPOINT
from funker.protocol.key_permissions import TRAEFIK
from tests.cluster import Cluster, new_lab
from tests.releases import ROOT, funker

NETWORK = "bench-proxy"
#: So large that no address is used twice. An ARP cache that knew it would shorten a wake-up.
SUBNET = "10.214.0.0/20"
PORT = 8000
#: Dies at once on SIGTERM, and starts quickly, so that its start hides none of a wake-up's delays.
ABRUPT_SERVER = ("python3", f"{APP}/slow_server.py", str(PORT))
GRACEFUL_SERVER = (
    "gunicorn",
    f"--chdir={APP}",
    f"--bind=:{PORT}",
    "--threads=64",
    "slow_server:app",
)
#: The labels of a service that Funker routes to but doesn't scale, and of one that it lets sleep.
ADOPTED = {"funker.enable": "true"}
SLEEPING = {**ADOPTED, "funker.scale.min": "0", "funker.scale.idle": "1s"}
#: Traefik's default interval for reading the swarm's services and tasks.
TRAEFIK_REFRESH_S = 15

#: The arguments of `funker` that print a token for Traefik.
_CREATE_KEY = ("keys", "create", "bench-traefik", "--replace", "--call", TRAEFIK, "--json")

_PROGRAMS = ("slow_posts.py", "slow_server.py", "wake_up.py")
_INSTALL = "RUN apt-get update && apt-get install -y --no-install-recommends curl gunicorn iproute2"
#: With retries, because a new Traefik responds with 404 until it has loaded its configuration.
_CURL = ("curl", "--silent", "--fail", "--retry", "30", "--retry-delay", "1", "--retry-all-errors")
_PINNED = {"funker.scale.pinned": "true"}
#: Time for Traefik's next health check of the gateway, or for the reconciler's next decision.
_CONFIRMATION_S = 3.0
_OWN_LABEL = "bench.adopted"
_COMPONENT_LABEL = "funker.control"


@dataclass(frozen=True)
class Service:
    """A service as a stack file would describe it. Its name is also its host name."""

    name: str
    #: In addition to Traefik's.
    labels: Mapping[str, str] = field(default_factory=dict)
    command: Sequence[str] = ABRUPT_SERVER
    replicas: int = 1
    #: "manager" or "worker". By default, the swarm chooses.
    node: str = ""
    update_order: str = "stop-first"
    health_interval_s: int = 0
    has_volume: bool = False
    has_router: bool = True

    @property
    def is_adopted(self) -> bool:
        return ADOPTED.items() <= self.labels.items()


@dataclass(frozen=True)
class ProxiedSwarm:
    #: The manager first.
    engines: Sequence[docker.DockerClient]
    image: str
    traefik: Container
    client: Container
    #: The engines' daemons. Only a lab knows them.
    engine_pids: Sequence[int] = ()

    @property
    def _api(self) -> Any:
        return self.engines[0].api

    @property
    def traefik_address(self) -> str:
        return str(self.traefik.attrs["NetworkSettings"]["Networks"][NETWORK]["IPAddress"])

    # Services

    def create(self, *services: Service) -> None:
        """Create services, and wait until their tasks are running."""
        for service in services:
            self._api.create_service(**self._arguments(service))
        self.wait_for_tasks(*services)

    def create_asleep(self, *services: Service) -> None:
        """Create adopted services that have no replicas, and wait until they sleep."""
        # Funker would run a task of each until Traefik has loaded its routes.
        self.create(*(replace(each, labels={**each.labels, **_PINNED}) for each in services))
        self.wait_for_routes(*services)
        time.sleep(_CONFIRMATION_S)
        for service in services:
            self.update(service)
        time.sleep(_CONFIRMATION_S)
        self.wait_for_tasks(*services)

    def update(self, service: Service, *, force: bool = False) -> None:
        """Write this spec, and return at once. With `force`, the swarm replaces all tasks."""

        def is_written() -> bool:
            current = self._api.inspect_service(service.name)
            arguments = self._arguments(service)
            template = current["Spec"]["TaskTemplate"]
            arguments["task_template"] = {
                **template,
                "ContainerSpec": {**template["ContainerSpec"], "Command": [*service.command]},
                "ForceUpdate": template["ForceUpdate"] + force,
            }
            try:
                self._api.update_service(service.name, current["Version"]["Index"], **arguments)
            except docker.errors.APIError as error:
                if "out of sequence" not in str(error):
                    raise
                return False
            return True

        until(is_written, f"the update of {service.name}")

    def remove_services(self) -> None:
        """Remove the services from `create`, and wait until their containers are gone."""
        for service in self._api.services(filters={"label": _OWN_LABEL}):
            self._api.remove_service(service["ID"])
        until(lambda: not self._containers(_OWN_LABEL), "the removal of the services")

    def replicas(self, service: Service) -> int:
        return int(
            self._api.inspect_service(service.name)["Spec"]["Mode"]["Replicated"]["Replicas"]
        )

    def live_tasks(self, service: Service) -> dict[str, str]:
        """Return the state of each task that hasn't ended, by its ID."""
        tasks = self._api.tasks(filters={"service": service.name})
        states = {task["ID"]: task["Status"]["State"] for task in tasks}
        ended = ("complete", "shutdown", "failed", "rejected")
        return {id: state for id, state in states.items() if state not in ended}

    def wait_for_tasks(self, *services: Service) -> None:
        """Wait until each service has exactly its `replicas`, and they are running."""
        for service in services:
            self._wait_for_tasks(service)

    def _wait_for_tasks(self, service: Service) -> None:
        expected = ["running"] * service.replicas
        until(lambda: [*self.live_tasks(service).values()] == expected, f"tasks of {service.name}")

    def wait_for_routes(self, *services: Service) -> None:
        """Wait until Traefik sends to the gateway for adopted services, and else to all tasks."""

        def has_routes() -> bool:
            api = json.loads(self.execute(*_CURL, f"{self.traefik_address}:8080/api/rawdata"))
            return all(_is_routed(service, api) for service in services)

        until(has_routes, "Traefik's routes")

    def _arguments(self, service: Service) -> dict[str, Any]:
        name = service.name
        container: dict[str, Any] = {
            "Image": self.image,
            "Command": [*service.command],
            "Init": True,
            "Labels": {_OWN_LABEL: ""},
        }
        if service.health_interval_s:
            interval_ns = service.health_interval_s * 10**9
            test = ["CMD", "curl", "--fail", f"http://localhost:{PORT}/"]
            container["Healthcheck"] = {"Test": test, "Interval": interval_ns}
        if service.has_volume:
            container["Mounts"] = [{"Type": "volume", "Source": name, "Target": "/data"}]
        constraints = [f"node.role=={service.node}"] if service.node else []
        return {
            "name": name,
            "task_template": {
                "ContainerSpec": container,
                "Networks": [{"Target": NETWORK}],
                "Placement": {"Constraints": constraints},
            },
            "labels": {
                _OWN_LABEL: "",
                "traefik.enable": str(service.has_router).lower(),
                f"traefik.http.routers.{name}.rule": f"Host(`{name}`)",
                f"traefik.http.services.{name}.loadbalancer.server.port": str(PORT),
                **service.labels,
            },
            "mode": {"Replicated": {"Replicas": service.replicas}},
            "update_config": {"Parallelism": 1, "Order": service.update_order},
        }

    # The client

    def run(self, program: str, *arguments: object) -> Any:
        """Run one of `programs` in the client's container. Return its output, parsed as JSON."""
        return json.loads(self.execute("python3", f"{APP}/{program}", *map(str, arguments)))

    def execute(self, *command: str) -> str:
        """Run a command in the client's container, and return its output."""
        result: Any = self.client.exec_run(list(command))
        output: str = result.output.decode(errors="replace")
        if result.exit_code != 0:
            raise RuntimeError(f"{shlex.join(command)} exited with {result.exit_code}: {output}")
        return output

    # Processes

    def controller_pids(self) -> list[int]:
        return [container.attrs["State"]["Pid"] for container in self._containers(_COMPONENT_LABEL)]

    def _containers(self, label: str) -> list[Container]:
        return [
            container
            for engine in self.engines
            for container in engine.containers.list(filters={"label": label}, ignore_removed=True)
        ]


def _is_routed(service: Service, api: Mapping[str, Any]) -> bool:
    name = service.name
    if service.is_adopted:
        return f"{name}.{name}@http" in api.get("routers", {})
    servers = api.get("services", {}).get(f"{name}@swarm", {}).get("serverStatus", {})
    return len(servers) == service.replicas


@contextlib.contextmanager
def two_node_lab() -> Iterator[Cluster]:
    """Yield the lab in FUNKER_LAB_DIR if it has two nodes and a registry, or else a new one."""
    directory = Path(os.environ.get("FUNKER_LAB_DIR", ""))
    if (directory / "lab.json").exists():
        cluster = Cluster(directory)
        cluster.read_env()
        if len(cluster.hosts) == 2 and "FUNKER_LAB_REGISTRY" in cluster.env:
            yield cluster
            return
    with new_lab(nodes=2, registry=True) as cluster:
        yield cluster


@contextlib.contextmanager
def proxied_swarm(cluster: Cluster) -> Iterator[ProxiedSwarm]:
    """Start the controller, Traefik and the client. Leaving the block removes them."""
    with contextlib.ExitStack() as stack:
        manager, worker = engines = [
            stack.enter_context(contextlib.closing(docker.DockerClient(host, timeout=300)))
            for host in cluster.hosts
        ]
        if manager.services.list():
            raise SystemExit(f"the lab in {cluster.directory} is in use: unset FUNKER_LAB_DIR")
        image = _build_image(manager, cluster)
        worker.images.pull(image)
        stack.enter_context(proxy_network(manager))
        token = stack.enter_context(_controller(cluster, manager, worker))
        stack.enter_context(_container(worker, image, ["sleep", "infinity"]))
        socket = cluster.env["FUNKER_DOCKER_SOCKET"]
        swarm = stack.enter_context(behind_traefik(engines, image, token=token, socket=socket))
        pids = [int(file.read_text()) for file in cluster.directory.glob("*/dockerd.pid")]
        yield replace(swarm, engine_pids=pids)


@contextlib.contextmanager
def proxy_network(manager: docker.DockerClient) -> Iterator[str]:
    """Create the overlay network of Traefik and its services, and yield its name."""
    ipam = IPAMConfig(pool_configs=[IPAMPool(subnet=SUBNET)])
    network = manager.networks.create(NETWORK, driver="overlay", attachable=True, ipam=ipam)
    try:
        yield NETWORK
    finally:
        network.remove()


@contextlib.contextmanager
def behind_traefik(
    engines: Sequence[docker.DockerClient], image: str, *, token: str, socket: str
) -> Iterator[ProxiedSwarm]:
    """Start Traefik and the client on the first engine, whose Docker socket is at `socket`.

    The gateway must be on `proxy_network`. Leaving the block also removes the services.
    """
    manager = engines[0]
    docker_socket = f"{socket}:/var/run/docker.sock"
    with (
        _container(
            manager,
            image,
            ["/traefik", *_traefik_options(token)],
            volumes=[f"{installed.traefik()}:/traefik:ro", docker_socket],
        ) as proxy,
        _container(
            manager, image, ["sleep", "infinity"], volumes=[docker_socket], cap_add=["NET_ADMIN"]
        ) as client,
    ):
        swarm = ProxiedSwarm(engines, image, proxy, client)
        try:
            yield swarm
        finally:
            swarm.remove_services()


@contextlib.contextmanager
def _container(
    engine: docker.DockerClient, image: str, command: Sequence[str], **options: Any
) -> Iterator[Container]:
    container: Container = engine.containers.create(
        image, entrypoint=[*command], init=True, network=NETWORK, **options
    )
    try:
        container.start()
        container.reload()
        yield container
    finally:
        container.remove(force=True)


def _build_image(manager: docker.DockerClient, cluster: Cluster) -> str:
    """Build the image of all servers and clients, and push it to the lab's registry."""
    name = f"{cluster.registry}/bench-adopted:latest"
    steps = [f"FROM {cluster.env['FUNKER_BASE']}", _INSTALL]
    files = {program: (PROGRAMS / program).read_bytes() for program in _PROGRAMS}
    files["Dockerfile"] = "\n".join([*steps, f"COPY *.py {APP}/"]).encode()
    context = io.BytesIO(controller.archive(files))
    manager.images.build(fileobj=context, custom_context=True, tag=name, rm=True)
    manager.images.push(name)
    return name


@contextlib.contextmanager
def _controller(
    cluster: Cluster, manager: docker.DockerClient, worker: docker.DockerClient
) -> Iterator[str]:
    """Run the controller with its gateway on the manager. Yields a token for Traefik."""
    inherited = {k: v for k, v in os.environ.items() if not k.startswith(("FUNKER_", "DOCKER_"))}
    environ = {**inherited, **cluster.env, "FUNKER_BACKEND": "swarm"}
    options = ("--reset", "--registry", cluster.registry, "--proxy-network", NETWORK)
    try:
        with _paused(manager, worker):
            funker(ROOT, environ, "up", *options)
        if not manager.containers.list(filters={"label": f"{_COMPONENT_LABEL}=gateway"}):
            raise RuntimeError("the gateway isn't on the manager")
        # The worker pulls the controller's image for its anchor, which would disturb a measurement.
        anchor: dict[str, Any] = {"label": f"{_COMPONENT_LABEL}=anchor"}
        until(lambda: bool(worker.api.containers(filters=anchor)), "the worker's anchor")
        yield json.loads(funker(ROOT, environ, *_CREATE_KEY))["token"]
    finally:
        funker(ROOT, environ, "down", "-y")


@contextlib.contextmanager
def _paused(manager: docker.DockerClient, worker: docker.DockerClient) -> Iterator[None]:
    """Keep new tasks off the worker."""
    node_id = worker.info()["Swarm"]["NodeID"]

    def set_availability(availability: str) -> None:
        node = manager.nodes.get(node_id)
        node.update({**node.attrs["Spec"], "Availability": availability})

    set_availability("pause")
    try:
        yield
    finally:
        set_availability("active")


def _traefik_options(token: str) -> list[str]:
    return [
        *traefik.OFFLINE_OPTIONS,
        "--entrypoints.web.address=:80",
        # Only for `wait_for_routes`. No port is published.
        "--api.insecure=true",
        "--providers.swarm.exposedbydefault=false",
        f"--providers.swarm.network={NETWORK}",
        f"--providers.http.endpoint=http://{ENDPOINT}",
        f"--providers.http.headers.Authorization=Bearer {token}",
    ]
