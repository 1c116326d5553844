"""Deploys a function: the steps that all backends share.

`Rollout.write` -> `Rollout.wait` -> a `Deployment`
                   on a failure: `Rollout.put_back`

A version is verified once one of its replicas has loaded the handler, in a trial or in service. It
has failed if its replicas can't, and is unknown if they can't be asked. Only a verified version
replaces another one, or is stored for rollbacks.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeVar

from funker.backends.errors import (
    BackendError,
    DeployFailed,
    Overtaken,
    Removed,
    Unverified,
)
from funker.backends.labelled_store import VersionStore
from funker.backends.models import Deployment, Outcome, Seen
from funker.spec import FunctionSpec, startup_hints
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.function import FunctionSettings
from funker.spec.versions import (
    NOTHING_SAID,
    About,
    Version,
    is_same,
    number_in,
    numbered,
    version_in,
    with_running,
)

S = TypeVar("S", bound=FunctionSettings)


@dataclass(frozen=True, slots=True, kw_only=True)
class Written:
    outcome: Outcome
    #: Replicas that shall run now.
    replicas: int
    #: Whether the backend replaces replicas.
    restarted: bool
    #: Whether the version has passed a trial.
    is_verified: bool = False
    #: Whether a person had pinned the number of replicas.
    was_pinned: bool = False
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Running:
    """A function as the backend runs it."""

    spec: FunctionSpec
    #: The Unix time of the last change.
    changed: float
    #: Whether the version is verified. May ask the replicas, or run a trial if there are none.
    works: Callable[[], bool]


class Rollout(Protocol):
    """Puts one new version of a function into a backend."""

    def old_spec(self) -> FunctionSpec | None:
        """Return the function's spec from before `write`; None if there was no function.

        If a spec was returned, `write` updates the function and never creates another.
        """

    def new_spec(self) -> FunctionSpec:
        """Return the spec that is deployed."""

    def write(self) -> Written:
        """Create or update the function.

        Raises `BackendError`, having changed nothing: `Removed` if `old_spec` returned the spec of
        a function that no longer exists.
        """

    def wait(self) -> None:
        """Return when the replicas are up, and one of them has loaded its handler.

        Raises `DeployFailed`, `NoNodeFits` or `ImageMissing` if the replicas don't come up, and
        `Unverified` or another `BackendError` if that is unknown.
        """

    def put_back(self) -> bool:
        """Restore the function's old version, or remove a new function.

        Returns False, having changed nothing, if the function has changed since `write`.
        """


def known_versions(stored: Sequence[Version], running: Running | None) -> Sequence[Version]:
    """Return the function's versions, newest first, whether or not the running one is stored."""
    return with_running(stored, running.spec, running.changed) if running else stored


def begin(
    spec: FunctionSpec,
    running: Running | None,
    versions: VersionStore,
    *,
    about: About = NOTHING_SAID,
    back_to: int = 0,
) -> FunctionSpec:
    """Return the spec to `deploy`, with labels that describe its version.

    First store the running version if its own deploy was killed. A version that never worked is
    only stored to be given up: no later rollback may choose it. `back_to` is the number of the
    version that a rollback deploys again.
    """
    stored = versions.of(spec.name)
    known = known_versions(stored, running)
    spec = numbered(spec, known, about, back_to=back_to)
    is_lost = len(known) > len(stored) and known[0].number != number_in(spec.labels)
    if is_lost and running and (back_to or running.works()):
        versions.add(spec.name, known[0])
    return spec


