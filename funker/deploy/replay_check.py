"""The replay check: finds the unfinished jobs that a new version of their function would break.

The job service names one job for each place where jobs are. `funker_runtime.replay_check` replays
these in a process of the new version, which isn't a replica: the router never learns of it.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from funker.admin import jobs_admin_api
from funker.admin.jobs_admin_api import WaitingPlace, WaitingPlaces
from funker.backends.errors import BackendError, DeployFailed, NameTaken, NoController
from funker.backends.interfaces.combined import ReplayBackend, RolloutBackend
from funker.backends.interfaces.commands import CommandRunner
from funker.backends.interfaces.connections import Connector
from funker.backends.narrowing import require_enforceable
from funker.progress_log import report_note, report_progress
from funker.protocol.errors import FunctionNotFound, FunkerError
from funker.protocol.key_permissions import JOBS, covers
from funker.spec import FunctionSpec
from funker.spec.canary import as_canary, is_canary
from funker.spec.replica_env import environment
from funker.spec.versions import image_identity

#: Limit on the jobs that one deploy replays.
MAX_PLACES = 20
#: Limit on the time of all replays, including the loading of the handler.
REPLAY_LIMIT_S = 90.0
#: Additional time for starting the process, which may have to pull the image.
_START_LIMIT_S = 60.0
#: How long the job service may take to list the places.
_QUERY_LIMIT_S = 30.0

_PATCH_ADVICE = 'Put the change under `if funker.patched("NAME")`, or `patched` in JavaScript.'


class Verdict(NamedTuple):
    #: As in `funker_runtime.replay_check.verdicts`.
    result: str
    reason: str = ""
    #: What to do about a broken job, unless the reason says it.
    advice: str = _PATCH_ADVICE


class Findings(NamedTuple):
    #: A message for each reason why jobs are broken or unverified.
    problems: tuple[str, ...] = ()
    has_broken_jobs: bool = False
    #: Whether an error has prevented the check, so that another attempt may give verdicts.
    has_failed: bool = False


#: Replays the jobs with these IDs, and returns their verdicts. Raises `FunkerError`.
_Replay = Callable[[Sequence[str]], Mapping[str, Verdict]]


def check_replays(
    backend: ReplayBackend,
    spec: FunctionSpec,
    before: FunctionSpec | None,
    *,
    obstacle: str = "",
) -> Findings:
    """Replay waiting jobs against `spec`, which replaces `before`.

    `obstacle` is a reason why the version can't be run.
    """
    if before is None or _behaviour(spec) == _behaviour(before):
        return Findings()
    if not (_has_handler(spec) or _has_handler(before)):
        return Findings()
    return _check(backend, spec, partial(_replay, backend, spec, before), obstacle)


def check_deploy(
    backend: RolloutBackend, spec: FunctionSpec, before: FunctionSpec | None, *, obstacle: str = ""
) -> tuple[str, ...]:
    """Return warnings of the jobs whose replay is inconclusive.

    Raises `DeployFailed` if the version breaks a job, and `BackendError` if the check fails.
    A new function is checked, too, because a removed one may have left jobs.
    """
    if before is not None:
        findings = check_replays(backend, spec, before, obstacle=obstacle)
    elif not _has_handler(spec):
        return ()
    else:
        findings = _check(backend, spec, partial(_replay_in_canary, backend, spec), obstacle)
    hint = f"{spec.name} was not changed. `--no-replay-check` deploys it all the same."
    if findings.has_broken_jobs:
        raise DeployFailed("\n".join(findings.problems), hint=hint)
    if findings.has_failed:
        raise BackendError("\n".join(findings.problems), hint=hint)
    return findings.problems


def _check(backend: Connector, spec: FunctionSpec, replay: _Replay, obstacle: str) -> Findings:
    try:
        waiting = _waiting_places(backend, spec)
    except FunkerError as error:
        if isinstance(error, NoController) and not backend.has_job_store():
            return Findings()
        problem = f"the waiting jobs of {spec.name} can't be checked: {error.message}"
        return Findings((f"{problem}. {error.hint}" if error.hint else problem,), has_failed=True)
    return _replay_sample(replay, spec, waiting, obstacle)


def _has_handler(spec: FunctionSpec) -> bool:
    """Whether it can take steps. Others are deployed even if the job service is down."""
    return not (spec.is_server or spec.worker)


def _behaviour(spec: FunctionSpec) -> object:
    """Return the parts of a version that can change the path of its handler."""
    secrets = (secret.as_file() for secret in spec.secrets)
    files = {(file.source, file.target) for file in (*secrets, *spec.configs)}
    return image_identity(spec), environment(spec), files, covers(spec.may_call, JOBS)


def _waiting_places(backend: Connector, spec: FunctionSpec) -> WaitingPlaces:
    request = jobs_admin_api.waiting_places(spec.name)
    with backend.controller() as controller:
        return request.result(controller.run(request.call(deadline=_QUERY_LIMIT_S)))


def _replay_sample(
    replay: _Replay, spec: FunctionSpec, waiting: WaitingPlaces, obstacle: str
) -> Findings:
    if not (sample := waiting["places"][:MAX_PLACES]):
        return Findings()
    if not _has_handler(spec):
        broken = Verdict("diverged", "a web app or worker takes no steps", "Give it another name.")
        problems = describe(spec.name, [(place, broken) for place in waiting["places"]])
        return Findings(tuple(problems), has_broken_jobs=True)
    if spec.stops_first:
        obstacle = "with `--update-order stop-first`, the new version can't run beside the old one"
    elif not covers(spec.may_call, JOBS):  # the check would still have the old version's grants
        obstacle = f"its `--may-call` doesn't include {JOBS}, which steps need"
    verdicts: Mapping[str, Verdict] = {}
    has_failed = False
    if not obstacle:
        total = len(waiting["places"])
        jobs = sum(place["jobs"] for place in waiting["places"])
        of = f"{len(sample)} of" if waiting["is_complete"] else f"{len(sample)} of at least"
        report_progress(f"replaying waiting jobs: {of} {total} places ({of} {jobs} jobs)")
        try:
            verdicts = replay([place["id"] for place in sample])
            obstacle = "the version's runtime is from an earlier release, or can't be started"
        except FunkerError as error:
            obstacle, has_failed = error.message, True
    unknown = Verdict("unknown", obstacle)
    judged = [(place, verdicts.get(place["id"], unknown)) for place in sample]
    for note in coverage(spec.name, waiting, judged):
        report_note(note)
    has_broken_jobs = any(verdict.result == "diverged" for _, verdict in judged)
    return Findings(tuple(describe(spec.name, judged)), has_broken_jobs, has_failed)


def _replay_in_canary(
    backend: RolloutBackend, spec: FunctionSpec, ids: Sequence[str]
) -> dict[str, Verdict]:
    """A function that isn't deployed has no key to read its jobs. A canary without calls has."""
    canary = as_canary(spec, 0.0)
    if (other := backend.deployed_spec(canary.name)) and not is_canary(other.labels):
        raise NameTaken(f"the check needs the name {canary.name}, which another function has")
    require_enforceable(backend, spec)
    try:
        backend.deploy(canary)
        return _replay(backend, canary, None, ids)
    finally:
        with contextlib.suppress(FunctionNotFound):
            backend.remove(canary.name)


