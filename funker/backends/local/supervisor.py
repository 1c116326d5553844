"""Runs the replicas of all functions, according to the desired state in the functions' files.

`restart_policy` decides which replicas to start and stop. The supervisor runs in the agent's event
loop, and a background thread removes files.
"""

from __future__ import annotations

import contextlib
import logging
import os
import queue
import secrets
import selectors
import socket
import threading
import time
from collections.abc import Callable, Container, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from funker.backends.local import function_secrets, hash_seeds, restore
from funker.backends.local.builder import runtime_files, snapshot, volumes
from funker.backends.local.controller_keys import ensure_function_key
from funker.backends.local.logs import LogWriter
from funker.backends.local.process import ReplicaProcess
from funker.backends.local.restart_policy import Failure, Pool, Start, Stop
from funker.backends.local.state import Record, StateDirectory, StateUnusable
from funker.protocol.errors import FunkerError
from funker.spec import FunctionSpec
from funker.spec.environments import temporary_owner
from funker.spec.policies.scale_policy import STARTS_PER_CORE
from funker.spec.replica_env import IMAGE_VARIABLE, environment

log = logging.getLogger(__name__)

#: How often to check for files that changed without a notification to the agent.
SCAN_INTERVAL_S = 2.0
#: How long a starting replica counts against the limit on concurrent starts. This keeps slow
#: starts, such as loading a large model, from blocking others.
_START_THROTTLE_S = 3.0


@dataclass(slots=True)
class Function:
    """One function, with the records of all revisions that have replicas."""

    name: str
    pool: Pool = field(default_factory=Pool)
    records: dict[str, Record] = field(default_factory=dict)
    #: When the last replica was started, on the monotonic clock.
    started_at: float = 0.0
    #: Paths of the interpreter and packages that the last replica started with.
    dependencies: tuple[Path, ...] = ()

    @property
    def is_gone(self) -> bool:
        return not self.pool.replicas and not self.pool.target

    def start_priority(self) -> tuple[int, float]:
        """Sort key for starts. Functions without replicas come first, as calls may be waiting."""
        return len(self.pool.replicas), self.started_at


@dataclass(slots=True, kw_only=True)
class Preflight(Function):
    """A single replica that tests a change. It doesn't register with the router."""

    #: Overrides for the function's environment variables.
    variables: dict[str, str]
    #: The PID of the process that is waiting for the result.
    owner_pid: int
    #: How the process exited after the replica was ready. Empty if it hasn't.
    crash: str = ""
    #: The result of a deploy's URL check, as in PONG.
    url_statuses: list[int] | None = None
    #: The names of all replicas that it has started. They write to the function's log.
    replica_names: list[str] = field(default_factory=list)


