"""An in-memory backend for CLI tests, whose functions are in-process callables."""

# ruff: noqa: ARG002 - it takes what a backend is given, and needs little of it

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any

from funker import __version__
from funker.adoption.inventory import Inventory
from funker.backends.errors import BackendError, NoController, NoPolicy
from funker.backends.installation_format import FORMAT
from funker.backends.interfaces.connections import Controller, Transport
from funker.backends.labelled_store import Item
from funker.backends.models import (
    DeployedFunction,
    Deployment,
    LogLine,
    NodeReport,
    PreparedImage,
    SecretChange,
)
from funker.backends.operations.manager import Operations
from funker.backends.policy import deployment
from funker.backends.policy.deployment import RolloutPlan, with_replicas
from funker.backends.store_backend import StoreBackend
from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.jobs.dashboard.overview import Snapshot
from funker.names.lookup import resolve_name
from funker.protocol.key_permissions import DASHBOARD_FUNCTION, JOBS
from funker.protocol.messages import PROTOCOL, Call, Error, Pong, Result
from funker.protocol.status import RouterStatus
from funker.protocol.values import decode_value
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.content import Kind
from funker.spec.labels import write_policies
from funker.spec.versions import (
    NO_DEPLOY_INFO,
    DeployInfo,
    Version,
    version_number_of,
    without_version_labels,
)
from funker.telemetry.function_conditions import diagnose_functions
from funker.testing import Functions

if TYPE_CHECKING:
    from funker.images.source.reader import Source

#: Stands in for an image's ID.
IMAGE = "sha256:" + "0" * 64
#: The line that `ls` prints to stderr.
BACKEND_LINE = "backend: memory (this process)\n"
#: IDs of two calls, with the same beginning.
ID = "0123456789abcdef0123456789abcdef"
OTHER_ID = "0123456789ab00000000000000000000"


