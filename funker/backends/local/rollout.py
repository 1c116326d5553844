"""Rolling updates of local functions: writes the function's file, waits for replicas, or reverts.

The agent starts the new version alongside the old one (see `restart_policy`).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import replace

from funker.backends import restarts
from funker.backends.access_change import access_after_write
from funker.backends.deployment import (
    CurrentState,
    WriteResult,
    changed_error,
    stopped_for_release_command,
    with_old_version_hint,
    with_replicas,
)
from funker.backends.errors import (
    BackendError,
    ControllerFailed,
    DeployFailed,
    Removed,
    Unverified,
)
from funker.backends.interfaces.function_writer import Permit
from funker.backends.labelled_store import VersionStore
from funker.backends.local import agent_api, logs
from funker.backends.local.builder import snapshot, volumes
from funker.backends.local.control_plane.lifecycle import wait_for_replica
from funker.backends.local.controller_keys import make_function_key, read_public_key
from funker.backends.local.fleet import notify_agent
from funker.backends.local.one_off.release_command import (
    run_release_command,
    wait_for_release_command,
)
from funker.backends.local.preflight import run_preflight
from funker.backends.local.state import Record, StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.url_check import CheckedBackend, UrlCheck
from funker.progress_log import report_progress, report_warning
from funker.spec import FunctionSpec
from funker.spec.access import Access

#: How long to wait for a new replica to register with the router.
_REGISTRATION_TIMEOUT_S = 5.0


class LocalRollout:
    """Implements `deployment.Rollout` on a function's file in the state directory."""

    def __init__(
        self,
        state: StateDirectory,
        spec: FunctionSpec,
        *,
        immediate: bool = False,
        permit: Permit = nullcontext,
        with_release_command: bool = False,
        url_check: UrlCheck | None = None,
    ) -> None:
        """With `immediate`, replicas of the current version stop accepting calls at once.

        With `with_release_command`, `write` first runs the spec's release command. A preflight, if
        there is one, makes the `url_check`.
        """
        self._needs_release_command = with_release_command
        self._url_check = url_check
        self._immediate = immediate
        self._permit = permit
        self._is_update = False
        self._state = state
        self._spec = spec
        self._before: Record | None = None
        self._after: Record | None = None

    def old_spec(self) -> FunctionSpec | None:
        before = self._before or (None if self._after else self._state.record(self._spec.name))
        self._is_update = before is not None
        return None if before is None else before.spec

    def new_spec(self) -> FunctionSpec:
        return self._spec

    def write(self, before_update: Callable[[], None]) -> WriteResult:
        """Write the function's file unless it is unchanged, and notify the agent.

        Raises `NoController`, `ImageMissing`, `StateUnusable` or `Removed`.
        """
        agent_api.send_request(self._state, "status")
        code_snapshot = snapshot.load(self._state, self._spec.image.rpartition("sha256:")[2])
        for warning in volumes.warnings(self._state, self._spec, code_snapshot):
            report_warning(warning)
        with self._after_release_command() as stopped:
            is_verified = self._verify_beforehand()
            before_update()
            before, after = self._put(stopped)
        notify_agent(self._state, retry=self._spec.name)
        missing = ", ".join(code_snapshot.packages)
        return WriteResult(
            outcome="created" if not before else "unchanged" if before is after else "updated",
            replicas=after.spec.replicas,
            restarted=before is None or before.revision != after.revision,
            is_verified=is_verified,
            was_pinned=before is not None and before.pinned,
            warnings=(
                f"packages.txt: the local backend doesn't install {missing}; install them yourself",
            )
            if missing
            else (),
        )

    def wait(self) -> None:
        assert self._after is not None
        try:
            wait_for_replicas(self._state, self._after)
        except KeyboardInterrupt:
            if self._after != self._before:  # the version isn't verified yet
                self.revert()
            raise

    def current_state(self) -> CurrentState:
        if (record := self._state.record(self._spec.name)) is None:
            raise Removed(self._spec.name)
        return CurrentState(record.spec, record.pinned)

    def revert(self) -> bool:
        """Restore the previous file, but keep the autoscaler's replica count."""
        assert self._after is not None
        name = self._spec.name
        with self._state.write_lock():
            current = self._state.record(name)
            if current is None or not current.is_unchanged_since(self._after):
                return False
            if self._before is None:
                self._state.drop(name)
            elif self._before.autoscaled:
                self._restore(self._before.scaled(current.spec.replicas), current)
            else:
                self._restore(self._before, current)
        notify_agent(self._state)
        return True

    def _restore(self, record: Record, current: Record) -> None:
        """Write an earlier record, without widening the access. The caller holds the lock."""
        self._state.put(record.with_access(current.access.with_version(Access.of(record.spec))))

    @contextmanager
    def _after_release_command(self) -> Iterator[Record | None]:
        """Run the release command if it is due, and then the block that writes the record.

        With `stop-first`, the old version is stopped for both, and restarted if either fails. The
        block then gets the record from before the stop.
        """
        name = self._spec.name
        before = self._state.record(name)
        if not self._needs_release_command:
            if before and not before.spec.replicas:  # perhaps for another deploy's command
                wait_for_release_command(self._state, name)
            yield None
            return
        if before is None or not (before.spec.stops_first or self._spec.stops_first):
            run_release_command(self._state, self._spec)
            yield None
            return
        report_progress(f"{name}: stopping the old version for the release command")
        stopped = replace(before.scaled(0), pinned=before.spec.scale is not None)
        with stopped_for_release_command(name):
            with self._permit(), self._state.write_lock():
                self._state.put(stopped)
            has_command = False
            try:
                notify_agent(self._state)
                for status in _status_updates(self._state):
                    if not status["functions"].get(name, {}).get("replicas"):
                        break
                    _require_unchanged(self._state, stopped)
                has_command = True
                run_release_command(self._state, self._spec)
                has_command = False
                yield before
            except BaseException as error:
                if has_command and isinstance(error, KeyboardInterrupt):
                    raise  # the command keeps running, and may be changing the data
                with self._state.write_lock():
                    current = self._state.record(name)
                    if current is not None and current.is_unchanged_since(stopped):
                        self._restore(before, current)
                notify_agent(self._state)
                raise

    def _verify_beforehand(self) -> bool:
        """Run a preflight if the update can't verify the version safely. Return whether one ran."""
        before = self._state.record(self._spec.name)
        spec = self._spec
        # A rollback stops the old replicas first, and no new one is ready while its database is
        # down.
        is_risky = self._immediate and spec.has_own_readiness
        if before is None:
            return False
        # The URL check protects only an old version that is awake.
        checks_url = (
            self._url_check and self._url_check.preflight_variables and before.spec.replicas
        )
        # The controller applies these to the old replicas too, as soon as the record is written.
        # A rollback is too urgent to wait for that check.
        has_new_limits = not self._immediate and (
            spec.calls != before.spec.calls or spec.rate_limit != before.spec.rate_limit
        )
        if with_replicas(spec, None).replicas and not (is_risky or checks_url or has_new_limits):
            return False
        if replace(before, spec=spec).revision == before.revision:
            return False
        if before.spec.replicas and (before.spec.stops_first or spec.stops_first):
            return False
        with with_old_version_hint(spec.name, VersionStore(FileStore(self._state))):
            run_preflight(self._state, spec, url_check=self._url_check)
        return True

    def _put(self, stopped: Record | None) -> tuple[Record | None, Record]:
        """Write the record. Return the old and the new one: the same object if nothing changed.

        `stopped` is the old record if `_after_release_command` has scaled the function to zero.
        """
        now = time.time()
        with self._permit(), self._state.write_lock():
            current = self._state.record(self._spec.name)
            if current is None and (self._is_update or stopped):
                raise Removed(self._spec.name)
            if current is None:  # don't inherit the key of a removed function
                with self._state.translate_errors():
                    self._state.function_key(self._spec.name).unlink(missing_ok=True)
            has_replicas = current is not None and current.spec.replicas > 0
            # If it has replicas despite the stop, another command has scaled or deployed it.
            before = self._before = current if has_replicas else stopped or current
            spec = with_replicas(self._spec, before.spec.replicas if before else None)
            if before and before.spec == spec and not (before.pinned or stopped):
                self._after = before
            else:
                old = before or Record(spec=spec, created=now, updated=now)
                # Up to release 0.2.0-4, agents start replicas without limit if the target counts as
                # rolled back.
                is_replaced = self._immediate and replace(old, spec=spec).revision != old.revision
                rolled_back_revision = old.revision if is_replaced else ""
                access = access_after_write(spec.name, (current or old).access, Access.of(spec))
                self._after = replace(
                    old, spec=spec, updated=now, pinned=False, given_up=rolled_back_revision
                ).with_access(access)
                self._state.put(self._after)
        return before, self._after