class Supervisor:
    """Starts, monitors and stops replicas in the agent's event loop."""

    def __init__(self, state: StateDirectory, selector: selectors.BaseSelector) -> None:
        self._state = state
        self._selector = selector
        self._runtime = runtime_files.install(state)
        self._node = socket.gethostname()
        self._url = ""
        self._functions: dict[str, Function] = {}
        #: Those that weren't asleep at the last reload. Nothing else wakes a function.
        self._in_use: dict[str, Function] = {}
        self._preflights: dict[str, Preflight] = {}
        self._processes: dict[str, ReplicaProcess] = {}
        #: The function or preflight of each process, by replica ID.
        self._function_of: dict[str, Function] = {}
        self._health: dict[str, tuple[int, Failure | None]] = {}
        # The change counters of the agent's status; see `agent_api`.
        self._generation = 0
        self._edition = 0
        self._scanned_mtime_ns = (
            -1
        )  # modification time of the functions' directory at the last scan
        self._next_scan = 0.0
        #: Hashes of the snapshots in use.
        self._used_snapshots: set[str] = set()
        self._next_pruning = 0.0
        #: Whether `funker dev` or `funker run` may own a function.
        self.has_temporary = True
        self._shutting_down = False
        self._max_concurrent_starts = STARTS_PER_CORE * (os.cpu_count() or 1)
        self._log_writer = LogWriter(state.logs)
        self._cleaner = Cleaner()

    @property
    def version(self) -> str:
        return self._runtime.version

    def __len__(self) -> int:
        return len(self._processes)

    def shut_down(self, *, immediate: bool) -> None:
        """Stop all replicas: gracefully, or with `immediate` by killing them."""
        self._shutting_down = True
        self.scan(force=True)
        if immediate:
            for process in self._processes.values():
                process.kill_at = 0.0

    def close(self) -> None:
        """Close the logs, and wait until the files of all exited replicas are removed."""
        self._log_writer.close()
        self._cleaner.finish()

    def wakeup(self) -> float:
        """Return when to call `scan`, `reconcile` or `reap` next, on the monotonic clock."""
        now = time.monotonic()
        deadlines = [self._next_scan, *(process.kill_at for process in self._processes.values())]
        if len(starting := self._starting()) < self._max_concurrent_starts:
            deadlines += [function.pool.wakeup(now) for function in self._awake()]
        return min([*deadlines, *starting])

    # Desired state

    def scan(self, *, force: bool = False) -> None:
        """Reload the functions' files if any has changed. Raises `StateUnusable`.

        Requests from commands pass `force`, which reloads unconditionally. A reload wakes the
        reconciler.
        """
        if time.monotonic() < self._next_scan and not force:
            return
        self._next_scan = time.monotonic() + SCAN_INTERVAL_S
        self._renew_without_dependencies()
        for id, preflight in self._preflights.items():
            if self._shutting_down or not _is_alive(preflight.owner_pid):
                self.stop_preflight(id)
        with self._state.translate_errors():
            mtime_ns = self._state.functions.stat().st_mtime_ns
        if mtime_ns == self._scanned_mtime_ns and not force:
            return
        self._edition += 1
        self._scanned_mtime_ns = mtime_ns
        stored = {} if self._shutting_down else self._state.stored()
        # Replicas keep running if this release can't read their function's file.
        records = {name: entry for name, entry in stored.items() if isinstance(entry, Record)}
        self.has_temporary = any(temporary_owner(each.spec.labels) for each in records.values())
        for name, record in records.items():
            ensure_function_key(self._state, name)
            function = self._functions.setdefault(name, Function(name))
            function.pool.set_target(record.revision, record.spec.replicas, record.given_up)
            live_revisions = {replica.revision for replica in function.pool.replicas.values()}
            live_revisions |= {function.pool.target, function.pool.last_good}
            function.records = {
                revision: old_record
                for revision, old_record in function.records.items()
                if revision in live_revisions
            }
            function.records[record.revision] = record
            function.pool.stops_first = any(
                live.spec.stops_first for live in function.records.values()
            )
        for name, function in self._functions.items():
            if name not in stored:
                function.pool.set_target("", 0)
        self._in_use = {
            name: function
            for name, function in self._functions.items()
            if function.pool.replicas or function.pool.desired or function.is_gone
        }
        used = {record.snapshot for function in self._all() for record in function.records.values()}
        if used != self._used_snapshots or time.monotonic() >= self._next_pruning:
            self._used_snapshots = used
            self._next_pruning = time.monotonic() + snapshot.UNUSED_SNAPSHOT_TTL_S
            self._cleaner.submit(lambda: snapshot.prune(self._state, used))
        self._generation += 1

    def _renew_without_dependencies(self) -> None:
        """Replace replicas whose cached packages were deleted, so that lazy imports keep working.

        Starting the replacements reinstalls the packages.
        """
        for function in self._in_use.values():
            if not function.pool.replicas:
                function.dependencies = ()
            # `os.path.exists` also returns False for an unreadable directory.
            if not all(map(os.path.exists, function.dependencies)):
                function.dependencies = ()
                function.pool.renew()

    def set_gateway_address(self, address: str) -> None:
        """Set the gateway's address (HOST:PORT or empty). Replicas are replaced if it changed."""
        host, _, port = address.rpartition(":")
        host = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}.get(host, host)  # noqa: S104
        url = f"http://{host}:{port}" if address else ""
        if url != self._url:
            self._url = url
            for function in self._functions.values():
                function.pool.renew()

    def retry(self, name: str) -> None:
        if name in self._functions:
            self._functions[name].pool.retry()

    def start_preflight(
        self, id: str, spec: FunctionSpec, variables: dict[str, str], owner: int
    ) -> None:
        if self._shutting_down:
            return
        record = Record(spec=spec, created=0.0, updated=0.0)
        records = {record.revision: record}
        variables = {**variables, "FUNKER_TRIAL": "1"}
        preflight = Preflight(spec.name, records=records, variables=variables, owner_pid=owner)
        preflight.pool.set_target(record.revision, 1)
        self._preflights[id] = preflight

    def stop_preflight(self, id: str) -> None:
        if id in self._preflights:
            self._preflights[id].pool.set_target("", 0)

    def reconcile(self, with_orphans: Container[str] = ()) -> None:
        """Start and stop replicas. `with_orphans` still have replicas of a previous agent."""
        for function in sorted(self._awake(), key=Function.start_priority):
            if function.pool.stops_first and function.name in with_orphans:
                continue
            for step in function.pool.plan(time.monotonic()):
                match step:
                    case Start() if len(self._starting()) < self._max_concurrent_starts:
                        self._start(function, step)
                    case Stop():
                        self._stop(function, step)
                        self._generation += 1
        self._preflights = {
            id: preflight for id, preflight in self._preflights.items() if not preflight.is_gone
        }
        if not self._shutting_down:
            gone = [name for name, function in self._in_use.items() if function.is_gone]
            for name in gone:
                del self._functions[name], self._in_use[name]
                self._log_writer.remove_log(name)
                self._generation += 1
            if gone:
                with contextlib.suppress(StateUnusable):  # the next removal tries again
                    self._state.drop_unused_keys(self._functions)

    def _all(self) -> list[Function]:
        return [*self._functions.values(), *self._preflights.values()]

    def _awake(self) -> list[Function]:
        """Return the functions and preflights that have replicas, or should have some."""
        in_use = (*self._in_use.values(), *self._preflights.values())
        return [each for each in in_use if each.pool.replicas or each.pool.desired]

    def _starting(self) -> list[float]:
        """Return, for each starting replica, when it stops counting against the start limit."""
        now = time.monotonic()
        pools = (function.pool for function in self._awake())
        replicas = (
            replica
            for pool in pools
            for replica in pool.replicas.values()
            if replica.state == "starting"
        )
        deadlines = (
            self._processes[replica.id].started_at + _START_THROTTLE_S for replica in replicas
        )
        return [deadline for deadline in deadlines if deadline > now]

    # Replicas

    def _start(self, function: Function, start: Start) -> None:
        id = secrets.token_hex(6)
        record = function.records[start.revision]
        try:
            image = snapshot.load(self._state, record.snapshot)
            if image.is_complete:
                function.dependencies = image.dependencies
                command = volumes.command(record.spec, image, image.command)
                variables = self._environment(function.pool, record, image)
                variables |= function.variables if isinstance(function, Preflight) else {}
            else:
                command = restore.command(record.snapshot)
                variables = restore.environment(os.environ)
            process = ReplicaProcess(
                self._state,
                function=function.name,
                slot=start.slot,
                id=id,
                grace=record.spec.stop_grace,
                command=command,
                directory=image.directory,
                environment=variables,
            )
        except (OSError, FunkerError) as error:
            function.pool.start_failed(start.slot, f"can't be started: {error}", time.monotonic())
            self._generation += 1
            return
        self._processes[id] = process
        self._function_of[id] = function
        if isinstance(function, Preflight):
            function.replica_names.append(process.name)
        _log_change(process, "started", start.reason)
        function.started_at = time.monotonic()
        self._log_writer.create_log(function.name)
        function.pool.started(id, start)
        for fd in process.streams:
            self._selector.register(fd, selectors.EVENT_READ, self._output_reader(process, fd))
        reader = self._message_reader(function, process)
        self._selector.register(process.link, selectors.EVENT_READ, reader)
        self._generation += 1

    def _environment(self, pool: Pool, record: Record, image: snapshot.Snapshot) -> dict[str, str]:
        is_candidate = pool.last_good not in ("", record.revision)
        runtime_variables = runtime_files.environment(
            self._runtime.directory, image.interpreter, image.directory, os.environ
        )
        function_variables = environment(record.spec)
        # Sandboxed calls can't write to their function's files anyway.
        is_writable = not record.spec.read_only and record.spec.isolation != "process"
        has_copy = is_writable or volumes.needs_copy(self._state, record.spec)
        return {
            **runtime_variables,
            **image.variables,
            **hash_seeds.variables(self._state, record.spec.name),
            "FUNKER_HANDLER": image.handler,
            "FUNKER_JAVASCRIPT": image.node,
            **function_secrets.paths(self._state, record.spec),
            "FUNKER_URL": self._url,
            **function_variables,
            **volumes.variables(self._state, record.spec),
            "PYTHONPATH": runtime_variables["PYTHONPATH"],
            "FUNKER_PYTHONPATH": function_variables.get("PYTHONPATH", ""),
            "FUNKER_FUNCTION": record.spec.name,
            IMAGE_VARIABLE: record.spec.image,
            "FUNKER_NODE": self._node,
            "FUNKER_VERSION": self._runtime.version,
            "FUNKER_ROUTER": self._state.router_endpoint,
            "FUNKER_KEY_FILE": str(self._state.function_key(record.spec.name)),
            "FUNKER_CANDIDATE": "1" if is_candidate else "",
            "FUNKER_COPY_OF": str(self._state.code / record.snapshot) if has_copy else "",
        }

    def _stop(self, function: Function, stop: Stop) -> None:
        process = self._processes[stop.id]
        _log_change(process, "stopped", stop.reason)
        process.terminate()
        process.kill_at = time.monotonic() + process.grace
        function.pool.stopping(stop.id)
        self._generation += 1

    def _output_reader(self, process: ReplicaProcess, fd: int) -> Callable[[int], None]:
        def read(_: int) -> None:
            if not process.log_output(fd, self._log_writer):
                self._selector.unregister(fd)

        return read

    def _message_reader(self, function: Function, process: ReplicaProcess) -> Callable[[int], None]:
        def read(_: int) -> None:
            for message in process.read_messages():
                match message:
                    case {"state": "idle"}:
                        function.pool.ready(process.id, time.monotonic())
                    case {"state": "failed", **failure}:
                        function.pool.failed(process.id, **failure)
                    case {"crash": crash} if isinstance(function, Preflight):
                        function.crash = crash
                    case {"url_statuses": statuses} if isinstance(function, Preflight):
                        function.url_statuses = statuses
                self._generation += 1
            if process.is_disconnected:
                self._selector.unregister(process.link)

        return read

    def reap(self) -> None:
        """Clean up after exited replicas, and kill replicas past their grace period."""
        now = time.monotonic()
        for process in list(self._processes.values()):
            if now >= process.kill_at:
                process.kill()
                process.kill_at = now + 1.0
            exit_reason = process.poll_exit()
            if exit_reason is None:
                continue
            del self._processes[process.id]
            _log_change(process, "ended", exit_reason or "clean exit")
            link_key = self._selector.get_map().get(process.link)
            if link_key is not None:
                link_key.data(selectors.EVENT_READ)
            for descriptor in (*process.streams, process.link.fileno()):
                with contextlib.suppress(KeyError):  # already unregistered
                    self._selector.unregister(descriptor)
            self._cleaner.submit(process.clean_up(self._log_writer).clear)
            function = self._function_of.pop(process.id)
            if isinstance(function, Preflight) and function.pool.settled:
                function.crash = function.crash or exit_reason or "exited"
            function.pool.exited(process.id, exit_reason, now)
            self._generation += 1

    # Status

    def change_counters(self) -> dict[str, int]:
        health = {
            name: (function.pool.desired, function.pool.failure)
            for name, function in self._in_use.items()
        }
        if health != self._health:
            self._health = health
            self._edition += 1
        return {"generation": self._generation, "edition": self._edition}

    def status(self, names: Iterable[str] | None = None) -> dict[str, Any]:
        """Return the status of these functions, or of all."""
        functions = self._functions
        names = functions if names is None else filter(functions.__contains__, names)
        return {name: self._pool_status(functions[name].pool) for name in names}

    def preflight_status(self) -> dict[str, Any]:
        preflights = self._preflights.items()
        return {
            id: self._pool_status(preflight.pool)
            | {"crash": preflight.crash, "url_statuses": preflight.url_statuses}
            | {"started": list(preflight.replica_names)}
            for id, preflight in preflights
        }

    def _pool_status(self, pool: Pool) -> dict[str, Any]:
        failure = pool.failure
        return {
            "revision": pool.target,
            "last_good": pool.last_good,
            "wanted": pool.desired,
            "running": sum(replica.state == "ready" for replica in pool.replicas.values()),
            "settled": len(pool.settled),
            "failure": failure and {"message": failure.message, "traceback": failure.traceback},
            "replicas": [
                {
                    "replica": self._processes[replica.id].name,
                    "pid": self._processes[replica.id].pid,
                    "revision": replica.revision,
                    "state": replica.state,
                    "since": self._processes[replica.id].running_since,
                }
                for replica in sorted(pool.replicas.values(), key=lambda r: (r.slot, r.id))
            ],
        }


def _is_alive(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError:
        return False
    return True


def _log_change(process: ReplicaProcess, change: str, reason: str) -> None:
    log_fields = {"function": process.function, "replica": process.name}
    log.debug("%s is %s: %s", process.name, change, reason, extra=log_fields)


class Cleaner:
    """Removes files in a background thread, because a replica may leave gigabytes behind."""

    def __init__(self) -> None:
        self._tasks: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._work, name="funker-cleaner", daemon=True)
        self._thread.start()

    def submit(self, task: Callable[[], None]) -> None:
        self._tasks.put(task)

    def finish(self) -> None:
        self._tasks.put(None)
        self._thread.join()

    def _work(self) -> None:
        while (task := self._tasks.get()) is not None:
            try:
                task()
            except OSError as error:  # continue with the next task
                log.error(error)
