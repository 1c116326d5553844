"""Plans the rollback of an app's last deploy. Pure.

All versions that one `funker deploy` creates have its `deploy_id`. The last deploy is the newest
one that a function of the app still runs. So a repeated rollback first completes an unfinished one,
and otherwise goes back one more deploy. Histories are newest first.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from funker.backends.models import DeployedFunction
from funker.deploy.ownership import owner_of
from funker.spec import Triggers
from funker.spec.canary import read_canary
from funker.spec.versions import (
    MAX_VERSIONS,
    DeployInfo,
    NoVersion,
    Version,
    is_same,
    original_of,
    rollback_target,
    version_from_labels,
)


class Plan(NamedTuple):
    #: The version to restore, by function.
    targets: Mapping[str, Version] = {}
    #: The functions whose canary is aborted.
    canaries: Sequence[str] = ()
    #: A version without replicas for each function that the deploy has created. Unlike a removal,
    #: that can be undone.
    created: Mapping[str, Version] = {}


def plan(
    histories: Mapping[str, Sequence[Version]],
    functions: Sequence[DeployedFunction],
    unfinished: Collection[str] = (),
) -> Plan:
    """Return what undoes the last deploy of the functions in `histories`. Raises `NoVersion`.

    `unfinished` has the ids of deploys that are in progress, and may have changed nothing yet.
    """
    stopped = {function.name for function in functions if _is_stopped(function)}
    running = {
        name: _origin(history, history[0])
        for name, history in histories.items()
        if history and not (name in stopped and _is_first_deploy(history))
    }
    canaries = {name: about for name, about in _canaries(functions).items() if name in histories}
    if in_progress := {*unfinished, *(about.deploy_id for about in canaries.values())}:
        changed = _with_ids(running, in_progress)
    else:
        changed = _of_last_deploy(running, histories)
    created = [name for name in changed if _is_first_deploy(histories[name])]
    if len(created) == len(running) and not in_progress:
        hint = "Deploy a fix, or stop a function with `funker scale NAME=0`."
        raise NoVersion(f"there is no earlier deploy of {', '.join(histories)}", hint=hint)
    targets = {name: _target(name, histories[name]) for name in changed if name not in created}
    return Plan(
        targets, sorted(canaries), {name: _stopped(name, histories[name]) for name in created}
    )


def left_behind(
    function: DeployedFunction,
    history: Sequence[Version],
    target: Version,
    functions: Sequence[DeployedFunction],
) -> list[str]:
    """Return the other functions that run a deploy which `function` leaves for `target`."""
    restored = _origin(history, target)
    origins = (_origin(history, version) for version in history)
    undone = [version for version in origins if version.number > restored.number]
    canaries = _canaries(functions)
    ids = {version.about.deploy_id for version in undone}
    ids.add(canaries.pop(function.name, DeployInfo()).deploy_id)
    running = {
        other.name: version
        for other in functions
        if other.name != function.name
        and owner_of(other.labels) == owner_of(function.labels)
        and not (_is_stopped(other) or read_canary(other.labels))
        and (version := version_from_labels(other.labels))
    }
    known = {name for name, about in canaries.items() if about.deploy_id in ids - {""}}
    known.update(_with_ids(running, ids))
    return sorted(known)


def _of_last_deploy(
    running: Mapping[str, Version], histories: Mapping[str, Sequence[Version]]
) -> list[str]:
    if not running:
        return []
    # Each deploying machine has its own clock, so the order within a history counts first.
    superseded = {
        version.about.deploy_id for name in running for version in _earlier(histories[name])
    } - {""}
    name, last = max(
        running.items(), key=lambda item: (item[1].about.deploy_id not in superseded, item[1].at)
    )
    if not last.about.deploy_id and (others := sorted(running.keys() - {name})):
        raise NoVersion(
            f"the last deploy of {name} didn't record whether it also changed {', '.join(others)}",
            hint="Compare their `funker versions`, and roll back each by name, as in "
            f"`funker rollback {name}`.",
        )
    return _with_ids(running, {last.about.deploy_id}) or [name]


def _with_ids(running: Mapping[str, Version], deploy_ids: Collection[str]) -> list[str]:
    known_ids = {*deploy_ids} - {""}
    return [name for name, version in running.items() if version.about.deploy_id in known_ids]


def _origin(history: Sequence[Version], version: Version) -> Version:
    """Trace a version through rollbacks and rebuilds to the one that its deploy has created."""
    for older in history:
        is_same_deploy = older.about.deploy_id and older.about.deploy_id == version.about.deploy_id
        if older.number == version.repeats or is_same_deploy:
            version = older
    if version.repeats:  # the origin has expired
        return Version(number=version.repeats, at=0.0, spec=None, about=version.about)
    return version


def _earlier(history: Sequence[Version]) -> list[Version]:
    """Return the versions from before the deploy that the function runs."""
    origin = _origin(history, history[0])
    return [version for version in history if version.number < origin.number]


def _is_first_deploy(history: Sequence[Version]) -> bool:
    return len(history) < MAX_VERSIONS and not _earlier(history)


def _target(name: str, history: Sequence[Version]) -> Version:
    if not (earlier := _earlier(history)):
        hint = "Check out the earlier code, and deploy it."
        raise NoVersion(f"the version of {name} before the last deploy has expired", hint=hint)
    original = original_of(earlier[0], history)
    target = original if is_same(original.spec, earlier[0].spec) else earlier[0]
    return rollback_target(name, history, target.number)


def _stopped(name: str, history: Sequence[Version]) -> Version:
    current = rollback_target(name, history, history[0].number)
    assert current.spec is not None
    spec = current.spec.changed(
        replicas=0, scale=None, triggers=Triggers(), http_host="", http_path=""
    )
    return replace(current, spec=spec)


def _canaries(functions: Sequence[DeployedFunction]) -> dict[str, DeployInfo]:
    return {
        canary.spec.name: canary.about
        for function in functions
        if (canary := read_canary(function.labels))
    }


def _is_stopped(function: DeployedFunction) -> bool:
    return not function.wanted and (function.pinned or function.spec.scale is None)