class LocalRestart:
    """Implements `restarts.Restart` on a function's file in the state directory."""

    def __init__(
        self, state: StateDirectory, record: Record, variables: Mapping[str, str] | None = None
    ) -> None:
        """`variables` override the function's environment variables in the preflight."""
        self._state = state
        self._before = self.after = record
        self._variables = variables
        self.is_verified = False

    @property
    def name(self) -> str:
        return self._before.spec.name

    def verify(self, *, stable_s: float, url_check: UrlCheck | None = None) -> None:
        if self._before.spec.stops_first:  # no second replica may run, so `wait` has to verify it
            return
        run_preflight(
            self._state,
            self._before.spec,
            variables=self._variables,
            stable_s=stable_s,
            url_check=url_check,
        )
        self.is_verified = True

    def write(self) -> None:
        with self._state.write_lock():
            if (record := self._state.record(self.name)) is None:
                raise Removed(self.name)
            self._before = record
            self.after = replace(record, rotated=time.time())
            self._state.put(self.after)
        notify_agent(self._state, retry=self.name)

    def wait(self) -> None:
        wait_for_replicas(self._state, self.after)

    def revert(self) -> bool:
        with self._state.write_lock():
            current = self._state.record(self.name)
            if current is None or not current.is_unchanged_since(self.after):
                return False
            self._state.put(replace(current, rotated=self._before.rotated))
        notify_agent(self._state)
        return True