def _replay(
    backend: CommandRunner, spec: FunctionSpec, before: FunctionSpec | None, ids: Sequence[str]
) -> dict[str, Verdict]:
    """Return the verdicts by job ID. A runtime without the check gives none."""
    reports = _run(backend, spec, ids)
    verdicts = {id: Verdict(report["result"], report["reason"]) for id, report in reports.items()}
    passed = [
        id
        for id in ids
        if reports.get(id, {}).get("is_new_code") and verdicts[id].result == "compatible"
    ]
    if before is None or not passed:
        return verdicts
    # A job that hasn't resumed since a patch was added has no answer for it. Only the replaced
    # version can tell that the job needs its old path. If that can't run, it must be replaceable.
    try:
        earlier_reports = _run(backend, before, passed)
    except FunkerError:
        earlier_reports = {}
    if unchecked := [id for id in passed if id not in earlier_reports]:
        report_note(
            f"the deployed version of {spec.name} couldn't replay {len(unchecked)} of {len(ids)} "
            "sampled jobs, so it is unknown whether they need the old path of a removed patch"
        )
    for id, earlier in earlier_reports.items():
        for patch, answer in earlier.get("patches", {}).items():
            if not answer and patch not in reports[id]["patches"]:
                verdicts[id] = Verdict("diverged", jobs_admin_api.OLD_PATH_ERROR.format(patch))
    return verdicts


