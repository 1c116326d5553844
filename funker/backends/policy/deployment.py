"""The sequence of a deploy: `rollout_steps` lists it, and each backend's `Rollout` does the work.

A version is verified once one of its replicas has loaded the handler, in a preflight or in service.
It has failed if its replicas can't load the handler, and is unverified if they can't be reached.
Only a verified version replaces another one, or is stored for rollbacks.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Protocol

from funker.backends.errors import (
    BackendError,
    DeployFailed,
    Overtaken,
    ReleaseCommandFailed,
    Removed,
    Unverified,
    UrlCheckFailed,
)
from funker.backends.labelled_store import VersionStore
from funker.backends.models import Deployment, Outcome
from funker.backends.operations.locks import enter_phase, require_lock, swap_unverified
from funker.backends.operations.manager import Operations
from funker.backends.policy import steps
from funker.backends.policy.steps import Description, Step
from funker.progress_log import report_progress
from funker.spec import FunctionSpec, startup_hints
from funker.spec.access import Access
from funker.spec.canary import is_canary, main_function
from funker.spec.function import FunctionSettings
from funker.spec.rollout import version_id
from funker.spec.versions import (
    NO_DEPLOY_INFO,
    DeployInfo,
    Version,
    image_identity,
    is_same,
    running_version,
    version_number_of,
    with_running,
    with_version_labels,
)
from funker.util.interrupt_guard import interrupt_guard

if TYPE_CHECKING:
    from funker.backends.policy.url_check import UrlCheck


#: Matches output that suggests a conflict with the old version over a lock, a file or a port.
_mentions_conflict = re.compile(
    r"\bf?lock|\.lock|temporarily unavailable|already (in use|running)|EADDRINUSE|EAGAIN",
    re.IGNORECASE,
).search
_STOPPED_WARNING = (
    "{name} is stopped for its release command. If you quit now, it may stay stopped until the "
    "next deploy."
)
_STOP_FIRST_HINT = (
    "The old version was still running. If the app can't run twice, because it locks its data for "
    "example, deploy with `--update-order stop-first`."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutPlan:
    """What a rollout is going to change."""

    #: The current version. None for a new function, or one that was edited into an invalid spec.
    old: FunctionSpec | None
    outcome: Outcome
    #: Whether the backend replaces replicas.
    restarted: bool
    #: Whether the write replaces a replica count that a user has pinned.
    was_pinned: bool = False
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class RunningVersion:
    """The version of a function that the backend currently runs."""

    spec: FunctionSpec
    #: The Unix time of the last change.
    changed: float
    #: Returns whether the version works. May query the replicas, or run a preflight if there are
    #: none.
    verify: Callable[[], bool]


class Rollout(Protocol):
    """The steps that roll out one version of a function. Each may raise `BackendError`."""

    def prepare(self) -> RolloutPlan:
        """Read the function, and make the new version's image available. Changes no function."""

    def stop_worker(self, name: str) -> None:
        """Stop another function for this one's release command, and wait until it has exited."""

    def stop(self) -> None:
        """Scale the function to zero, and wait until its replicas have exited."""

    def run_release_command(self) -> None:
        """Run the release command. It keeps running if this is interrupted or preempted."""

    def preflight(self, url_check: UrlCheck | None) -> bool:
        """Try a replica that gets no calls, if that is needed and possible. Return if it was."""

    def write(self) -> int:
        """Create or update the function, and return its desired replica count.

        With `stop-first`, no new replica starts before the old ones have exited. Raises
        `Overtaken` if the function has changed since `prepare`.
        """

    def wait(self) -> None:
        """Wait until the replicas are up, and one of them has loaded its handler.

        Raises `DeployFailed`, `NoNodeFits` or `ImageMissing` if the replicas fail to start, and
        `Unverified` or another `BackendError` if their state is unknown.
        """

    def restore(self) -> None:
        """Undo `stop` and `write`. Raises `Overtaken` if the function has changed since."""


