"""A swarm's functions for the reconciler.

The engine sends events when services and keys change. Replicas send none, so `SwarmFleet` asks for
the tasks of functions that lack replicas.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, NamedTuple

import docker.errors

from funker.backends.errors import BackendError
from funker.backends.labelled_store import KeyStore
from funker.backends.models import DeployedFunction
from funker.backends.swarm import pruning_job
from funker.backends.swarm.control_plane import jobs_node
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.rollout.preflight import clear_old_trials
from funker.backends.swarm.services import function_keys, placement
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import NETWORK, network_names
from funker.backends.swarm.services.service_reader import (
    Service,
    is_routed,
    is_updating,
    networks_of,
    policies_of,
    stack_of,
)
from funker.backends.swarm.services.service_status import deployed_function
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.services.tasks import why_ending, why_missing
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import Key

#: Seconds that replicas may be missing before `observe` asks for the reason. A one-shot replica is
#: missing for a moment after each call.
_MISSING_S = 2.0
#: Seconds between two requests for the reason.
_REASON_S = 5.0
#: Seconds between two requests for the nodes, which rarely change.
_NODES_S = 30.0
#: Seconds between two clean-ups.
_TIDY_S = 60.0
#: Seconds that the key of a missing function stays, because the function's deploy may be under way.
_UNUSED_KEY_S = 600.0
#: Seconds until the first removal of old images, and between two removals.
_PRUNE_FIRST_S, _PRUNE_S = 600.0, 86_400.0
#: Stored versions of a function: the present one, and one to go back to.
_VERSIONS = 2


class SwarmFleet:
    """Implements `base.Fleet`."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._services = Services(engine)
        self._changes = Changes(engine)
        self._missing: dict[str, _Missing] = {}
        #: The observed services, by name.
        self._seen: dict[str, Service] = {}
        #: The names of the functions' networks, by ID. Empty: the network was removed.
        self._networks: dict[str, str] = {}
        #: Specs of stacks' functions, by version, the latest observed last.
        self._versions: dict[str, dict[str, dict[str, Any]]] = {}
        self._nodes: list[dict[str, Any]] = []
        self._next_nodes = 0.0
        self._observations: dict[str, _Observation] = {}
        self._next_tidying = 0.0
        self._next_pruning = time.monotonic() + _PRUNE_FIRST_S

    def observe(self) -> list[DeployedFunction]:
        """Takes one request, and one more for each function that lacks replicas.

        Now and then, also removes leftovers of killed deploys.
        """
        self._seen = services = {
            service["Spec"]["Name"]: service for service in self._services.functions()
        }
        self._tidy()
        self._read_networks(list(services.values()))
        if any(policies_of(service).followed for service in services.values()):
            self._read_nodes()
        self._missing = {name: each for name, each in self._missing.items() if name in services}
        self._versions = {name: each for name, each in self._versions.items() if name in services}
        # With a thousand functions, hardly any has changed since the last observation.
        around, before = (self._nodes, self._networks), self._observations
        self._observations = {
            name: before[name]
            if name in before and before[name].is_of(service, around)
            else _Observation(service, around, self._observed(name, service))
            for name, service in sorted(services.items())
        }
        return [each.function for each in self._observations.values()]

    def lost_nodes(self) -> list[str]:
        return sorted(
            placement.hostname(node)
            for node in self._services.lost_nodes
            if node["Spec"].get("Availability") != "drain"  # may be off on purpose
        )

    def keys(self) -> list[Key]:
        theirs = (function_keys.in_service(service["Spec"]) for service in self._seen.values())
        return [*KeyStore(SwarmStore(self._engine)).all(), *chain.from_iterable(theirs)]

    def wait(self, seconds: float) -> None:
        self._changes.wait(seconds)

    def scale(self, numbers: Mapping[str, int]) -> dict[str, FunkerError]:
        refused: dict[str, FunkerError] = {}
        for name, replicas in numbers.items():
            try:
                with self._engine.errors():
                    service = self._seen.get(name) or self._services.existing(name)
                    self._services.autoscale(service, replicas)
            except FunkerError as error:
                refused[name] = error
        return refused

    def revive(self, name: str) -> bool:
        with self._engine.errors():
            service = self._services.existing(name)
            self._services.end_surplus(service)
            return self._services.revive(service)

    def put_back(self, name: str, version: str) -> bool:
        spec = self._versions.get(name, {}).get(version)
        if spec is None or name not in self._seen:
            return False
        with self._engine.errors():
            return self._services.put_back(self._seen[name], spec)

    def close(self) -> None:
        self._changes.close()
        self._engine.close()

    def _tidy(self) -> None:
        if time.monotonic() >= self._next_tidying:
            jobs_node.label_node_unattended(self._engine)
            clear_old_trials(self._engine)
            function_keys.remove_unused(self._engine, self._seen, _UNUSED_KEY_S)
            if pruning_job.clear(self._engine) and time.monotonic() >= self._next_pruning:
                pruning_job.start(self._engine)
                self._next_pruning = time.monotonic() + _PRUNE_S
            self._next_tidying = time.monotonic() + _TIDY_S

    def _observed(self, name: str, service: Service) -> DeployedFunction:
        function = deployed_function(service)
        missing = ""
        if function.running < function.wanted:
            missing = self._why_missing(name, service)
        else:
            self._missing.pop(name, None)
        ours = [identity for identity, name in self._networks.items() if name == NETWORK]
        return replace(
            function,
            cores=placement.cores(service["Spec"]["TaskTemplate"], self._nodes),
            routed=is_routed(service["Spec"], ours),
            version=self._version(name, service),
            updating=is_updating(service),
            problem=missing or function.problem,
            failing=self._missing[name].ending if missing else "",
        )

    def _why_missing(self, name: str, service: Service) -> str:
        now = time.monotonic()
        missing = self._missing.setdefault(name, _Missing(now + _MISSING_S))
        if now >= missing.ask_at:
            with self._engine.errors():
                tasks = self._services.tasks(service)
            missing.ask_at = now + _REASON_S
            missing.reason = why_missing(service["Spec"], tasks)
            missing.ending = why_ending(tasks)
        return missing.reason

    def _version(self, name: str, service: Service) -> str:
        """Store the spec of a stack's function for `put_back`. Other functions had a trial."""
        if not stack_of(service):
            return ""
        container = service["Spec"]["TaskTemplate"].get("ContainerSpec")
        version = hashlib.sha256(json.dumps(container, sort_keys=True).encode()).hexdigest()
        kept = self._versions.setdefault(name, {})
        kept.pop(version, None)
        kept[version] = service["Spec"]
        while len(kept) > _VERSIONS:
            del kept[next(iter(kept))]
        return version

    def _read_nodes(self) -> None:
        if time.monotonic() >= self._next_nodes:
            with self._engine.errors():
                self._nodes = self._engine.api.nodes()
            self._next_nodes = time.monotonic() + _NODES_S

    def _read_networks(self, services: Sequence[Service]) -> None:
        used = {identity for service in services for identity in networks_of(service["Spec"])}
        if used <= self._networks.keys():
            return
        with self._engine.errors():
            found = network_names(self._engine)
        self._networks = {identity: found.get(identity, "") for identity in used}


