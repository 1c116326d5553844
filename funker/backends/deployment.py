"""The deploy procedure that all backends share.

`Rollout.write` -> `Rollout.wait` -> a `Deployment` -> `as_observed`
                   on failure: `Rollout.revert`

A version is verified once one of its replicas has loaded the handler, in a preflight or in service.
It has failed if its replicas can't load the handler, and is unverified if they can't be reached.
Only a verified version replaces another one, or is stored for rollbacks.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Protocol, TypeVar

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
from funker.backends.models import Deployment, ExpectedState, Outcome
from funker.spec import FunctionSpec, startup_hints
from funker.spec.access import Access, effects_of
from funker.spec.canary import LABEL as CANARY_LABEL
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
    from funker.backends.url_check import UrlCheck

S = TypeVar("S", bound=FunctionSettings)

#: Matches output that suggests a conflict with the old version over a lock, a file or a port.
_mentions_conflict = re.compile(
    r"\bf?lock|\.lock|temporarily unavailable|already (in use|running)|EADDRINUSE|EAGAIN",
    re.IGNORECASE,
).search
_STOP_FIRST_HINT = (
    "The old version was still running. If the app can't run twice, because it locks its data for "
    "example, deploy with `--update-order stop-first`."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteResult:
    outcome: Outcome
    #: The desired replica count.
    replicas: int
    #: Whether the backend replaces replicas.
    restarted: bool
    #: Whether the version has passed a preflight.
    is_verified: bool = False
    #: Whether the write has replaced a replica count that a user had pinned.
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


@dataclass(frozen=True, slots=True)
class CurrentState:
    """A function as the backend has it now, whichever command has written that."""

    spec: FunctionSpec
    is_pinned: bool


class Rollout(Protocol):
    """Rolls out one new version of a function on a backend."""

    def old_spec(self) -> FunctionSpec | None:
        """Return the function's spec from before `write`, or None if the function didn't exist.

        Once this has returned a spec, `write` only updates the function and never recreates it.
        """

    def new_spec(self) -> FunctionSpec:
        """Return the spec that is being deployed."""

    def write(self, before_update: Callable[[], None]) -> WriteResult:
        """Run the release command if it is due, and create or update the function.

        Calls `before_update` after the release command and the preflight, which may take minutes.
        Raises its error or another `BackendError` without changing anything. The error is `Removed`
        if the function was removed after `old_spec` returned its spec.
        """

    def wait(self) -> None:
        """Wait until the replicas are up, and one of them has loaded its handler.

        Raises `DeployFailed`, `NoNodeFits` or `ImageMissing` if the replicas fail to start, and
        `Unverified` or another `BackendError` if their state is unknown.
        """

    def current_state(self) -> CurrentState:
        """Read the function again. Raises `Removed`, or another `BackendError`."""

    def revert(self) -> bool:
        """Restore the function's previous version, or remove a newly created function.

        Returns False, and does nothing, if the function has been modified since `write`.
        """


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
    *,
    network: str,
    expected: ExpectedState | None = None,
    url_check: UrlCheck | None = None,
) -> Deployment:
    """Deploy a function and wait until its replicas are up. Raises `BackendError`.

    On failure an update is rolled back, and a new function is removed. The exception is a new
    function whose handler fails to load: it stays, its replicas retry, and its callers get
    `init_failed`.

    `spec` comes from `assign_version`. `network` is the network on which callers reach the
    function. The deploy fails if the function no longer matches `expected`. `url_check` is the one
    that `rollout` has for its preflight.
    """
    precondition = _Precondition(spec, rollout, expected)
    if url_check:
        url_check.prepare()
    with _with_startup_hints(spec, is_update=True):  # only updates have a preflight
        written = rollout.write(precondition.require_again)
    warnings = [*precondition.warnings, *written.warnings]
    is_verified = written.is_verified
    if written.replicas:
        try:
            with _with_startup_hints(spec, is_update=written.outcome == "updated"):
                rollout.wait()
            if url_check:
                url_check.judge_replicas(spec.name)
            is_verified = True
        except Overtaken:
            raise
        except BackendError as error:
            if not (isinstance(error, Unverified) and _may_stay_unverified(spec, written)):
                error.add_hint(_undo(rollout, spec, written, error, versions))
                raise
            warnings.append(error.message)
    else:
        warnings.append(f"{spec.name} has no replicas, so its calls get no response")
    if written.was_pinned and spec.scale:
        warnings.append(f"{spec.name} was pinned to a number of replicas, and is autoscaled again")
    outcome = written.outcome
    is_undisturbed = not (written.restarted or written.was_pinned)
    if is_undisturbed and is_same(rollout.old_spec(), rollout.new_spec()):
        outcome = "unchanged"  # only Funker's internal labels have changed
    try:
        if is_verified:  # otherwise the next deploy stores the version, if it works by then
            versions.add(spec.name, running_version(rollout.new_spec(), time.time()))
    except BackendError as error:
        warnings.append(f"{spec.name} can't be rolled back to this version: {error.message}")
    return Deployment(
        name=spec.name,
        outcome=outcome,
        image=spec.image_name or spec.image,
        replicas=written.replicas,
        network=network,
        restarted=written.restarted,
        warnings=tuple(warnings),
    )


def require_expected(
    spec: FunctionSpec, current: FunctionSpec | None, expected: ExpectedState
) -> tuple[str, ...]:
    """Raise `Overtaken` unless `spec` may replace what another command has deployed meanwhile.

    It may if the expectation isn't exact, and it doesn't reopen what that command has closed.
    Returns a warning in that case.
    """
    name, seen = spec.name, expected.spec
    if seen is not None and current is None:
        raise Removed(name)
    if is_same(seen, current):
        return ()
    message = f"{name} was changed by another command since this deploy began"
    hint = "Review the differences with `--dry-run`, and deploy again."
    if expected.is_exact:
        raise Overtaken(message, hint=hint)
    if seen and current:
        access = Access.of(current)
        closed = Access.of(seen).beyond(access)
        if reopened := [each for each in Access.of(spec).beyond(access) if each in closed]:
            effect = f"With this deploy, {effects_of(reopened)}"
            raise Overtaken(f"{message}, and its access was narrowed. {effect}", hint=hint)
    return () if is_same(current, spec) else (f"{message}. This deploy replaces that version",)


def as_observed(deployment: Deployment, rollout: Rollout) -> Deployment:
    """Return the result as the function is now. Call it after the last wait of a deploy.

    Raises `Overtaken` if the function has another version by now, or was removed.
    """
    name = deployment.name
    try:
        current = rollout.current_state()
    except Overtaken:
        raise
    except BackendError as error:  # the version was deployed all the same
        warning = f"can't check that {name} still has this version: {error.message}"
        return replace(deployment, warnings=(*deployment.warnings, warning))
    written, replicas = rollout.new_spec(), current.spec.replicas
    has_other_id = version_id(current.spec.labels) != version_id(written.labels)
    # A concurrent deploy of the same settings has another id, but replaces nothing.
    if has_other_id and not is_same(current.spec, written.changed(replicas=replicas)):
        raise version_replaced_error(name)
    deployment = replace(deployment, is_pinned=current.is_pinned)
    is_autoscaled = current.spec.scale is not None and not current.is_pinned
    if is_autoscaled or replicas == deployment.replicas:
        return deployment
    warning = f"another command has scaled {name} to {replicas} in the meantime"
    if current.is_pinned:
        warning += f", and pinned it there; `funker scale {name}=auto` unpins it"
    return replace(deployment, replicas=replicas, warnings=(*deployment.warnings, warning))


def version_replaced_error(name: str) -> Overtaken:
    """Return the error of a command whose version was replaced while it waited."""
    return Overtaken(
        f"{name} was changed or rolled back in the meantime",
        hint=f"`funker versions {name}` shows what runs now.",
    )


def changed_error(name: str) -> Overtaken:
    """Return the error of a command whose version or replica count was replaced while it waited."""
    return Overtaken(
        f"{name} was changed by another command in the meantime",
        hint="`funker inspect` shows its current state.",
    )


def needs_release_command(spec: FunctionSpec, old: FunctionSpec | None) -> bool:
    """Whether a deploy runs the release command: for a new function, image or command."""
    arguments = spec.release_command_arguments
    if old is None or not arguments:
        return bool(arguments)
    return arguments != old.release_command_arguments or image_identity(spec) != image_identity(old)


def stopped_for_release_command(name: str) -> contextlib.AbstractContextManager[None]:
    """Guard the time when a `stop-first` function has no replicas for its release command."""
    return interrupt_guard(
        f"{name} is stopped for its release command. If you quit now, it may stay stopped until "
        "the next deploy."
    )


def with_replicas(spec: S, current_replicas: int | None) -> S:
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


@contextlib.contextmanager
def with_old_version_hint(name: str, versions: VersionStore) -> Iterator[None]:
    """Add a hint that the function is unchanged to the error of a failed preflight."""
    try:
        yield
    except Overtaken:
        raise
    except BackendError as error:
        error.add_hint(old_version_hint(name, versions.history))
        raise


def retry_hint(name: str) -> str:
    """Return the hint for a new function whose handler fails to load."""
    return f"It stays deployed and keeps retrying; `funker rm {name}` removes it."


@contextlib.contextmanager
def _with_startup_hints(spec: FunctionSpec, *, is_update: bool) -> Iterator[None]:
    """Add startup hints (options to try) to the error if the replicas fail to start."""
    try:
        yield
    except (ReleaseCommandFailed, Unverified, UrlCheckFailed):
        raise
    except DeployFailed as error:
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
        raise


class _Precondition:
    """Checks the expected state when a deploy begins, and again right before its update."""

    def __init__(
        self, spec: FunctionSpec, rollout: Rollout, expected: ExpectedState | None
    ) -> None:
        self._spec = spec
        self._rollout = rollout
        self._expected = expected
        self._old: FunctionSpec | None = None
        self.warnings: tuple[str, ...] = ()
        if expected and (expected.spec or expected.is_exact):
            self._old = rollout.old_spec()
            self.warnings = require_expected(spec, self._old, expected)

    def require_again(self) -> None:
        if self._expected is None or self._old is None:
            return
        current = self._rollout.current_state().spec
        # The id, because the deploy itself may have stopped the replicas or narrowed the access.
        is_replaced = version_id(current.labels) != version_id(self._old.labels)
        if is_replaced and not is_same(current, self._spec):
            self.warnings = require_expected(self._spec, current, self._expected)


def _may_stay_unverified(spec: FunctionSpec, written: WriteResult) -> bool:
    """Whether the new version may stay although its replicas can't be reached.

    It may if it has passed a preflight, or if it takes no calls away from a working version.
    """
    is_new = written.outcome == "created" and CANARY_LABEL not in spec.labels
    return written.is_verified or is_new or not written.restarted


def _undo(
    rollout: Rollout,
    spec: FunctionSpec,
    written: WriteResult,
    error: BackendError,
    versions: VersionStore,
) -> str:
    """Revert the rollout, and return a hint that describes the result."""
    name = spec.name
    is_canary = CANARY_LABEL in spec.labels
    if written.outcome == "unchanged":
        return "Nothing was changed."
    has_traceback = isinstance(error, DeployFailed) and error.traceback
    if written.outcome == "created" and has_traceback and not is_canary:
        return retry_hint(name)
    try:
        if not rollout.revert():
            return ""
    except BackendError as failure:
        return f"{name} couldn't be restored ({failure.message}): see `funker versions {name}`."
    if written.outcome != "updated":
        return f"{name} was removed again."
    return old_version_hint(name, versions.history)