def version_history(stored: Sequence[Version], running: RunningVersion | None) -> Sequence[Version]:
    """Return the function's versions, newest first, including a running one that isn't stored."""
    return with_running(stored, running.spec, running.changed) if running else stored


def assign_version(
    spec: FunctionSpec,
    running: RunningVersion | None,
    versions: VersionStore,
    *,
    about: DeployInfo = NO_DEPLOY_INFO,
    back_to: int = 0,
) -> FunctionSpec:
    """Return the spec to pass to `deploy`, with labels that describe its version.

    If the running version is missing from the history because its deploy was killed, it is stored
    first. A version that never worked is stored only during a rollback, which marks it as rolled
    back, so that no later rollback selects it. `back_to` is the number of the version that a
    rollback redeploys.
    """
    stored = versions.history(spec.name)
    history = version_history(stored, running)
    if back_to and not history:
        raise Removed(spec.name)
    spec = with_version_labels(spec, history, about, back_to=back_to)
    is_unrecorded = len(history) > len(stored) and history[0].number != version_number_of(
        spec.labels
    )
    if is_unrecorded and running and (back_to or running.verify()):
        versions.add(spec.name, history[0])
    return spec


def deploy(
    spec: FunctionSpec,
    rollout: Rollout,
    versions: VersionStore,
    operations: Operations,
    *,
    network: str,
    with_release_command: bool = False,
    workers: Sequence[str] = (),
    url_check: UrlCheck | None = None,
    narrow: Callable[[FunctionSpec], None] = lambda _: None,
) -> Deployment:
    """Deploy a function and wait until its replicas are up. Raises `BackendError`.

    The caller holds the operation records of the function and its `workers`. `spec` comes from
    `assign_version`. `network` is the network on which callers reach the function. `narrow` makes
    the router refuse what a version forbids, before a failed deploy restores that version.
    """
    if with_release_command:
        operations.wait_for_release_command(main_function(spec.name, spec.labels))
    plan = rollout.prepare()
    attempt = _Attempt(spec, plan, rollout, versions, operations, url_check, narrow)
    old = plan.old or spec if plan.outcome == "updated" else None
    try:
        with attempt.while_stopped:
            for step in rollout_steps(
                spec, old, restarts=plan.restarted, migrates=with_release_command, workers=workers
            ):
                attempt.begun.append(step)
                step.run(attempt)
    except KeyboardInterrupt:
        if old and plan.restarted and attempt.is_written and not attempt.is_verified:
            attempt.undo()
        raise
    except BackendError as error:
        attempt.end_with(error)
        raise
    return attempt.finish(network)


def rollout_steps(
    spec: FunctionSpec,
    old: FunctionSpec | None,
    *,
    restarts: bool,
    migrates: bool,
    workers: Sequence[str] = (),
) -> list[Step[_Attempt]]:
    """Return the steps that replace the version `old`, or else create the function. Pure."""
    plan = []
    if migrates and old and (spec.stops_first or old.stops_first):
        texts = [*(f"stop its worker {worker}" for worker in workers), "stop the old version"]
        stop = partial(_Attempt.stop, workers=workers)
        plan.append(Step((*map(Description, texts),), stop, _Attempt.restore))
    if migrates:
        plan.append(_RELEASE_COMMAND)
    if old and restarts:
        plan.append(_PREFLIGHT)
    return [*plan, _WRITE, _WAIT]


