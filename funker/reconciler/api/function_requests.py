"""The requests of `funker.fleet` that inspect and manage deployed functions."""

from __future__ import annotations

import contextlib
import platform
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

from pydantic import AwareDatetime, BeforeValidator, Field

from funker import __version__
from funker.backends.adopted_names import find_any
from funker.backends.errors import NoPolicy, NotAFunction
from funker.backends.models import DeployedFunction, LogLine
from funker.deploy import app_rollback, pending_deploys, rollback, rollback_spec
from funker.deploy.database_guard import require_saved
from funker.images.runtime import program_version
from funker.names.canaries import canary_of
from funker.protocol.conditions import summary
from funker.protocol.errors import FunctionNotFound
from funker.reconciler.api.background_deploys import (
    BackgroundDeploy,
)
from funker.reconciler.api.context import FleetContext, FleetRequest
from funker.spec.access import Access
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.parse.values import rfc3339
from funker.spec.versions import (
    MAX_MESSAGE_CHARS,
    DeployInfo,
    Version,
    is_canary_abort,
    rolled_back_numbers,
)

#: Maximum number of log lines in one response.
MAX_LOG_LINES = 1000
#: How many of the newest log lines are searched for those of an earlier time.
MAX_SEARCHED_LOG_LINES = 50_000
#: Number of characters of log text after which a response gets no further lines.
MAX_LOG_CHARS = 4 * 1024 * 1024


class Info(FleetRequest):
    """Describe this control plane."""

    do = "info"

    def handle(self, fleet: FleetContext) -> object:
        return {
            "version": __version__,
            "program": program_version(),
            "backend": fleet.backend.name,
            "arch": platform.machine(),
            "remote_deploy": fleet.remote_deploy,
            "https_port": fleet.backend.https(),
        }


class Ls(FleetRequest):
    """List all functions."""

    do = "ls"

    def handle(self, fleet: FleetContext) -> object:
        return [describe_function(function, fleet.deploys.latest) for function in fleet.functions()]


class _FunctionRequest(FleetRequest):
    name: str


class _ReadRequest(_FunctionRequest):
    #: Whether the name may also be that of an adopted service.
    adopted: bool = False

    def find(self, fleet: FleetContext) -> DeployedFunction:
        try:
            return fleet.find(self.name)
        except NotAFunction:
            if not self.adopted:
                raise
        return find_any(fleet.backend, self.name)


class Inspect(_ReadRequest):
    """Describe a function. `config` has all of the backend's details."""

    do = "inspect"

    def handle(self, fleet: FleetContext) -> object:
        function = self.find(fleet)
        config = {}
        with contextlib.suppress(FunctionNotFound):  # its first deploy may be in progress
            config = fleet.backend.inspect(function.name)
        return {**describe_function(function, fleet.deploys.latest), "config": config}


class Logs(_ReadRequest):
    """Return the tail of a function's log. Pass the returned `until` as the next `since`."""

    do = "logs"
    tail: int = Field(default=MAX_LOG_LINES, ge=0, le=MAX_LOG_LINES)
    since: Annotated[AwareDatetime | None, BeforeValidator(lambda text: text or None)] = None
    #: If set, return only the lines before this time.
    before: AwareDatetime | None = None
    #: If set, return only the lines of this replica.
    instance: str = ""

    def handle(self, fleet: FleetContext) -> object:
        name = self.find(fleet).name
        until = self.since or datetime.now(UTC)
        since = None if self.since is None else self.since.timestamp()
        if self.before is None:
            lines = list(fleet.backend.logs(name, tail=MAX_LOG_LINES, since=since))
        else:
            later_lines = fleet.backend.logs(name, tail=MAX_SEARCHED_LOG_LINES, since=since)
            lines = [
                line
                for line in later_lines
                if line.time and datetime.fromisoformat(line.time) < self.before
            ]
        # The next request starts after the last line. The engine's own errors have no timestamp.
        if times := [line.time for line in lines if line.time]:
            until = datetime.fromisoformat(times[-1]) + timedelta(microseconds=1)
        lines = [line for line in lines if line.is_from(self.instance)]
        return {
            "lines": [
                {"at": line.time, "replica": line.replica, "call": line.call, "text": line.text}
                for line in _tail(lines, self.tail)
            ],
            "until": rfc3339(until, "microseconds"),
        }


class Nodes(FleetRequest):
    """List the nodes, with what runs on each and what is missing there."""

    do = "nodes"

    def handle(self, fleet: FleetContext) -> object:
        return [asdict(node) for node in fleet.backend.nodes()]


class Scale(_FunctionRequest):
    """Set the number of replicas, clamped to the function's scaling policy.

    With `auto`, autoscaling resumes from that number.
    """

    do = "scale"
    replicas: int = Field(ge=0, le=10_000)
    auto: bool = False

    def handle(self, fleet: FleetContext) -> object:
        function = fleet.find(self.name)
        replicas = self.replicas
        if function.spec.scale is not None:
            replicas = function.spec.scale.clamp(replicas)
        elif not fleet.remote_deploy:
            raise NoPolicy(function.name, stack=function.stack)
        if replicas < function.wanted:
            require_saved(fleet.backend, function.spec, "scaling down")
        is_stop = not replicas and function.spec.scale is None
        with fleet.backend.operations.lock(
            "scaling to zero" if is_stop else "scaling", function.name
        ):
            fleet.backend.scale(function.name, replicas, wait=False)
            if function.spec.scale is not None and (not replicas or self.auto):
                # A function pinned at zero would serve no calls. Unpinned, the next call
                # triggers a cold start.
                fleet.backend.unpin(function.name)
        return {"replicas": replicas}