def wait_for_replicas(state: StateDirectory, record: Record) -> None:
    """Wait until all replicas of this version have been ready, and all others are draining.

    Raises `DeployFailed` with the replicas' output, `Unverified`, `Overtaken` or `NoController`.
    """
    name = record.spec.name
    last_reported = -1
    was_ready = False
    unquoted: set[str] = set()
    for status in _status_updates(state):
        current = _require_unchanged(state, record)
        function_status = status["functions"].get(name)
        if function_status is None or function_status["revision"] != record.revision:
            if function_status and agent_api.is_earlier_release(status):  # it never will match
                raise ControllerFailed(
                    f"the controller of an earlier release misreads the settings of {name}",
                    hint="Upgrade it with `funker up`, and deploy again.",
                )
            continue
        other_replicas = [
            replica
            for replica in function_status["replicas"]
            if replica["revision"] != record.revision
        ]
        unquoted.update(replica["replica"] for replica in other_replicas)
        if function_status["failure"] and record.spec.replicas:
            raise DeployFailed(
                f"{name}: {function_status['failure']['message']}",
                traceback=function_status["failure"]["traceback"],
                output_tail=logs.tail(
                    state.logs,
                    name,
                    logs.ERROR_TAIL_LINES,
                    since=record.updated,
                    is_quoted=lambda replica: replica not in unquoted,
                ),
            )
        # The autoscaler may have scaled down in the meantime.
        desired = min(record.spec.replicas, current.spec.replicas)
        was_ready = was_ready or function_status["settled"] > 0
        if record.spec.replicas and not desired and not was_ready:
            raise Unverified(name, "it was scaled to zero in the meantime")
        if function_status["settled"] != last_reported:
            last_reported = function_status["settled"]
            report_progress(f"{name}: {last_reported} of {desired} replicas up")
        if function_status["settled"] >= desired and all(
            replica["state"] == "stopping" for replica in other_replicas
        ):
            break
    if record.spec.replicas:
        old_names = {replica["replica"] for replica in other_replicas}
        wait_for_replica(state, name, old_replicas=old_names, timeout_s=_REGISTRATION_TIMEOUT_S)