@dataclass
class _Attempt:
    """The state of one deploy, with the actions of its steps."""

    spec: FunctionSpec
    plan: RolloutPlan
    rollout: Rollout
    versions: VersionStore
    operations: Operations
    url_check: UrlCheck | None
    narrow: Callable[[FunctionSpec], None]
    begun: list[Step[_Attempt]] = field(default_factory=list)
    while_stopped: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)
    warnings: list[str] = field(default_factory=list)
    replicas: int = 0
    has_migrated: bool = False
    is_verified: bool = False
    #: The version that an earlier command has left unverified, once this one replaces it.
    _inherited: str | None = None

    def stop(self, workers: Sequence[str]) -> None:
        name = self.spec.name
        self._enter("stopping")
        self.while_stopped.enter_context(interrupt_guard(_STOPPED_WARNING.format(name=name)))
        for worker in workers:
            enter_phase(worker, "paused")
            report_progress(f"{name}: stopping its worker {worker} for the release command")
            self.rollout.stop_worker(worker)
        report_progress(f"{name}: stopping the old version for the release command")
        self.rollout.stop()
        for worker in workers:  # a rollback may have started it again
            require_lock(worker)

    def run_release_command(self) -> None:
        self._enter("release command")
        self.rollout.run_release_command()
        self.has_migrated = True

    def preflight(self) -> None:
        self._enter("preflight")
        self.is_verified = self.rollout.preflight(self.url_check)

    def write(self) -> None:
        if self.plan.restarted:
            self._inherited = swap_unverified(self.spec.name, version_id(self.spec.labels))
        self._enter("writing")
        self.replicas = self.rollout.write()
        self.while_stopped.close()

    def wait(self) -> None:
        """Verify the new replicas. Unreachable ones may stay if no working version is at risk."""
        self._enter("starting")
        if not self.replicas:
            return
        try:
            self.rollout.wait()
            if self.url_check:
                self.url_check.judge_replicas(self.spec.name, is_new=self.plan.restarted)
            self.is_verified = True
        except Unverified as error:
            if self.plan.restarted and not (self.is_verified or self._is_new):
                raise
            self.warnings.append(error.message)

    def restore(self) -> None:
        self.rollout.restore()

    def restore_access(self) -> None:
        """The access has widened if the old replicas are gone."""
        if (old := self.plan.old) and Access.of(self.spec).beyond(Access.of(old)):
            self.narrow(old)

    def end_with(self, error: BackendError) -> None:
        """Undo a failed deploy if that is still this command's job. The error says what is left."""
        _add_startup_hints(error, self.spec, is_update=self.plan.outcome == "updated")
        if self._is_new and isinstance(error, DeployFailed) and error.traceback:
            self._give_up()  # it stays, and callers get the error of its handler's import
            error.add_hint(retry_hint(self.spec.name))
        elif not isinstance(error, Overtaken):
            error.add_hint(self.undo())
        elif not self.is_verified:
            error.add_hint(self.begun[-1].leftover)
        if self.has_migrated:
            error.add_hint("The release command has run, and isn't undone.")

    def undo(self) -> str:
        """Undo the steps, and return a hint that describes the result."""
        name = self.spec.name
        if self.plan.outcome == "unchanged":
            return "Nothing was changed."
        try:
            enter_phase(name, "restoring")
            steps.undo(self.begun, self)
            self._give_up()
            if self.plan.outcome == "created":
                return f"{name} was removed again." if self.is_written else ""
            if self.operations.leftovers.is_stopped(name):
                return f"{name} stays stopped, because the result of a release command is unknown."
        except BackendError as failure:
            return f"{name} couldn't be restored ({failure.message}): see `funker versions {name}`."
        return old_version_hint(name, self.versions.history)

    def finish(self, network: str) -> Deployment:
        """Store the version, and return the result."""
        spec, plan, warnings = self.spec, self.plan, [*self.plan.warnings, *self.warnings]
        swap_unverified(spec.name, "")
        if not self.replicas:
            warnings.append(f"{spec.name} has no replicas, so its calls get no response")
        if plan.was_pinned and spec.scale:
            warnings.append(
                f"{spec.name} was pinned to a number of replicas, and is autoscaled again"
            )
        outcome = plan.outcome
        if not (plan.restarted or plan.was_pinned) and is_same(plan.old, spec):
            outcome = "unchanged"  # only Funker's internal labels have changed
        try:
            require_lock(spec.name)
            if self.is_verified:  # otherwise the next deploy stores the version, if it works then
                self.versions.add(spec.name, running_version(spec, time.time()))
        except Overtaken:
            raise
        except BackendError as error:
            warnings.append(f"{spec.name} can't be rolled back to this version: {error.message}")
        return Deployment(
            name=spec.name,
            outcome=outcome,
            image=spec.image_name or spec.image,
            replicas=self.replicas,
            network=network,
            restarted=plan.restarted,
            warnings=tuple(warnings),
        )

    @property
    def is_written(self) -> bool:
        return _WAIT in self.begun

    @property
    def _is_new(self) -> bool:
        """Whether the version takes no calls away from another one."""
        return self.plan.outcome == "created" and not is_canary(self.spec.labels)

    def _enter(self, phase: str) -> None:
        if self.plan.outcome != "unchanged":
            enter_phase(self.spec.name, phase)

    def _give_up(self) -> None:
        """Record that the new version needs no verification by the reconciler."""
        if self._inherited is not None:
            swap_unverified(self.spec.name, self._inherited)


