"""Test doubles that run `funker up` on each backend without an engine or real processes."""

from __future__ import annotations

import contextlib
import functools
import io
import json
import os
import shlex
import tempfile
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any
from unittest import mock

from ruamel.yaml import YAML

from funker.backends.base import Backend
from funker.backends.controller_settings import SecretFile
from funker.backends.errors import NoController
from funker.backends.job_stores import StoreReport
from funker.backends.local import agent_api
from funker.backends.local.backend import Local
from funker.backends.local.install import lifecycle, stalled_processes
from funker.backends.local.install.caddy_process import CaddyProcess
from funker.backends.local.install.controller_process import controller_processes
from funker.backends.local.install.job_store import LocalJobStores
from funker.backends.local.state import StateDirectory
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.install import (
    builtin_registry,
    component_homes,
    compose,
    node_affinity,
    readiness,
    rolling_update,
    saved_settings,
    stack_images,
)
from funker.backends.swarm.install.job_store import creation, diagnosis
from funker.backends.swarm.install.job_store.change import SwarmJobStores
from funker.backends.swarm.install.up import apply, checks, plan
from funker.backends.swarm.services import components, log_rotation, placement
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import (
    constraints_of,
    container_of,
    desired_replicas,
    variables_of,
)
from funker.backends.swarm.services.store import SwarmStore
from funker.cli import main, session
from funker.cli.exit_codes import CHANGES_PENDING, OK
from funker.images import controller_image, registry
from funker.images.builder import Image
from funker.images.runtime import program_version
from tests.unit.backends.swarm.fake_swarm import NODES
from tests.unit.backends.swarm.install.test_secrets import Engine

_yaml_load = YAML.load
#: The environment of each process, and other details of its service, by name.
Details = dict[str, str]
INFO = {
    "Name": "one",
    "Architecture": "x86_64",
    "LoggingDriver": "json-file",
    "Swarm": {"NodeID": NODES[0]["ID"]},
}
NETWORKS = [
    {"Id": "1", "Name": "proxy", "Driver": "overlay"},
    {"Id": "2", "Name": "edge", "Driver": "overlay"},
    {"Id": "3", "Name": "ingress", "Driver": "overlay", "Ingress": True},
    {"Id": "4", "Name": "bridge", "Driver": "bridge"},
]
#: One on `proxy` and one on `edge`. They have a configuration file, so `up` doesn't change them.
TRAEFIKS = [
    {
        "ID": name,
        "Spec": {
            "Name": name,
            "Mode": {"Global": {}},
            "TaskTemplate": {"ContainerSpec": {"Image": "traefik"}, "Networks": [{"Target": id}]},
        },
    }
    for name, id in (("public_traefik", "1"), ("edge_traefik", "2"))
]


class Controller(ABC):
    """Takes command lines, and shows what the controller became."""

    def __init__(self, directory: Path) -> None:
        self._environ = {
            "PATH": str(directory),
            "HOME": str(directory),
            "FUNKER_STATE_DIR": str(directory / "state"),
        }
        self._directory = directory
        caddy = directory / "caddy"
        caddy.touch()
        caddy.chmod(0o700)

    def run(self, line: str) -> Details:
        """Run a command like `FUNKER_LOG=json up`, and return the controller's details."""
        words = shlex.split(line)
        variables = {}
        while "=" in words[0]:
            name, _, value = words.pop(0).partition("=")
            variables[name] = value
        if words == ["down"]:
            self.down()
            return {}
        output, errors = io.StringIO(), io.StringIO()
        with (
            mock.patch.dict(os.environ, self._environ | variables, clear=True),
            mock.patch.object(session, "open_backend", self._open_backend),
            mock.patch.object(YAML, "load", _load),
            contextlib.ExitStack() as patches,
            contextlib.redirect_stdout(output),
            contextlib.redirect_stderr(errors),
        ):
            for owner, name, value in self.patches():
                patches.enter_context(mock.patch.object(owner, name, value))
            code = main.run(words)
        #: What the last command has printed.
        self.output, self.errors = output.getvalue(), errors.getvalue()
        if "--dry-run" in words and code in (OK, CHANGES_PENDING):
            return {"exit": str(code)}
        if code:
            lines = errors.getvalue().splitlines()
            return {"error": next(line for line in lines if line.startswith("error: "))}
        stored = {f"stored {name}": str(value) for name, value in self.stored().items() if value}
        return {
            name: value.replace(str(self._directory), "DIRECTORY")
            for name, value in {**self.details(), **stored}.items()
        }

    def _open_backend(self, *_: object, **__: object) -> Backend:
        return self.backend()

    @abstractmethod
    def backend(self) -> Backend: ...

    @abstractmethod
    def patches(self) -> Iterator[tuple[object, str, object]]:
        """Yield what needs an engine or processes, with the replacement."""

    @abstractmethod
    def details(self) -> Details: ...

    @abstractmethod
    def stored(self) -> dict[str, Any]:
        """Return what an `up` after `down` finds."""

    @abstractmethod
    def open(self, stored: Mapping[str, Any]) -> None:
        """Take over the options that an earlier release has stored."""

    @abstractmethod
    def secrets(self, file: SecretFile) -> list[str]:
        """Return the names of the stored values of a secret."""

    @abstractmethod
    def snapshot(self) -> object:
        """Return everything that an `up` can change."""

    @abstractmethod
    def down(self) -> None: ...