def wait_for_scaling(state: StateDirectory, record: Record) -> None:
    """Like `wait_for_replicas`, but also raises `Overtaken` if autoscaling has been resumed."""
    wait_for_replicas(state, record)
    if _require_unchanged(state, record).autoscaled:
        raise changed_error(record.spec.name)


def restart(
    state: StateDirectory,
    record: Record,
    only_if: Callable[[], bool] | None,
    url_backend: CheckedBackend | None,
) -> int:
    """See `ReplicaManager.restart`."""
    agent_api.send_request(state, "status")
    if not record.spec.replicas:
        return 0

    def is_still_wanted() -> bool:
        _require_unchanged(state, record)  # a deploy that waits for its replicas would fail
        return only_if is None or only_if()

    change = LocalRestart(state, record)
    is_restarted = restarts.restart_one(change, is_still_wanted, url_backend)
    return _require_unchanged(state, change.after).spec.replicas if is_restarted else 0


def rotate_key(state: StateDirectory, name: str) -> str:
    """Give a function a new key, and replace its replicas with a rolling restart.

    Returns the old public key once no replica uses it. Raises the errors of `run_preflight` and
    `wait_for_replicas`. After the latter, both keys stay valid.
    """
    agent_api.send_request(state, "status")
    restart = LocalRestart(state, state.existing(name))
    try:
        restarts.verify_all([restart])
        with state.write_lock():
            record = state.existing(name)
            old_public_key = read_public_key(state.function_key(name))
            # This order keeps every replica's key valid, even if this process is killed midway.
            state.put(replace(record, retired=(*record.retired, old_public_key)))
            make_function_key(state, name)
        restarts.apply_all([restart])
    except BackendError as error:
        error.add_hint(f"{name} keeps its old key.")
        raise
    record = restart.after
    for status in _status_updates(state):
        _require_unchanged(state, record)
        replicas = status["functions"].get(name, {}).get("replicas", [])
        if all(replica["revision"] == record.revision for replica in replicas):
            break
        report_progress(f"{name}: draining the replicas with the old key")
    with state.write_lock():
        state.put(replace(_require_unchanged(state, record), retired=()))
    notify_agent(state)
    return old_public_key


def wait_for_removal(state: StateDirectory, name: str) -> None:
    """Wait until a removed function has no replicas left, or has been deployed again.

    Raises `NoController`.
    """
    for status in _status_updates(state):
        remaining = status["functions"].get(name, {}).get("replicas", [])
        if not remaining or state.record(name) is not None:
            return
        report_progress(
            f"{name}: {len(remaining)} replica{'' if len(remaining) == 1 else 's'} left"
        )


def _require_unchanged(state: StateDirectory, record: Record) -> Record:
    """Return the current record. Raises `Overtaken` if another command has changed the function."""
    current = state.record(record.spec.name)
    if current is None or not current.is_unchanged_since(record):
        raise changed_error(record.spec.name)
    return current


def _status_updates(state: StateDirectory) -> Iterator[agent_api.Status]:
    """Yield the agent's status now, and again after each change (long poll)."""
    generation = -1
    while True:
        status = agent_api.next_status(state, generation)
        generation = status["generation"]
        yield status