class FakeBackend(StoreBackend):
    """A `Backend` in memory. Tests can read what commands have changed."""

    name = "memory"
    has_containers = True
    location = "this process"
    network = "memory"
    services = Inventory(())
    registry = ""
    requires_push = False

    def __init__(self, handlers: Mapping[str, Callable[..., Any]] | None = None) -> None:
        """Deploy each handler under its name."""
        #: The runtime's version in each function's image. None: the image is elsewhere.
        self.runtimes: dict[str, str | None] = {}
        super().__init__(MemoryStore())
        self.operations = Operations(self._store, NoLeftovers())
        self.handlers = dict(handlers or {})
        self.specs = {name: FunctionSpec(name=name, image=IMAGE) for name in self.handlers}
        self.pinned: set[str] = set()
        self.secret_values: dict[str, bytes] = {}
        self.router = FakeRouter(self)
        #: The address in functions' URLs.
        self.address = ""
        self.https_port = 0
        self.dashboard_host_name = ""
        self.jobs_error: BackendError | None = None
        self._is_up = False
        self._started = time.time()

    def call(self, name: str, /, **kwargs):
        """Like `funker.call`, through this backend."""
        content_type, body = encode_value(kwargs)
        result = invoke(self.router, name, body, content_type)
        return decode_value(result.content_type, result.body or b"")

    def require_ready(self) -> None: ...

    def prepare(
        self,
        source: Source,
        *,
        base: str | None = None,
        registry: str | None = None,
        tag: str | None = None,
    ) -> PreparedImage:
        return PreparedImage(image=IMAGE, image_name=tag or f"{source.name}:memory")

    def require_secret_variables(self, image: PreparedImage) -> None: ...

    def with_writable_volumes(self, spec, *, registry):
        return spec

    def image_volumes(self, image):
        return []

    def prepare_existing(
        self,
        reference: str,
        name: str,
        *,
        port: int | None = None,
        is_background_worker: bool = False,
        base: str | None = None,
        registry: str | None = None,
    ) -> PreparedImage:
        image = reference if "sha256:" in reference else IMAGE
        return PreparedImage(image=image, image_name=reference)

    def push(self, reference: str, registry: str) -> str:
        return f"{registry}/{reference}@{IMAGE}"

    def deploy(
        self,
        spec: FunctionSpec,
        *,
        about: DeployInfo = NO_DEPLOY_INFO,
        with_release_command: bool = False,
        workers: Sequence[str] = (),
        url_check=None,
    ) -> Deployment:
        return self._deploy(spec, about=about)

    def _deploy(self, spec: FunctionSpec, **options) -> Deployment:
        spec = deployment.assign_version(spec, None, self._versions, **options)
        rollout = _Rollout(self, spec)
        return deployment.deploy(spec, rollout, self._versions, self.operations, network=self.name)

    def preview(self, spec: FunctionSpec) -> tuple[FunctionSpec | None, FunctionSpec]:
        before = self.specs.get(spec.name)
        return before, with_replicas(spec, before.replicas if before else None)

    def deployed(self) -> dict[str, FunctionSpec]:
        present = self.specs.copy()  # other threads may deploy
        return {name: without_version_labels(spec) for name, spec in present.items()}

    def deployed_spec(self, name: str) -> FunctionSpec | None:
        spec = self.specs.get(name)
        return spec and without_version_labels(spec)

    def versions(self, name: str) -> list[Version]:
        return self._versions.history(self._choose(name))

    def roll_back(self, version: Version, *, about: DeployInfo) -> Deployment:
        assert version.spec is not None
        return self._deploy(version.spec, about=about, back_to=version.number)

    def functions(self) -> list[DeployedFunction]:
        return [self.find(name) for name in sorted(self.specs)]

    def adopted(self) -> list[DeployedFunction]:
        return []

    def find(self, name: str) -> DeployedFunction:
        spec = self.specs[self._choose(name)]
        return DeployedFunction(
            spec=spec,
            image=spec.image_name or spec.image,
            created=self._started,
            updated=self._started,
            wanted=spec.replicas,
            running=spec.replicas,
            pinned=spec.name in self.pinned,
            labels={**spec.labels, **write_policies(spec)},
        )

    def inventory(self, inspected=()) -> Inventory:
        return self.services

    def nodes(self) -> list[NodeReport]:
        running = {name: spec.replicas for name, spec in self.specs.items()}
        return [NodeReport(name="node1", state="ready", role="leader", functions=running)]

    def inspect(self, name: str) -> dict[str, object]:
        function = self.find(name)
        return {
            "name": function.name,
            "stack": "",
            "image": function.image,
            "replicas": {"wanted": function.wanted, "running": function.running},
            **function.policies(),
            "settings": self.specs[function.name].model_dump(mode="json"),
            "tasks": [],
            "warnings": [],
            "advice": [],
        }

    def logs(self, name: str, **_) -> Iterator[LogLine]:
        return iter(())

    def scale(self, name: str, replicas: int) -> None:
        name = self._choose(name)
        self.specs[name] = self.specs[name].changed(replicas=replicas)
        if self.specs[name].scale is not None:
            self.pinned.add(name)

    def restart(self, name: str, **_) -> int:
        return self.specs[self._choose(name)].replicas

    def unpin(self, name: str) -> None:
        name = self._choose(name)
        if self.specs[name].scale is None:
            raise NoPolicy(name)
        self.pinned.discard(name)

    def remove(self, name: str, *, wait: bool = True) -> None:
        name = self._choose(name)
        del self.specs[name]
        self._versions.remove_all(name)
        self.remove_rollouts(name)

    def access(self, name: str) -> Access | None:
        return Access.of(self.specs[name]) if name in self.specs else None

    def controller_release(self) -> str | None:
        return __version__ if self._is_up else None

    def stored_format(self) -> int | None:
        return FORMAT

    def check_runtimes(self, *, pull: bool) -> dict[str, str]:
        return {}

    def with_supported_runtime(self, spec: FunctionSpec) -> FunctionSpec:
        return spec

    def has_old_runtime(self, spec: FunctionSpec) -> bool:
        return False

    def has_controller(self) -> bool:
        return self._is_up

    def secrets(self) -> list[str]:
        return sorted(self.secret_values)

    def set_secret(self, name: str, value: bytes, **_) -> SecretChange:
        outcome = "replaced" if name in self.secret_values else "created"
        self.secret_values[name] = value
        users = (
            spec.name
            for spec in self.specs.values()
            for each in spec.secrets
            if each.source == name
        )
        return SecretChange(outcome=outcome, users=(*users,))

    def renew_login(self, spec: FunctionSpec) -> None: ...

    def contents(self) -> set[str]:
        """Return the names of all stored secrets and configs, as projects write them."""
        return {content.of for content in (*self._contents("secret"), *self._contents("config"))}

    def transport(self, name: str | None = None) -> AbstractContextManager[Transport]:
        if name is not None:
            self.find(name)
        return contextlib.nullcontext(self.router)

    def controller(self) -> AbstractContextManager[Controller]:
        if not self._is_up:
            raise NoController("no controller is up", hint="`funker up` brings one up.")
        return contextlib.nullcontext(self.router)

    def has_job_store(self) -> bool:
        return False

    def gateways(self) -> list[str]:
        return [address] if (address := self.gateway()) else []

    def gateway(self) -> str:
        return self.address

    def dashboard_host(self) -> str:
        return self.dashboard_host_name

    def https(self) -> int:
        return self.https_port

    def https_problem(self, host: str) -> str:
        return ""

    def up(self, overrides: Mapping[str, str], *, reset: bool = False) -> list[str]:
        was_up, self._is_up = self._is_up, True
        return [] if was_up else ["the controller is up"]

    def stopped_by_mtu(self, mtu: int) -> list[str]:
        return []

    def down(self) -> list[str]:
        was_up, self._is_up = self._is_up, False
        return ["the controller is down"] if was_up else []

    def runtime_versions(self, names: Collection[str]) -> dict[str, str]:
        versions = {name: self.runtimes.get(name, "") for name in names}
        return {name: version for name, version in versions.items() if version is not None}

    def jobs_problem(self) -> BackendError | None:
        return self.jobs_error

    def init_keys(self) -> list[str]:
        return []

    def client_key(self) -> str:
        raise NoController("a controller in memory has no keys")

    def rotate_key(self, name: str) -> str:
        return self._choose(name)

    def _choose(self, name: str) -> str:
        return resolve_name(name, dict.fromkeys(self.specs, ""))