class SwarmController(Controller):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.engine: Any = Engine()
        self.engine.host = "unix:///var/run/docker.sock"
        self.engine.client = None
        self.engine.require_manager = self.engine.info = lambda: INFO
        self.engine.services = lambda **_: [*self.services, *TRAEFIKS]
        self.engine.nodes = lambda: self.nodes
        self.engine.volumes = lambda: {"Volumes": []}
        self.nodes = NODES[:1]
        self.engine.networks = lambda **_: NETWORKS
        self.services: list[dict[str, Any]] = []

    def backend(self) -> Backend:
        return Swarm(self.engine)

    def patches(self) -> Iterator[tuple[object, str, object]]:
        yield session.Session, "engine", lambda _: self.engine
        yield controller_image, "pull_or_build", _built_image
        yield controller_image, "find", _built_image
        yield registry, "push", lambda image, target, **_: _pushed(target, image.id)
        yield registry, "find_pushed", lambda _name, target, version, **_: _pushed(target, version)
        yield stack_images, "reference_for_nodes", lambda _engine, image, *_, **__: image
        yield stack_images, "buildx_for", _noop
        yield stack_images, "inspect_image", lambda *_: True
        yield log_rotation, "is_needed", lambda *_: True
        yield plan, "_pinning", lambda *_: placement.Placement()
        yield rolling_update, "prepare", _noop
        yield checks, "check_ports", _noop
        yield apply, "_write_services", self._write_services
        yield Services, "remove", _noop
        yield builtin_registry, "up", self._add_registry
        yield SwarmJobStores, "give_home", lambda *_, **__: []
        yield creation, "ensure_database", _noop
        yield component_homes, "assign", _noop
        yield apply, "_ensure_networks", lambda *_: ({}, [])
        yield SwarmJobStores, "run", _no_old_store
        yield diagnosis, "problem", lambda _: None
        yield readiness, "wait", _noop
        yield readiness, "job_service_responds", lambda *_: True
        yield readiness, "wait_for_gateways", _noop
        yield components, "addresses", lambda *_: []

    def _write_services(self, _: object, desired: plan.Plan, *__: object) -> list[str]:
        empty_ids = compose.ResourceIds(networks=defaultdict(str), secrets=defaultdict(str))
        specs = desired.specs_with_ids(empty_ids)
        self._subnet = compose.subnet(desired.stack)
        self.services = [*self._registry(), *({"ID": "", "Spec": spec} for spec in specs)]
        return []

    def _add_registry(self, _engine, images: stack_images.ImageProvider) -> list[str]:
        stack_file = builtin_registry.desired_stack(images)
        empty_ids = compose.ResourceIds(networks=defaultdict(str), secrets={})
        specs = compose.service_specs(stack_file, "funker", empty_ids)
        self.services = [{"ID": "", "Spec": spec} for spec in specs]
        return []

    def _registry(self) -> list[dict[str, Any]]:
        return [
            service
            for service in self.services
            if components.component_of(service) in builtin_registry.COMPONENTS
        ]

    def details(self) -> Details:
        details = {" network": self._subnet}
        for service in self.services:
            spec, container = service["Spec"], container_of(service)
            component = components.component_of(service)
            if component in builtin_registry.COMPONENTS:
                details[f" {component}"] = container["Image"]
                continue
            details |= {f"{component} {name}": value for name, value in variables_of(spec).items()}
            details[f"{component} image"] = container["Image"]
            details[f"{component} ports"] = str(components.ports(service))
            details[f"{component} mounts"] = " ".join(
                m["Source"] for m in container.get("Mounts", [])
            )
            constraints = [
                constraint
                for constraint in constraints_of(spec)
                if constraint != node_affinity.constraint(component)
            ]
            details[f"{component} placement"] = " ".join(constraints)
            details[f"{component} replicas"] = str(desired_replicas(spec))
        return details

    def stored(self) -> dict[str, Any]:
        return dict(saved_settings.load(self.engine)["settings"])

    def open(self, stored: Mapping[str, Any]) -> None:
        content = json.dumps(stored).encode()
        self.engine.create_config("funker-memory-0", content, {saved_settings.LABEL: "1"})

    def secrets(self, file: SecretFile) -> list[str]:
        return [item.name for item in SwarmStore(self.engine).items("secret", file.label)]

    def snapshot(self) -> object:
        return self.engine.names(), json.dumps(self.services)

    def down(self) -> None:
        self.services = self._registry()