def _run(backend: CommandRunner, spec: FunctionSpec, ids: Sequence[str]) -> dict[str, Any]:
    """Return the fields of the runtime's verdicts, by job ID."""
    arguments = ("-m", "funker_runtime.replay_check", f"{REPLAY_LIMIT_S:g}", *ids)
    output = backend.run_with_settings(spec, arguments, timeout_s=REPLAY_LIMIT_S + _START_LIMIT_S)
    reports = {}
    for line in output.splitlines():
        with contextlib.suppress(ValueError, TypeError, KeyError):  # Python's own messages
            fields = json.loads(line)
            if "result" in fields and "reason" in fields:
                reports[fields["id"]] = fields
    return reports


def coverage(
    function: str, waiting: WaitingPlaces, judged: Sequence[tuple[WaitingPlace, Verdict]]
) -> list[str]:
    """Return notes on the jobs about which the verdicts say nothing, or not everything."""
    notes = []
    total = waiting["jobs"]
    sampled = [place for place, verdict in judged if verdict.result != "resumed"]
    if outside := total - len(sampled):
        alike = sum(place["jobs"] - 1 for place in sampled)
        notes.append(
            f"outside the replay check's sample: {outside} of {total} unfinished jobs of "
            f"{function}, {alike} of them with the same steps as a job in it"
        )
    if running := sum(place["jobs"] for place in waiting["places"] if place["is_running"]):
        notes.append(
            f"the replay check can't see the steps that {running} running "
            f"job{'s' * (running > 1)} of {function} may still take in the old version"
        )
    notes += [
        f"the job {place['id']} of {function} passes the replay check with a caveat: "
        f"{verdict.reason}"
        for place, verdict in judged
        if verdict.result == "compatible" and verdict.reason
    ]
    return notes


def describe(function: str, judged: Sequence[tuple[WaitingPlace, Verdict]]) -> list[str]:
    """Return a message for each distinct problem, with the jobs that have it."""
    places_by_verdict: dict[Verdict, list[WaitingPlace]] = {}
    for place, verdict in judged:
        if verdict.result not in ("compatible", "resumed"):
            places_by_verdict.setdefault(verdict, []).append(place)
    messages = []
    for verdict, places in places_by_verdict.items():
        count = sum(place["jobs"] for place in places)
        names = dict.fromkeys(repr(place["waits_for"]) for place in places if place["waits_for"])
        verb = "run" if all(place["is_running"] for place in places) else "wait"
        jobs = (
            f"1 job of {function} that {verb}s"
            if count == 1
            else f"{count} jobs of {function} that {verb}"
        )
        jobs += f" for {' or '.join(names)}" if names and verb == "wait" else ""
        jobs += f" ({'such as ' if count > 1 else ''}{places[0]['id']})"
        if verdict.result == "diverged":
            advice = "" if "`patched`" in verdict.reason else f". {verdict.advice}"
            messages.append(f"this version breaks {jobs}: {verdict.reason}{advice}")
        else:
            messages.append(f"this version is unverified for {jobs}: {verdict.reason}")
    return messages