class MemoryStore:
    """A `LabelledStore` in memory."""

    def __init__(self) -> None:
        self._items: dict[tuple[Kind, str], Item] = {}

    def put(self, kind: Kind, name: str, content: bytes, labels: Mapping[str, str]) -> str:
        item = Item(kind, name, labels, content, time.time(), name)
        return name if self._items.setdefault((kind, name), item) is item else ""

    def replace(self, kind: Kind, name: str, content: bytes, label: str, value: str) -> None:
        for item in self.items(kind, label, value):
            self.remove(item)
        self.put(kind, name, content, {label: value})

    def items(self, kind: Kind, label: str, value: str = "") -> list[Item]:
        present = [*self._items.values()]  # other threads may add items
        labelled = [item for item in present if label in item.labels]
        return [i for i in labelled if i.kind == kind and value in ("", i.labels[label])]

    def remove(self, item: Item) -> None:
        self._items.pop((item.kind, item.name), None)

    def references_text(self) -> str:
        return ""


class NoLeftovers:
    """The `Leftovers` of a backend without release commands, stops and preflights."""

    def release_state(self, name):
        return "none"

    def is_stopped(self, name):
        return False

    def recover(self, name): ...


def memory_operations() -> Operations:
    return Operations(MemoryStore(), NoLeftovers())


class _Rollout:
    """A `deployment.Rollout` that always succeeds."""

    def __init__(self, backend: FakeBackend, spec: FunctionSpec) -> None:
        self._backend = backend
        before = self._before = backend.specs.get(spec.name)
        self._spec = with_replicas(spec, before.replicas if before else None)

    def prepare(self) -> RolloutPlan:
        was_pinned = self._spec.name in self._backend.pinned
        same = self._before == self._spec and not was_pinned
        outcome = "unchanged" if same else "updated" if self._before else "created"
        return RolloutPlan(old=self._before, outcome=outcome, restarted=True, was_pinned=was_pinned)

    def preflight(self, url_check) -> bool:
        return False

    def write(self) -> int:
        self._backend.specs[self._spec.name] = self._spec
        self._backend.pinned.discard(self._spec.name)
        return self._spec.replicas

    def wait(self) -> None:
        pass

    def restore(self) -> None:
        raise AssertionError("nothing fails here")


class EmptyJobService:
    """A job service without stored calls. Routers show `funker.jobs`, but not `funker.page`."""

    status: Mapping[str, Any] = {JOBS: {"free": 1}}

    def run(self, call: Call) -> Result:
        response: dict[str, Any] = {"gaps": [], "calls": []}
        if b'"dependents"' in (call.body or b""):
            response = {"count": 0, "jobs": []}
        if b'"count"' in (call.body or b""):
            response = {"waiting": 0, "running": 0}
        if b'"waiting_places"' in (call.body or b""):
            response = {"places": [], "is_complete": True}
        if b'"claim_preview_name"' in (call.body or b""):
            response = {"is_free": True}
        if call.function == DASHBOARD_FUNCTION:
            response = {"functions": self.summaries()}
        content_type, body = encode_value(response)
        return Result(id=call.id, content_type=content_type, body=body)

    def summaries(self) -> list[dict[str, Any]]:
        functions = RouterStatus.from_json(self.query("status")).functions
        states = Snapshot(functions=functions, conditions=diagnose_functions(functions))
        return [states.describe(name, lambda _: True) for name in functions]