class LocalController(Controller):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._state = StateDirectory(directory / "state")
        self._details: Details = {}
        self._address = ""
        self._is_up = False

    def backend(self) -> Backend:
        return Local()

    def patches(self) -> Iterator[tuple[object, str, object]]:
        yield session.Session, "backend_name", lambda _: session.BackendName.LOCAL
        yield agent_api, "send_request", self._send_request
        yield lifecycle, "_start", self._start
        yield lifecycle, "_stop_agent", self._stop_agent
        yield LocalJobStores, "run", _no_old_store
        yield lifecycle, "wait_for_router", _noop
        yield stalled_processes, "_conditions", lambda *_: []
        yield lifecycle, "_wait_for_https", lambda _: 443

    def _start(self, state: StateDirectory, environ: Mapping[str, str], _: object) -> None:
        environ = {**environ, "FUNKER_STATE_DIR": str(state.root)}
        processes = controller_processes(state, environ)
        if environ.get("FUNKER_HTTPS") == "1":
            processes.append(CaddyProcess(state, environ, "127.0.0.1:1"))
        self._details = {
            f"{process.name} {name}": value
            for process in processes
            for name, value in process._environment.items()
        }
        self._is_up = True

    def _stop_agent(self, *_: object) -> str:
        self._is_up, self._address = False, ""
        return ""

    def _send_request(self, _: StateDirectory, do: str, **fields: str) -> agent_api.Status:
        if not self._is_up:
            raise NoController("")
        if do == "http":
            self._address = fields["address"]
        http = {"address": self._address, "refused": "", "problem": ""}
        status = {"pid": 1, "leaving": False, "program": program_version(), "http": http}
        return {**status, "remote_deploy": False, "children": {}}

    def details(self) -> Details:
        return {**self._details, " address": self._address}

    def stored(self) -> dict[str, Any]:
        fields = json.loads(self._state.options.read_text())
        return {**fields.pop("variables"), **fields}

    def open(self, stored: Mapping[str, Any]) -> None:
        self._state.create()
        self._state.options.write_text(json.dumps(stored))

    def secrets(self, file: SecretFile) -> list[str]:
        root = self._state.root
        return [str(path.relative_to(root)) for path in root.glob(file.local_path.format("*"))]

    def snapshot(self) -> object:
        files = {path: path.stat().st_mtime_ns for path in self._directory.rglob("*")}
        return files, self._is_up, self.details()

    def down(self) -> None:
        self._stop_agent()


CONTROLLERS: dict[str, Callable[[Path], Controller]] = {
    "swarm": SwarmController,
    "local": LocalController,
}


@contextlib.contextmanager
def controller_of(backend: str) -> Iterator[Controller]:
    """Yield a controller that isn't up, in a directory of its own."""
    # Pytest's directories have paths that are too long for sockets.
    with tempfile.TemporaryDirectory() as directory:
        yield CONTROLLERS[backend](Path(directory))


@functools.cache
def _parse_cached(text: str):
    return _yaml_load(YAML(typ="safe", pure=True), text)


def _load(_: YAML, text: str):
    """Parse each stack file only once, which takes most of the time."""
    return _parse_cached(text)


def _built_image(*, base: str | None, **_: object) -> Image:
    """Name the base image in place of building."""
    return Image(base or "python", _pushed("nowhere", base or "python"), "", "linux/amd64")


def _pushed(target: str, image: str) -> str:
    return f"{target}/{image}@sha256:1"


def _no_old_store(*_: object) -> StoreReport:
    return StoreReport(is_missing=True)


def _noop(*_: object, **__: object) -> list[str]:
    return []