_RELEASE_COMMAND = Step(
    (Description("run the release command"),),
    _Attempt.run_release_command,
    _Attempt.restore,
    leftover="The release command may still be running.",
)
_PREFLIGHT = Step(
    (Description("try a replica that gets no calls, if that is needed", is_routine=True),),
    _Attempt.preflight,
    _Attempt.restore,
)
_WRITE = Step(
    (Description("write the new version", is_routine=True),), _Attempt.write, _Attempt.restore
)
_WAIT = Step(
    (Description("wait until its replicas work", is_routine=True),),
    _Attempt.wait,
    _Attempt.restore_access,
    leftover="The new version was written, but not verified.",
)


def needs_release_command(spec: FunctionSpec, old: FunctionSpec | None) -> bool:
    """Whether a deploy runs the release command: for a new function, image or command."""
    arguments = spec.release_command_arguments
    if old is None or not arguments:
        return bool(arguments)
    return arguments != old.release_command_arguments or image_identity(spec) != image_identity(old)


def with_replicas[S: FunctionSettings](spec: S, current_replicas: int | None) -> S:
    """Return the spec with the replica count to deploy.

    An autoscaled function keeps `current_replicas`, clamped to its limits, but gets at least one
    replica so that its handler is verified. `current_replicas` is None for a new function.
    """
    if spec.scale is None:
        return spec
    replicas = spec.replicas if current_replicas is None else current_replicas
    return spec.changed(replicas=max(1, spec.scale.clamp(replicas)))


def old_version_hint(name: str, versions_of: Callable[[str], Sequence[Version]]) -> str:
    """Return the hint for a failed deploy, which tells the user that the old version remains."""
    with contextlib.suppress(BackendError):
        if not versions_of(name):  # only versions that worked are stored
            return f"{name} was restored to its previous state."
    return f"The version of {name} that was deployed before stays in place."


def retry_hint(name: str) -> str:
    """Return the hint for a new function whose handler fails to load."""
    return f"It stays deployed and keeps retrying; `funker rm {name}` removes it."


def _add_startup_hints(error: BackendError, spec: FunctionSpec, *, is_update: bool) -> None:
    """Add options to try to the error, if the replicas have failed to start."""
    has_other_cause = isinstance(
        error, Overtaken | ReleaseCommandFailed | Unverified | UrlCheckFailed
    )
    if has_other_cause or not isinstance(error, DeployFailed):
        return
    output = f"{error.message}\n{error.traceback}\n{error.output_tail}"
    hint = startup_hints.hint(spec.labels, output)
    if is_update and not spec.stops_first:
        if _mentions_conflict(output):
            hint = _STOP_FIRST_HINT
        elif spec.port and any(mount.type != "tmpfs" for mount in spec.mounts):
            hint = f"{hint} {_STOP_FIRST_HINT}"  # some servers wait for their lock in silence
    error.hint = f"{hint} {error.hint}".strip()
    # A replica whose handler doesn't load also prints the reason. Don't show it twice.
    if all(line.strip() in error.message for line in error.output_tail.splitlines()):
        error.output_tail = ""