def deploy(
    spec: FunctionSpec,
    rollout: Rollout,
    versions: VersionStore,
    *,
    network: str,
    seen: Seen | None = None,
) -> Deployment:
    """Deploy a function and return when its replicas are up. Raises `BackendError`.

    After a failure the function is what it was before, and a new function is removed. But a new
    function whose handler can't be loaded stays: its replicas try again, and its callers get
    `init_failed`.

    `spec` comes from `begin`. `network` is where callers reach the function. The function must
    still be as the caller has `seen` it.
    """
    _require_unchanged(spec.name, rollout, seen)
    with _with_remedies(spec):
        written = rollout.write()
    warnings = [*written.warnings]
    is_verified = written.is_verified
    if written.replicas:
        try:
            with _with_remedies(spec):
                rollout.wait()
            is_verified = True
        except Overtaken:
            raise
        except BackendError as error:
            if not (isinstance(error, Unverified) and _may_stay_unverified(spec, written)):
                error.add_hint(_undo(rollout, spec, written, error, versions))
                raise
            warnings.append(error.message)
    else:
        warnings.append(f"{spec.name} has no replicas, so its calls get no answer")
    if written.was_pinned and spec.scale:
        warnings.append(
            f"{spec.name} was pinned to a number of replicas, and is scaled by load again"
        )
    outcome = written.outcome
    is_kept = not (written.restarted or written.was_pinned)
    if is_kept and is_same(rollout.old_spec(), rollout.new_spec()):
        outcome = "unchanged"  # only labels of Funker's own have changed
    try:
        if is_verified:  # else the next deploy stores the version, if it works by then
            versions.add(spec.name, version_in(rollout.new_spec(), time.time()))
    except BackendError as error:
        warnings.append(f"{spec.name} can't go back to this version: {error.message}")
    return Deployment(
        name=spec.name,
        outcome=outcome,
        image=spec.image_name or spec.image,
        replicas=written.replicas,
        network=network,
        restarted=written.restarted,
        warnings=tuple(warnings),
    )


def with_replicas(spec: S, present: int | None) -> S:
    """Return the spec with the number of replicas to deploy.

    A function that is scaled by load keeps its `present` number within its limits, but gets at
    least one replica, to try its handler. `present` is None for a new function.
    """
    if spec.scale is None:
        return spec
    now = spec.replicas if present is None else present
    return spec.changed(replicas=max(1, spec.scale.clamp(now)))


def old_version_note(name: str, versions_of: Callable[[str], Sequence[Version]]) -> str:
    """Return a sentence for the error of a failed deploy."""
    with contextlib.suppress(BackendError):
        if not versions_of(name):  # only versions that worked are stored
            return f"{name} is again what it was before."
    return f"The version of {name} that was deployed before still serves."


@contextlib.contextmanager
def old_version_serves(name: str, versions: VersionStore) -> Iterator[None]:
    """Add to the error of a failed trial that the function hasn't changed."""
    try:
        yield
    except Overtaken:
        raise
    except BackendError as error:
        error.add_hint(old_version_note(name, versions.of))
        raise


def retry_note(name: str) -> str:
    """Return a sentence for the error of a new function with a broken handler."""
    return f"It stays and tries again; `funker rm {name}` removes it."


@contextlib.contextmanager
def _with_remedies(spec: FunctionSpec) -> Iterator[None]:
    """Add the options to try to the error of replicas that don't come up."""
    try:
        yield
    except Unverified:
        raise
    except DeployFailed as error:
        error.hint = f"{startup_hints.hint(spec.labels)} {error.hint}".strip()
        raise


def _require_unchanged(name: str, rollout: Rollout, seen: Seen | None) -> None:
    """Raise `Overtaken` if another deploy or a removal came first."""
    if seen is None or not (seen.spec or seen.is_exact):
        return
    old = rollout.old_spec()
    if seen.spec is not None and old is None:
        raise Removed(name)
    if seen.is_exact and not is_same(seen.spec, old):
        raise Overtaken(
            f"{name} was changed by somebody else since this deploy began",
            hint="Look at it with `--dry-run`, and deploy again.",
        )


def _may_stay_unverified(spec: FunctionSpec, written: Written) -> bool:
    """Whether the function may stay although its replicas can't be asked.

    It may if it has passed a trial, or takes no calls away from a version that works.
    """
    is_new = written.outcome == "created" and CANARY_LABEL not in spec.labels
    return written.is_verified or is_new or not written.restarted


def _undo(
    rollout: Rollout,
    spec: FunctionSpec,
    written: Written,
    error: BackendError,
    versions: VersionStore,
) -> str:
    """Put the old version back, and return a sentence about the result."""
    name = spec.name
    is_canary = CANARY_LABEL in spec.labels
    if written.outcome == "unchanged":
        return "Nothing was changed."
    has_traceback = isinstance(error, DeployFailed) and error.traceback
    if written.outcome == "created" and has_traceback and not is_canary:
        return retry_note(name)
    try:
        if not rollout.put_back():
            return ""
    except BackendError as failure:
        return f"{name} couldn't be restored ({failure.message}): see `funker versions {name}`."
    if written.outcome != "updated":
        return f"{name} was removed again."
    return old_version_note(name, versions.of)