class FakeRouter(EmptyJobService):
    """Calls the functions, and replies to queries about calls like a router (`QUERY`)."""

    def __init__(self, backend: FakeBackend) -> None:
        self._backend = backend
        self._calls: dict[str, dict[str, Any]] = {}  # by id, the newest last

    def run(self, call: Call, *, cancel: threading.Event | None = None) -> Result | Error:
        """Call an existing function in the caller's thread."""
        return self.begin(call, cancel=cancel)

    def begin(
        self,
        call: Call,
        *,
        body: Iterable[bytes] | None = None,
        cancel: threading.Event | None = None,
    ) -> Result | Error:
        if call.function in (JOBS, DASHBOARD_FUNCTION):
            return super().run(call)
        record = self._calls[call.id] = {
            "id": call.id,
            "function": call.function,
            "outcome": "running",
            "replica": f"{call.function}.1",
            "at": time.time(),
            "queue_ms": 0,
            "start_ms": 0,
        }
        outcome = Functions(self._backend.handlers).begin(call, body=body, cancel=cancel)
        failed = isinstance(outcome, Error)
        record |= {
            "outcome": outcome.code if failed else "ok",
            "message": outcome.message if failed else "",
            "run_ms": 0,
            "attempt": 1,
            "output": "",
        }
        return outcome

    def ping(self, function: str) -> Pong:
        return Pong(number=1, function=function, state="idle")

    def close(self) -> None: ...

    def running(self, function: str) -> list[str]:
        """Return the IDs of running calls."""
        calls = self._calls.values()
        return [c["id"] for c in calls if (c["function"], c["outcome"]) == (function, "running")]

    def query(self, what: str, *, function: str = "", id: str = "", limit: int = 0):
        match what:
            case "call":
                return self._calls.get(id)
            case "key":
                keys = self._backend.keys()
                return id in [key.public for key in keys]
            case "calls":
                finished = [call for call in self._calls.values() if call["outcome"] != "running"]
                matching = [
                    call for call in reversed(finished) if function in ("", call["function"])
                ]
                return matching[:limit] if limit else matching
        functions = {
            deployed.name: self._status(deployed) for deployed in self._backend.functions()
        }
        functions |= self.status
        return {
            "epoch": "e",
            "release": __version__,
            "uptime_s": 1.0,
            "snapshot_age_s": 0.0,
            "functions": functions,
        }

    def _status(self, function: DeployedFunction) -> dict[str, Any]:
        calls = self.query("calls", function=function.name)
        errors = [call["message"] for call in calls if call["outcome"] != "ok"]
        running = self.running(function.name)
        replica = {"replica": f"{function.name}.1", "version": "", "protocol": PROTOCOL}
        return {
            "names": [function.name],
            "wanted": function.wanted,
            "running": function.running,
            "image": function.image,
            "version": version_number_of(function.labels),
            "routed": True,
            "failing": None,
            "free": function.running - len(running),
            "busy": len(running),
            "starting": 0,
            "queued": 0,
            "arrivals": 0.0,
            "calls": len(calls),
            "errors": len(errors),
            "recent": {
                "calls": len(calls),
                "errors": len(errors),
                "error": errors[0] if errors else "",
                "median_s": 0.004 if calls else None,
                "p95_s": 1.5 if calls else None,
            },
            "replicas": [replica | {"state": "busy" if running else "free", "calls": running}],
        }


class ScriptedController(EmptyJobService):
    """A controller with scripted replies."""

    def __init__(self, status=None, records=()) -> None:
        self._status_reply = status
        self.records = list(records)

    def query(self, what: str, *, function: str = "", id: str = "", limit: int = 0):
        if isinstance(self._status_reply, Exception):
            raise self._status_reply
        match what:
            case "status":
                status = self._status_reply or {}
                return {**status, "functions": {**self.status, **status.get("functions", {})}}
            case "calls":
                return [r for r in self.records if function in ("", r["function"])][: limit or None]
            case _:
                return next((r for r in self.records if r["id"] == id), None)


def call_record(**fields) -> dict[str, Any]:
    """Return a router's record of a call."""
    identity = {"id": ID, "function": "add", "outcome": "ok", "replica": "add.1.task", "at": 0.0}
    times = {"queue_ms": 0, "start_ms": 3, "run_ms": 1500, "attempt": 1}
    return {**identity, **times, "message": "", "output": "", **fields}


def log_line(text: str, *, call: str = ID, stream="stdout") -> LogLine:
    """Return a line of a log."""
    return LogLine(text=text, stream=stream, replica="add.1", node="n", time="T", call=call)
