"""Services and programs for a benchmark on a swarm, on an overlay network of their own.

    with Rig() as rig:
        rig.function("add", replicas=1)
        rig.one_shot("sleep", ["sleep", "0.2"])
        rig.run("load.py", rig.full_name("add"), 16, 20)

Calls are direct, unless the function and the program are given a router:

        router = rig.router("router")
        rig.function("add", replicas=1, router=router)
        rig.run("load.py", rig.full_name("add"), 16, 20, router=router)

No reconciler works with this router. Functions that scale need the controller's own network:

    with Rig(controlled=True) as rig:
        rig.function("add", replicas=0, router=rig.controller, scale=ScalePolicy(min=0))

All services have the same image, network, node and settings, as `funker deploy` sets them for a
function. A one-shot service only has another command. Everything runs on one node, so that events
and programs use the same clock. A sleeping container keeps the overlay up on this node. Without the
container, each end of a lone replica would tear the overlay down, and each start would build a new
one. Leaving the block removes everything.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import secrets
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

import docker.errors
from docker.models.containers import Container

from benchmarks.rig import controller
from benchmarks.rig.controller import Router
from benchmarks.rig.events import Events, until
from funker.backends.interfaces.connections import Controller as ControllerConnection
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.engine.objects import ServiceSpec
from funker.backends.swarm.services.network import NETWORK
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.images import builder, controller_image
from funker.protocol.key_files import ROUTER_NAME
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.spec import FunctionSpec, Secret
from tests.releases import ROOT, funker

#: The source of the image: the function, the callers and the bare programs.
PROGRAMS = Path(__file__).parent.parent / "programs"
ORIGINAL = "funker==0.0.1"
#: The original's directory in its image. On PYTHONPATH, the directory comes before ours.
ORIGINAL_PATH = "/original"
TINI = ["/usr/bin/tini", "--"]
#: The directory of the programs in the image.
APP = "/app"
#: The secret's name in containers, where replicas look for the key.
KEY = "funker-client-key"


class Rig:
    """The services, containers and network of one benchmark, in the environment's engine."""

    def __init__(
        self, *, controlled: bool = False, compiled: bool = False, proxy_network: str = ""
    ) -> None:
        """With `controlled`, start the engine's own controller, `compiled` as in a release.

        Its gateway joins `proxy_network`, which must exist.
        """
        self._controlled = controlled
        self._compiled = compiled
        self._proxy_network = proxy_network
        #: The address and the key of the engine's own router.
        self.controller = Router(ROUTER_NAME)
        self._suffix = secrets.token_hex(3)
        self._engine = connect()
        self._backend = Swarm(self._engine)
        self._docker = self._engine.client
        self._api: Any = self._docker.api
        self._services: Any = self._docker.services
        self._cleanup = contextlib.ExitStack()
        self._node = str(self._engine.require_manager()["Swarm"]["NodeID"])
        self.events = Events(self.full_name(""))

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            stack.callback(self._engine.close)
            stack.callback(self.events.close)
            self._image = builder.build(
                PROGRAMS,
                docker=self._docker,
                base=os.environ.get("FUNKER_BASE"),
            ).id
            if self._controlled:
                self.controller = stack.enter_context(
                    controller.running_controller(
                        self._engine, compiled=self._compiled, proxy_network=self._proxy_network
                    )
                )
                self.network = self._docker.networks.get(NETWORK)
            else:
                self.network = self._docker.networks.create(
                    self.full_name("net"), driver="overlay", attachable=True
                )
                stack.callback(self.network.remove)
            self._cleanup = stack
            self.start_container("anchor", ["sleep", "infinity"])
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def full_name(self, name: str) -> str:
        """Return the name in the engine for this benchmark's `name`."""
        return f"bench-{self._suffix}-{name}"

    # The command line, for functions with the defaults that users get

    def deploy(self, name: str, handler: str, *options: str) -> None:
        """Run `funker deploy` for a `handler.py` with this text."""
        self._cleanup.callback(self.remove, name)
        with tempfile.TemporaryDirectory(prefix="funker-bench-") as source:
            Path(source, "handler.py").write_text(handler)
            self.command("deploy", *options, source, self.full_name(name))

    def token(self, call: str) -> str:
        """Return the token of a new key that may call these functions."""
        name = self.full_name("key")
        created = json.loads(self.command("keys", "create", name, "--call", call, "--json"))
        self._cleanup.callback(self.command, "keys", "rm", name)  # or `down` keeps all keys
        return str(created["token"])

    def command(self, *arguments: str) -> str:
        """Run a `funker` command on this swarm, and return its output."""
        # Leave out the user's own routers and keys.
        environ = {
            name: value
            for name, value in os.environ.items()
            if name == "FUNKER_BASE" or not name.startswith("FUNKER_")
        }
        return funker(ROOT, {**environ, "FUNKER_BACKEND": "swarm"}, *arguments)

    # Routers

    def router(self, name: str, *, secure: bool = True) -> Router:
        """Start a router for this benchmark. Without `secure`, callers need no key."""
        command = ["python3", "-m", controller.ROUTER]
        image = controller_image.build(docker=self._docker, base=os.environ.get("FUNKER_BASE")).id
        return self._router(name, command, image=image, secure=secure)

    def forwarder(self, name: str, *, secure: bool = True) -> Router:
        """Start a bare forwarder in place of a router: see `forwarder.py`."""
        return self._router(name, ["python3", f"{APP}/forwarder.py"], image="", secure=secure)

    def _router(self, name: str, command: Sequence[str], *, image: str, secure: bool) -> Router:
        host = self.full_name(name)
        if not secure:
            self.start_container(name, command, image=image, env={"FUNKER_INSECURE": "1"})
            return Router(host)
        keys = controller.new_keys()
        file = f"{APP}/router.key"
        env = {"FUNKER_ROUTER_KEY_FILE": file}
        self.start_container(name, command, image=image, env=env, files={file: keys.router})
        secret = self._api.create_secret(host, keys.client)["ID"]
        self._cleanup.callback(self._api.remove_secret, secret)
        return Router(host, keys.client, secret)

    # Services

    def function(
        self,
        name: str,
        *,
        replicas: int,
        router: Router | None = None,
        image: str = "",
        **settings: Any,
    ) -> None:
        """Deploy the function in `programs`, or in `image`. Returns before its containers have
        started.

        `settings` are fields of the function's spec, such as `scale` or `isolation`.
        """
        self._create(self._spec(name, replicas, router, image=image, **settings))

    def one_shot(
        self,
        name: str,
        command: Sequence[str],
        *,
        replicas: int = 0,
        image: str = "",
        env: Sequence[str] = (),
        delay: float = 0.0,
        router: Router | None = None,
    ) -> None:
        """Create a service like the function's, but with this command.

        After each end, the swarm waits `delay` seconds before the restart.
        """
        spec = self._spec(name, replicas, router)
        container = spec["TaskTemplate"]["ContainerSpec"]
        container["Command"] = [*TINI, *command]
        container["Env"] += list(env)
        if image:
            container["Image"] = image
        spec["TaskTemplate"]["RestartPolicy"] = {"Condition": "any", "Delay": round(delay * 1e9)}
        self._create(spec)

    def scale(self, name: str, replicas: int) -> None:
        """Change the number of replicas. With 0, wait until all replicas have ended."""
        service: Any = self._services.get(self.full_name(name))
        service.scale(replicas)
        if replicas == 0:
            until(lambda: not self.containers(name), f"the end of {name}")

    def remove(self, name: str) -> None:
        """Remove a service before the end of the block, and wait until its containers are gone."""
        self._remove(self.full_name(name), self.full_name(name))

    def status(self, name: str) -> FunctionStatus:
        """Return the controller's status of a function."""
        with self._backend.controller() as connection:
            return self._status(connection, name)

    def calls(self, name: str) -> Any:
        """Return the controller's records of a function's calls, which callers' keys can't read."""
        with self._backend.controller() as connection:
            return connection.query("calls", function=self.full_name(name))

    @contextlib.contextmanager
    def watching(self, name: str) -> Iterator[Callable[[], FunctionStatus]]:
        """Yield a function that returns this status, over one lasting connection."""
        with self._backend.controller() as connection:
            yield lambda: self._status(connection, name)

    def _status(self, connection: ControllerConnection, name: str) -> FunctionStatus:
        functions = RouterStatus.from_json(connection.query("status")).functions
        return functions.get(self.full_name(name), FunctionStatus())

    def containers(self, name: str) -> list[Container]:
        """Return the running containers of a service."""
        label = f"com.docker.swarm.service.name={self.full_name(name)}"
        containers: list[Container] = self._docker.containers.list(
            filters={"label": label}, ignore_removed=True
        )
        return containers

    def exec_program(self, name: str, program: str) -> Any:
        """Run one of `programs` inside a router's container, or inside a service's only container.

        The program's argument is the container's first process. Returns the output, parsed as JSON.
        """
        named = self._docker.containers.list(filters={"name": f"^/?{self.full_name(name)}$"})
        (container,) = named or self.containers(name)
        source = (PROGRAMS / program).read_text()
        output: Any = container.exec_run(["python3", "-c", source, "1"]).output
        return json.loads(output)

    def original_image(self) -> str:
        """Return the image with the original funker on top. The engine caches the build."""
        return self.image_with(
            f"RUN python3 -m pip install --no-cache-dir --target {ORIGINAL_PATH} {ORIGINAL}"
        )

    def image_with(self, *steps: str) -> str:
        """Return the image of `programs` after these steps of a Dockerfile, as root."""
        recipe = "\n".join([f"FROM {self._image}", "USER root", *steps])
        image, _ = self._docker.images.build(fileobj=io.BytesIO(recipe.encode()), rm=True)
        return str(image.id)

    # Programs

    def run(
        self, program: str, *arguments: object, router: Router | None = None, original: str = ""
    ) -> Any:
        """Run one of `programs` on the overlay to its end, and return its output, parsed as JSON.

        `original` is the image with the original funker, for programs that should import the
        original.
        """
        env, files = (router.environment, router.files) if router else ({}, {})
        if original:
            env["PYTHONPATH"] = ORIGINAL_PATH
        return self.run_with(program, *arguments, image=original, env=env, files=files)

    def run_with(
        self,
        program: str,
        *arguments: object,
        image: str = "",
        env: Mapping[str, str] | None = None,
        files: Mapping[str, bytes] | None = None,
    ) -> Any:
        """Like `run`, with variables and files (contents by absolute path)."""
        command = ["python3", f"{APP}/{program}", *map(str, arguments)]
        container = self._container(command, image=image, env=env, files=files)
        try:
            container.start()
            status = container.wait()["StatusCode"]
            if status != 0:
                logs = container.logs().decode(errors="replace")
                raise RuntimeError(f"{program} ended with status {status}: {logs}")
            return json.loads(container.logs(stdout=True, stderr=False))
        finally:
            container.remove(force=True)

    def run_in(self, name: str, program: str, *arguments: object) -> Any:
        """Like `run`, but in a container from `start_container`, so that none has to start."""
        container = self._docker.containers.get(self.full_name(name))
        result: Any = container.exec_run(["python3", f"{APP}/{program}", *map(str, arguments)])
        if result.exit_code != 0:
            output = result.output.decode(errors="replace")
            raise RuntimeError(f"{program} ended with status {result.exit_code}: {output}")
        return json.loads(result.output)

    def start_container(
        self,
        name: str,
        command: Sequence[str],
        *,
        image: str = "",
        env: Mapping[str, str] | None = None,
        files: Mapping[str, bytes] | None = None,
    ) -> None:
        """Run a container with this name on the overlay until the end of the block."""
        container = self._container(command, name=name, image=image, env=env, files=files)
        self._cleanup.callback(container.remove, force=True)
        container.start()

    def _container(
        self,
        command: Sequence[str],
        *,
        name: str = "",
        image: str = "",
        env: Mapping[str, str] | None = None,
        files: Mapping[str, bytes] | None = None,
    ) -> Container:
        created: Container = self._docker.containers.create(
            image or self._image,
            name=self.full_name(name) if name else None,
            entrypoint=[*command],
            init=True,
            environment=dict(env or {}),
            network=self.network.name,
            dns_opt=["ndots:1"],
        )
        if files:
            created.put_archive("/", controller.archive(files))
        return created

    def _spec(
        self,
        name: str,
        replicas: int,
        router: Router | None = None,
        *,
        image: str = "",
        **settings: Any,
    ) -> ServiceSpec:
        spec = FunctionSpec(
            name=self.full_name(name),
            image=image or self._image,
            replicas=replicas,
            env={"FUNKER_ROUTER": router.address} if router else {},
            secrets=(Secret(source=router.effective_secret_name, target=KEY),)
            if router and router.key
            else (),
            **settings,
        )
        swarm = SwarmContext(
            networks={str(self.network.name): str(self.network.id)},
            secrets={router.effective_secret_name: router.secret} if router else {},
            node=self._node,
        )
        return service_spec(spec, swarm)

    def _create(self, spec: ServiceSpec) -> None:
        created = self._api.create_service(
            spec["TaskTemplate"],
            name=spec["Name"],
            labels=spec["Labels"],
            mode=spec["Mode"],
            update_config=spec["UpdateConfig"],
            endpoint_spec=spec["EndpointSpec"],
        )
        self._cleanup.callback(self._remove, spec["Name"], created["ID"])

    def _remove(self, name: str, identity: str) -> None:
        with contextlib.suppress(docker.errors.NotFound):  # removed before
            self._api.remove_service(identity)
        label = f"com.docker.swarm.service.name={name}"
        until(
            lambda: not self._api.containers(filters={"label": label}, all=True),
            f"the end of {name}",
        )
