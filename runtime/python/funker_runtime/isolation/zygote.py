"""The zygote: the ancestor of the workers of `isolation: process`. It may preload the handler.

The main process forks the zygote before it creates a ZeroMQ context. The zygote is single-threaded
and forks one supervisor per slot (`fork_per_call`). If a supervisor dies, the zygote kills the
slot's remaining processes and forks a new supervisor. The zygote dies with the main process, and
the supervisors with the zygote, so no process outlives the main process.

Messages to the main process, over the control socket that the supervisors share:

    {"loaded": status, "anew": bool}         the zygote is ready. Carries the sandbox status,
                                             whether each worker has to load the handler itself,
                                             and the descriptor for `process_priorities`, if any
    {"failed": …}                            why the handler can't be loaded
    {"slot": number, "supervisor": status}   a supervisor has died and will be replaced
"""

from __future__ import annotations

import contextlib
import functools
import gc
import json
import os
import socket
import sys
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, NoReturn

from funker_runtime import linux
from funker_runtime.codec import error_report
from funker_runtime.invocation import worker_link
from funker_runtime.invocation.handler import RawHandler
from funker_runtime.isolation import rehearsal, worker
from funker_runtime.isolation.fork_per_call import (
    CLEANUP_TIMEOUT_S,
    FORK_RETRY_DELAY_S,
    SlotSupervisor,
    WorkerLoader,
)
from funker_runtime.isolation.huge_pages import collapse_pages
from funker_runtime.sandbox import cleanup, emptied_tmp, private_tmp, residue, shared_memory
from funker_runtime.settings import SettingError, command

if TYPE_CHECKING:
    from funker_runtime.invocation.handler import Handler
    from funker_runtime.sandbox.call_setup import CallSetup
    from funker_runtime.settings import Settings

#: The zygote exits if more supervisors than this die within `DEATH_WINDOW_S`, since no call can
#: run on this machine then.
MAX_SUPERVISOR_DEATHS = 10
#: The sliding window in which supervisor deaths are counted.
DEATH_WINDOW_S = 10.0


def main(
    control: socket.socket,
    loader: worker.Loader,
    settings: Settings,
    start_times: shared_memory.CallStartTimes,
) -> NoReturn:
    worker.prepare_streams()
    with contextlib.suppress(KeyError, ValueError, OSError):
        os.close(int(os.environ.pop("FUNKER_LIFELINE")))  # belongs to the main process
    try:
        function, setup = _prepare(loader, settings, start_times)
    except Exception as error:  # noqa: BLE001 - an import can raise anything
        worker_link.send(control, {"failed": error_report.describe(error)})
        sys.exit(1)
    if (threads := len(os.listdir("/proc/self/task"))) > 1:  # noqa: PTH208
        print(
            f"funker: loading the handler has started {threads - 1} threads; with `--preload`, "
            "calls don't have them. Start them in a function with @funker.after_fork.",
            file=sys.stderr,
        )
    imported = {*sys.modules}
    rehearsal.rehearse(is_python=not (command() or os.environ.get("FUNKER_JAVASCRIPT")))
    if function is None:
        rehearsal.forget_hidden(kept=imported)
    gc.enable()
    linux.become_subreaper()
    gc.collect()
    collapse_pages()
    gc.freeze()  # loaded objects live as long as the process
    loads_per_worker = function is None or (
        isinstance(function, RawHandler) and function.loads_per_worker
    )
    loaded = json.dumps({"loaded": setup.residue, "anew": loads_per_worker}).encode()
    if (listener := setup.listener) >= 0:
        socket.send_fds(control, [loaded], [listener])
        os.close(listener)  # otherwise calls could approve their own system calls
    else:
        control.send(loaded)
    load = functools.partial(_load_in_worker, function, loader, settings)
    Zygote(control, load, setup, settings).run()


def _volume_targets() -> Iterator[str]:
    from funker_runtime.storage.volumes import volumes_of  # only local replicas read the targets

    yield from (volume.target for volume in volumes_of(os.environ))


def _prepare(
    loader: worker.Loader, settings: Settings, start_times: shared_memory.CallStartTimes
) -> tuple[Handler | None, CallSetup]:
    """Return the handler if it is preloaded, and the sandbox. Raises what the import raises."""
    paths = [shared_memory.DIRECTORY] if shared_memory.make_private() else []
    function = loader(settings) if settings.preload else None
    if function is None and emptied_tmp.prepare(settings, _volume_targets()):
        paths.append(private_tmp.DIRECTORY)
    swept = [shared_memory.SweptDirectory(path, start_times) for path in paths]
    if function is not None:
        return function, residue.restrict(settings.ulimits, settings.writable, swept)
    # As in a container, the limits apply once the handler has loaded.
    setup = residue.restrict({}, settings.writable, swept, keeps_directory=True)
    level, _, reason = setup.residue.partition(": ")
    if level == "off" and settings.is_in_container:
        raise SettingError(
            f"isolation `process` can't keep one call's files from the next here: {reason}. Use "
            "`--isolation container`"
        )
    return None, setup


def _load_in_worker(
    preloaded: Handler | None, loader: worker.Loader, settings: Settings, link: socket.socket
) -> worker.Loaded:
    """Prepare a fresh worker for its call."""
    clock = linux.UncontendedClock(keep_open=False)  # a call must find no descriptors of ours
    if preloaded is not None:
        if isinstance(preloaded, RawHandler):
            preloaded.start()
        return worker.Loaded(preloaded, clock)
    if worker_link.receive(link) is None:  # "warm", which follows the previous call's cleanup
        os._exit(0)
    started_us = clock.now_us()
    function = worker.load(link, loader, settings)
    load_us = clock.now_us() - started_us
    worker_link.send(link, {"warm": True})
    return worker.Loaded(function, clock, load_us)


class Zygote:
    def __init__(
        self,
        control: socket.socket,
        load: WorkerLoader,
        setup: CallSetup,
        settings: Settings,
    ) -> None:
        self._pid = os.getpid()
        self._control = control
        self._load = load
        self._setup = setup
        self._settings = settings
        self._slots: dict[int, int] = {}  # slot numbers by supervisor pid
        self._death_times: list[float] = []

    def run(self) -> NoReturn:
        for number in range(self._settings.slots):
            self._fork(number)
        while True:
            pid, status = os.waitpid(-1, 0)
            if pid not in self._slots:
                continue  # an orphan of a dead supervisor
            number = self._slots.pop(pid)
            now = time.monotonic()
            self._death_times = [
                died_at for died_at in self._death_times if now - died_at < DEATH_WINDOW_S
            ] + [now]
            if len(self._death_times) > MAX_SUPERVISOR_DEATHS:
                print("funker: the processes that start workers keep dying", file=sys.stderr)
                sys.exit(1)
            cleanup.kill_children(self._slots, now + CLEANUP_TIMEOUT_S)
            message = {"slot": number, "supervisor": status}
            self._control.send(json.dumps(message).encode())
            self._fork(number)

    def _fork(self, number: int) -> None:
        while True:
            try:
                pid = os.fork()
            except OSError:
                time.sleep(
                    FORK_RETRY_DELAY_S
                )  # no event signals that resources are available again
                continue
            if pid == 0:
                supervisor = SlotSupervisor(
                    number,
                    zygote=self._pid,
                    control=self._control,
                    load=self._load,
                    setup=self._setup,
                    max_body=self._settings.max_body,
                )
                supervisor.run()
            self._slots[pid] = number
            return