class Restart(_FunctionRequest):
    """Replace the replicas, like `funker restart`, and return their number once they serve."""

    do = "restart"
    url_check: bool = True

    def handle(self, fleet: FleetContext) -> object:
        function = fleet.find(self.name)
        require_saved(fleet.backend, function.spec, "a restart")
        name = function.name
        return {"name": name, "replicas": fleet.backend.restart(name, url_check=self.url_check)}


class Versions(_FunctionRequest):
    """List the function's versions, newest first."""

    do = "versions"

    def handle(self, fleet: FleetContext) -> object:
        function = fleet.find(self.name)
        versions = fleet.backend.versions(function.name)
        rolled_back = rolled_back_numbers(versions)
        functions = fleet.backend.functions() if len(versions) > 1 else []
        return [
            _describe_version(version, is_rolled_back=version.number in rolled_back)
            | {"warnings": _rollback_warnings(function, versions, version, functions)}
            for version in versions
        ]


class Rollback(_FunctionRequest):
    """Roll back immediately, like `funker rollback`, and return the restored version's number."""

    do = "rollback"
    requires_remote_deploy = True
    #: Defaults to the newest earlier version that wasn't rolled back.
    version: int | None = None
    message: str = Field(default="", max_length=MAX_MESSAGE_CHARS)
    by: str = ""

    def handle(self, fleet: FleetContext) -> object:
        backend = fleet.backend
        function = fleet.find(self.name)
        name, history = function.name, backend.versions(function.name)
        target = rollback.choose_target(backend, name, history, self.version)
        warnings = _rollback_warnings(function, history, target, backend.functions())
        rollback.check(backend, target)
        fleet.deploys.cancel(name)
        metadata = DeployInfo(by=self.by, message=self.message)
        deployment = rollback.roll_back(backend, target, metadata)
        return {
            "version": target.number,
            "replicas": deployment.replicas,
            "warnings": [*warnings, *deployment.warnings],
        }


class Rm(_FunctionRequest):
    """Remove a function gracefully: in-flight calls may finish."""

    do = "rm"
    requires_remote_deploy = True

    def handle(self, fleet: FleetContext) -> object:
        name = fleet.find(self.name).name
        fleet.deploys.cancel(name)
        labels = {function.name: function.labels for function in fleet.backend.functions()}
        # Remove the canary too, or it would take the function's place.
        canaries = [canary_of(name)] if CANARY_LABEL in labels.get(canary_of(name), {}) else []
        with fleet.backend.operations.lock("removal", name):  # also ends a first deploy
            for function_name in (*canaries, name):
                # The function may have existed only as a pending deploy.
                with contextlib.suppress(FunctionNotFound):
                    fleet.backend.remove(function_name, wait=False)
        pending_deploys.forget(fleet.backend, {name: labels.get(name, {})})
        return {}


def describe_function(
    function: DeployedFunction, deploys: Mapping[str, BackgroundDeploy]
) -> dict[str, Any]:
    """Return a function's JSON representation, including the state of its background deploy."""
    spec = function.spec
    deploy = deploys.get(function.name)
    return {
        "name": function.name,
        "names": list(function.names),
        "image": function.image,
        "replicas": function.wanted,
        "running": function.running,
        "created_at": rfc3339(datetime.fromtimestamp(function.created, UTC), "microseconds"),
        "labels": dict(function.labels),
        "env": function.env,
        "constraints": list(function.constraints),
        "secrets": [secret.source for secret in spec.secrets],
        "limits": {"memory": spec.limit_memory, "cpus": spec.limit_cpu},
        "reservations": {"memory": spec.reserve_memory, "cpus": spec.reserve_cpu},
        "read_only": function.read_only,
        "public": spec.public,
        "http": function.http.to_json(),
        "problem": summary(function.conditions) or (deploy.problem if deploy else ""),
    }


def _rollback_warnings(
    function: DeployedFunction,
    history: Sequence[Version],
    target: Version,
    functions: Sequence[DeployedFunction],
) -> list[str]:
    restored = rollback_spec.restorable(target, history, Access.of(function.http))
    warnings = rollback_spec.describe_kept(target, restored)
    if newer := app_rollback.left_behind(function, history, target, functions):
        warnings.append(f"the newer deploy goes on running in {', '.join(newer)}")
    return warnings


def _describe_version(version: Version, *, is_rolled_back: bool) -> dict[str, Any]:
    metadata = version.about
    spec = version.spec
    return {
        "number": version.number,
        "at": version.at,
        "by": metadata.by,
        "message": metadata.message,
        "commit": metadata.commit,
        "subject": metadata.subject,
        "is_abort": is_canary_abort(version),
        "repeats": version.repeats,
        "given_up": is_rolled_back,
        "image": (spec.image_name or spec.image) if spec else "",
        # Call records refer to the image by this digest.
        "digest": spec.image if spec else "",
    }


def _tail(lines: list[LogLine], max_lines: int) -> list[LogLine]:
    """Return up to `max_lines` lines from the end, limited by `MAX_LOG_CHARS`."""
    size = 0
    first = len(lines)
    while first > max(0, len(lines) - max_lines) and size < MAX_LOG_CHARS:
        first -= 1
        size += len(lines[first].text)
    return lines[first:]
