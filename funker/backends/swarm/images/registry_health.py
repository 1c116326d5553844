"""Detects that the registry of the functions' images is down, whether it is built in or not.

The engine asks the registry for an image that doesn't exist. Any answer shows that the registry is
up, even a refusal, so the check needs no login and pulls nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

import docker.errors
import requests

from funker.backends.controllers import Action
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service
from funker.backends.swarm.images.registry import is_in_registry
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import hostname, matching_nodes, node_state
from funker.backends.swarm.services.service_reader import variables_of
from funker.backends.swarm.services.tasks import is_running
from funker.backends.swarm.snapshot import SwarmSnapshot
from funker.protocol.conditions import Condition

#: Interval between checks. It is short, so that a notification about a lost node includes the
#: registry that ran there.
CHECK_INTERVAL_S = 10.0
#: Interval between requests to a registry that is up. The engine logs an error for each of them.
_REQUEST_INTERVAL_S = 60.0
#: Matches the engine's errors for a registry that hasn't answered, or whose proxy has no backend.
_NO_ANSWER = re.compile(
    r"dial tcp|connection (refused|reset)|no such host|\bEOF\b|timeout|deadline exceeded"
    r"|closed idle connection|status\b.*\b50[234]\b",
    re.IGNORECASE,
)


class _Outage(NamedTuple):
    reason: str
    #: Whether the built-in registry has no replica. Otherwise only this node may be cut off.
    is_stopped: bool
    #: The monotonic time of the first failed check.
    since: float


class RegistryHealth:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._next_request_at = 0.0
        self._outage: _Outage | None = None

    def reconcile(self, snapshot: SwarmSnapshot) -> Iterator[Action | Condition]:
        check = partial(self._check, snapshot)
        yield Action("check whether the registry is up", check, CHECK_INTERVAL_S, CHECK_INTERVAL_S)
        if outage := self._outage:
            message = f"the registry is down, so images can't be pushed or pulled: {outage.reason}"
            hint = "bring it back; `funker nodes` shows missing images"
            yield Condition("bad", "registry", message, hint).aged_by(snapshot.now - outage.since)

    def is_unreachable(self, image: str) -> bool:
        """Whether the image is in the built-in registry, and that has no replica."""
        outage = self._outage
        return outage is not None and outage.is_stopped and is_in_registry(image)

    def _check(self, snapshot: SwarmSnapshot) -> None:
        """Between two requests, only the built-in registry's tasks count."""
        if is_due := snapshot.now >= self._next_request_at:
            self._next_request_at = snapshot.now + _REQUEST_INTERVAL_S
        sends_request = is_due or self._outage is not None
        controller = snapshot.controller
        reconciler = controller.get("reconciler")
        variables = variables_of(reconciler["Spec"]) if reconciler else {}
        registry = variables.get("FUNKER_REGISTRY", "").rstrip("/")
        reason = ""
        if registry == components.BUILTIN_REGISTRY and "registry" in controller:
            reason = self._why_not_running(controller["registry"], snapshot.nodes)
        is_stopped = bool(reason)
        if registry and sends_request and not is_stopped and not self._responds(registry):
            reason = f"{registry} doesn't respond to {self._engine.api.info()['Name']}"
        since = self._outage.since if self._outage else snapshot.now
        self._outage = _Outage(reason, is_stopped, since) if reason else None

    def _why_not_running(self, service: Service, nodes: Sequence[Node]) -> str:
        tasks = Services(self._engine).tasks(service)
        if any(map(is_running, tasks)):
            return ""
        homes = matching_nodes(service["Spec"]["TaskTemplate"], nodes)
        if len(homes) == 1 and (state := node_state(homes[0])) != "ready":
            return f"its node {hostname(homes[0])} is {'drained' if state == 'drain' else state}"
        return f"{service['Spec']['Name']} has no running replica"

    def _responds(self, registry: str) -> bool:
        try:
            self._engine.api.inspect_distribution(f"{registry}/funker-health-check:none")
        except docker.errors.APIError as error:
            return not _NO_ANSWER.search(str(error.explanation).replace(registry, ""))
        except requests.ReadTimeout:  # the engine waits for the registry without a limit
            return False
        return True