class _Observation(NamedTuple):
    """An observed function, and the input of the observation."""

    service: Service
    #: Nodes and networks.
    around: tuple[object, object]
    function: DeployedFunction

    def is_of(self, service: Service, around: tuple[object, object]) -> bool:
        """Whether another observation would have the same result."""
        is_whole = self.function.running >= self.function.wanted
        return is_whole and self.around == around and self.service == service


@dataclass(slots=True)
class _Missing:
    ask_at: float
    reason: str = ""
    #: Why replicas end before they are ready, if they do.
    ending: str = ""


#: Seconds before a broken stream of events is opened again.
_PAUSE_S = 1.0


class Changes:
    """Follows the engine's events about services and configs in a thread, until `close`."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._changed = threading.Event()
        self._closing = threading.Event()
        self._lock = threading.Lock()  # guards _stream and _closing
        self._stream: Any = None
        self._thread = threading.Thread(target=self._follow, name="funker-changes", daemon=True)
        self._thread.start()

    def wait(self, seconds: float) -> None:
        self._changed.wait(seconds)
        self._changed.clear()

    def close(self) -> None:
        with self._lock:
            self._closing.set()
            stream = self._stream
        if stream is not None:
            with contextlib.suppress(OSError, AttributeError):  # the stream has just ended
                stream.close()
        self._thread.join()

    def _follow(self) -> None:
        while not self._closing.is_set():
            # `observe` reports an engine that doesn't answer.
            with contextlib.suppress(BackendError):
                self._read()
            self._closing.wait(_PAUSE_S)

    def _read(self) -> None:
        with self._engine.errors():
            stream = self._engine.api.events(decode=True, filters={"type": ["service", "config"]})
            try:
                with self._lock:
                    if self._closing.is_set():
                        return
                    self._stream = stream
                self._changed.set()  # changes before this stream went unnoticed
                for _ in stream:
                    self._changed.set()
            except ValueError as error:
                if not self._closing.is_set():  # else `close` has cut a line
                    raise docker.errors.DockerException(f"events: {error}") from error
            finally:
                with self._lock:
                    self._stream = None
                stream._response.close()
