"""Entry point of the job service, which serves `funker.jobs` and runs due jobs.

FUNKER_STORE            where jobs are stored: a file, or `postgresql://USER:PASSWORD@HOST/DATABASE`
                        (/var/lib/funker/jobs.db)
FUNKER_STORE_FILE       a file that contains the value of FUNKER_STORE, such as a secret
FUNKER_STORE_MARKER     a file that the service creates once it has opened a store. While that file
                        exists, it creates no store. It never creates the one at the default path
FUNKER_ROUTER           the router's address (funker-router:5571)
FUNKER_ROUTER_KEY_FILE  the file with the router's keys (/run/secrets/funker-router-key)
FUNKER_MAX_BODY         the maximum size of a job's body or result, in bytes (16 MiB)
FUNKER_CALLBACK_HOSTS   a comma-separated allowlist of hosts for callbacks
                        (public addresses; with a token, private ones, too)
FUNKER_PAUSED           1: accept jobs, but run no jobs and no schedules, and delete nothing, until
                        `funker up --resume`

The retention settings are in `funker.jobs.retention`, and those of files in `files.quota`.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import signal
import sys
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import uvloop

from funker.client.caller_settings import max_body
from funker.client.file_transfer import MAX_REQUEST_BYTES
from funker.client.jobs import max_json_size
from funker.client.transport.event_loop import LoopTransport
from funker.jobs import retention
from funker.jobs.api import jobs_function
from funker.jobs.api.async_function import AsyncFunctions
from funker.jobs.api.context import JobsContext
from funker.jobs.dashboard import dashboard_function
from funker.jobs.dashboard.baselines import Baselines
from funker.jobs.dashboard.context import DashboardContext
from funker.jobs.dashboard.overview import Overview
from funker.jobs.dashboard.sign_in import handle_sign_in
from funker.jobs.dashboard.signatures import handle_signatures
from funker.jobs.db.database import NoStore
from funker.jobs.files import requests as file_requests
from funker.jobs.files.quota import Quota
from funker.jobs.history.collector import CallHistory
from funker.jobs.history.records import CallHistoryStore
from funker.jobs.history.replica_store import ReplicaStore
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue import callback_sender
from funker.jobs.queue.callback_allowlist import (
    ALLOWLIST_VARIABLE,
    AllowedHosts,
    connected_networks,
)
from funker.jobs.queue.runner import Runner
from funker.jobs.queue.store import Store
from funker.jobs.queue.store_thread import STORE_RETRY_DELAY_S, StoreThread
from funker.jobs.triggers.dispatcher import TriggeredJobs
from funker.jobs.volume import FILE
from funker.jobs.watchdog import StoreErrors, Watchdog
from funker.protocol import pause
from funker.protocol.errors import FunkerError, QueueFull
from funker.protocol.key_files import ROUTER_FILE, ROUTER_NAME, ROUTER_PORT, router_keys
from funker.protocol.key_permissions import (
    ASYNC,
    CALLBACK,
    DASHBOARD_FUNCTION,
    DOWNLOAD,
    FILES,
    JOBS,
    SIGN_IN,
    SIGNATURES,
)
from funker.service.builtin_function import BuiltinFunction, BuiltinServer
from funker.service.ticket_server import TicketServer
from funker.spec.parse.store_file import read_store_location
from funker.spec.parse.text_files import TextError
from funker.util import open_files, process_log

log = logging.getLogger(__name__)

#: Exit status if the store is missing.
EXIT_NO_STORE = 3
#: How long to wait for the store file. After a manual stack deploy, it is created a moment later.
STORE_CREATION_TIMEOUT_S = 3.0
#: Concurrency limit of `funker.jobs` and of `funker.async`. Most of their calls are long polls.
SLOTS = 4096
#: Concurrency limit of each of the dashboard's built-in functions. Their calls are short.
DASHBOARD_SLOTS = 64
#: Timeout for each phase of a graceful shutdown: draining calls, and releasing the claim.
SHUTDOWN_TIMEOUT_S = 2.0
#: Net allocations between garbage collections. It can be high because requests create few cycles.
GC_THRESHOLD = 20_000


async def serve(environ: Mapping[str, str]) -> None:
    """Serve until SIGTERM. Raises `FunkerError`."""
    stopping = asyncio.Event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, stopping.set)
    address = environ.get("FUNKER_ROUTER") or f"{ROUTER_NAME}:{ROUTER_PORT}"
    keys = None
    if environ.get("FUNKER_INSECURE") != "1":
        keys = router_keys(environ.get("FUNKER_ROUTER_KEY_FILE") or ROUTER_FILE).as_client
    retention_policy = retention.Retention.read(environ)
    router = LoopTransport(address, keys=keys)
    is_paused = pause.is_paused(environ)
    watchdog = Watchdog(router, is_paused=is_paused)
    reporting = asyncio.create_task(watchdog.report())
    marker = Path(file) if (file := environ.get("FUNKER_STORE_MARKER")) else None
    try:
        store = await _open_store(_store_location(environ), stopping, watchdog.store_errors, marker)
    except FunkerError as error:
        await watchdog.report_startup_failure(error)
        raise
    if store is None:
        return
    store.on_error = watchdog.store_errors.add
    watchdog.disk.file = None if store.is_shared else Path(store.name)
    store_thread = StoreThread(store)
    runner = Runner(store_thread, router)
    triggers = TriggeredJobs(store_thread, runner, router)
    runner.refresh_status = triggers.refresh_status
    rollup_store = RollupStore(store)
    history = CallHistory(CallHistoryStore(store), rollup_store, ReplicaStore(store), router)
    coroutines = [history.run(), watchdog.run_checks(store_thread, runner, triggers)]
    if is_paused:
        log.warning("paused: no jobs or schedules run until `funker up --resume`")
        coroutines.append(triggers.watch_router())
    else:
        coroutines += [
            runner.run(),
            triggers.run(),
            retention.run(store_thread, history, retention_policy),
        ]
    if store.is_shared:
        coroutines.append(runner.listen())
    tasks = [reporting, *(asyncio.create_task(coroutine) for coroutine in coroutines)]
    # If the router is reached over TCP, the attached networks are the controller's.
    controller_networks = () if address.startswith("ipc:") else connected_networks()
    hosts = AllowedHosts.parse(environ.get(ALLOWLIST_VARIABLE, ""), controller_networks)
    jobs = JobsContext(store_thread, runner, triggers, history, hosts)
    overview = Overview(
        store_thread, Baselines(rollup_store), router, watchdog.is_store_healthy, runner.throttles
    )
    limit = max_body()
    tickets = TicketServer(
        BuiltinFunction(JOBS, partial(jobs_function.handle, jobs), SLOTS, max_json_size(limit)),
        router=address,
        max_body=limit,
    )
    dashboard = DashboardContext(
        overview, rollup_store, history, store_thread, router, tickets.outcomes
    )
    files = file_requests.Files(store_thread, Quota(store, environ))
    transfers, downloads = (
        BuiltinFunction(name, partial(files.handle, requests), file_requests.SLOTS, limit)
        for name, requests in (
            (FILES, file_requests.FILES_REQUESTS),
            (DOWNLOAD, file_requests.DOWNLOAD_REQUESTS),
        )
    )
    file_tickets = TicketServer(
        transfers, router=address, max_body=limit, max_request=MAX_REQUEST_BYTES
    )
    functions = [
        tickets.routed,
        file_tickets.routed,
        downloads,
        BuiltinFunction(ASYNC, AsyncFunctions(jobs, router), SLOTS, limit),
        BuiltinFunction(
            CALLBACK, callback_sender.CallbackSender(hosts), callback_sender.SLOTS, limit
        ),
        BuiltinFunction(
            DASHBOARD_FUNCTION,
            partial(dashboard_function.handle, dashboard),
            DASHBOARD_SLOTS,
            limit,
        ),
        BuiltinFunction(SIGN_IN, partial(handle_sign_in, dashboard), DASHBOARD_SLOTS, limit),
        BuiltinFunction(SIGNATURES, partial(handle_signatures, dashboard), DASHBOARD_SLOTS, limit),
    ]
    server = BuiltinServer(functions, router=address, keys=keys)
    log.info("started")
    await asyncio.wait(
        [*tasks, asyncio.create_task(stopping.wait())], return_when=asyncio.FIRST_COMPLETED
    )
    for task in tasks:
        if task.done():
            task.result()  # raises the task's error
    await history.close()
    await asyncio.gather(
        *(each.close(SHUTDOWN_TIMEOUT_S) for each in (server, tickets, file_tickets))
    )
    with contextlib.suppress(FunkerError, TimeoutError):
        async with asyncio.timeout(SHUTDOWN_TIMEOUT_S):
            await store_thread.run(Store.release_claim)
    store.close_for_exit()
    # Exit as if killed: in-flight calls keep running, and the next process collects their outcomes.
    os._exit(0)


def _store_location(environ: Mapping[str, str]) -> str:
    if not (file := environ.get("FUNKER_STORE_FILE")):
        return environ.get("FUNKER_STORE") or str(FILE)
    try:
        return read_store_location(Path(file))
    except TextError as error:
        raise FunkerError(f"FUNKER_STORE_FILE: {error.message}", hint=error.hint) from None


async def _open_store(
    location: str, stopping: asyncio.Event, errors: StoreErrors, marker: Path | None = None
) -> Store | None:
    """Open the store, retrying while it is unavailable. None on shutdown. Raises `NoStore`."""
    last_error = ""
    deadline = time.monotonic() + STORE_CREATION_TIMEOUT_S
    creates = not marker.exists() if marker else location != str(FILE)
    while not stopping.is_set():
        try:
            store = await asyncio.to_thread(Store, location, creates=creates)
        except NoStore:
            if time.monotonic() > deadline:
                raise
        except QueueFull as error:
            errors.add(error)
            if error.message != last_error:
                log.error(error)
            last_error = error.message
        else:
            if marker and creates:
                marker.touch()
            return store
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STORE_RETRY_DELAY_S):
                await stopping.wait()
    return None


def main() -> None:
    process_log.start("funker-jobs")
    open_files.raise_limit()  # each client with a ticket takes a descriptor
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    try:
        uvloop.run(serve(os.environ))
    except NoStore as error:
        log.error(error)
        sys.exit(EXIT_NO_STORE)
    except FunkerError as error:
        log.error(error)
        sys.exit(1)
