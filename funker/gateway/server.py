"""The gateway's entry point: connects to the router, serves HTTP, and shuts down gracefully.

FUNKER_HTTP             the listen address: `[HOST:]PORT` (8080), or `fd:N` for an open socket
FUNKER_PROXY_HTTP       the listen address for reverse proxies' requests to adopted services
FUNKER_HTTP_TRACEBACKS  `1`: error responses include the function's traceback
FUNKER_ACCESS_LOG       `1`: write one line of JSON per request to standard output
FUNKER_MAX_BODY         the maximum size of a request or response body, in bytes, except for streams
                        and web apps (16 MiB)
FUNKER_GATEWAY_PROCESSES  the number of processes of a gateway (one for each CPU, and at most 4)
FUNKER_OPENFAAS_PRIVATE  `1`: functions deployed by OpenFaaS clients require a token over HTTP
FUNKER_TRUSTED_PROXIES  comma-separated addresses and networks of the proxies whose
                        `X-Forwarded-*` headers are trusted
FUNKER_GATEWAYS         the number of gateways. With more than one, a gateway that shuts down first
                        lets its clients move to the others
FUNKER_GATEWAYS_HOST    the name under which Docker's DNS lists all gateways. Only set on a swarm. A
                        gateway that shuts down gives its requests 30 s instead of 8 s if another
                        one serves
FUNKER_PAGE_HOST        the dashboard's host name, in addition to localhost
FUNKER_CADDY_KEY_FILE   the file with the secret that authenticates the gateway's own Caddy
FUNKER_CADDY_QUESTIONS  the listen address for Caddy's on-demand TLS checks, like FUNKER_HTTP
FUNKER_OPENFAAS_METRICS  `1`: `/metrics` also exports the metrics that OpenFaaS dashboards use
OTEL_EXPORTER_OTLP_ENDPOINT  the OpenTelemetry collector that receives spans
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import gc
import logging
import mmap
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import uvloop

from funker.client.caller_settings import max_body, router_address
from funker.client.transport.event_loop import LoopTransport
from funker.client.transport.router_session import TAKEOVER_WAIT_S
from funker.gateway import other_gateways
from funker.gateway.access_log import AccessLog
from funker.gateway.adopted.directory import Signer
from funker.gateway.adopted.prober import Prober
from funker.gateway.adopted.proxy_port import ProxyPort
from funker.gateway.api import on_demand_tls
from funker.gateway.app import MAX_BUFFERED_BYTES, App
from funker.gateway.http.listener import Listener
from funker.gateway.leased.caller import LeasedCaller
from funker.gateway.processes import Processes, process_count
from funker.gateway.proxy.dispatch import Dispatcher
from funker.gateway.proxy.reservations import Reservations
from funker.gateway.request.admitter import BUDGETS_BYTES, Admitter, Budgets
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.forwarded import ClientAddresses, trusted_proxies
from funker.gateway.request.sessions import Sessions
from funker.gateway.request.tracing import open_tracer
from funker.gateway.sockets import max_connections, open_listener
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import client_keys
from funker.service.caddy_secret import caddy_secret
from funker.spec.route import host_name
from funker.util import malloc_trim, process_log

log = logging.getLogger(__name__)

#: Interval for checking connection timeouts and reporting proxy stats to the router.
TICK_INTERVAL_S = 1.0
#: Allocations between garbage collections. It can be high because requests create few cycles.
GC_THRESHOLD = 50_000
#: Interval between full garbage collections. A quiet gateway may take hours to reach
#: `GC_THRESHOLD`, and its memory would grow meanwhile with cycles such as those of tracebacks.
GC_INTERVAL_S = 10.0
#: Maximum share of the time spent in these collections, which take longer with many connections.
MAX_GC_TIME_FRACTION = 0.001
#: Finds the client's address for the proxy port's access log. Proxies have private addresses.
_PRIVATE_PROXIES = ClientAddresses(trusted_proxies("10.0.0.0/8,172.16.0.0/12,192.168.0.0/16"), b"")


class FailoverTransport(LoopTransport):
    """Waits out a router failover before it fails a request."""

    wait_s = TAKEOVER_WAIT_S


async def _collect_garbage_periodically() -> None:
    duration_s = 0.0
    while True:
        await asyncio.sleep(max(GC_INTERVAL_S, duration_s / MAX_GC_TIME_FRACTION))
        started_at = time.thread_time()
        gc.collect()
        duration_s = time.thread_time() - started_at


def _first_done(tasks: Iterable[asyncio.Task[None]]) -> asyncio.Task[None] | None:
    return next((task for task in tasks if task.done()), None)


class Sockets(NamedTuple):
    """The listening sockets, which all of the gateway's processes share."""

    http: socket.socket
    #: Accepts Caddy's on-demand TLS checks.
    tls_checks: socket.socket | None = None
    proxy_port: socket.socket | None = None

    @classmethod
    def open(cls, environ: Mapping[str, str]) -> Sockets:
        """Raises `FunkerError`."""

        def optional(name: str) -> socket.socket | None:
            return open_listener(environ[name], name) if environ.get(name) else None

        http = open_listener(environ.get("FUNKER_HTTP") or "8080")
        return cls(http, optional("FUNKER_CADDY_QUESTIONS"), optional("FUNKER_PROXY_HTTP"))


async def _close(
    servers: Mapping[Listener, asyncio.Server],
    environ: Mapping[str, str],
    port: int,
    on_tick: Callable[[], None],
) -> None:
    """Let the in-flight requests finish. Their timeouts still apply meanwhile."""
    has_others = environ.get("FUNKER_GATEWAYS", "") not in ("", "1")
    wait_for_other = None
    if name := environ.get("FUNKER_GATEWAYS_HOST"):
        wait_for_other = functools.partial(other_gateways.wait_until_one_serves, name, port)
    closing = asyncio.gather(
        *(
            http.close(server, has_others=has_others, wait_for_other=wait_for_other)
            for http, server in servers.items()
        )
    )
    while not closing.done():
        await asyncio.wait([closing], timeout=TICK_INTERVAL_S)
        on_tick()
    closing.result()


async def serve(
    environ: Mapping[str, str], sockets: Sockets, processes: Processes, budgets: Budgets
) -> None:
    """Serve until SIGTERM or SIGINT. Raises `FunkerError`."""
    tracebacks = environ.get("FUNKER_HTTP_TRACEBACKS") == "1"
    clients = ClientAddresses(
        trusted_proxies(environ.get("FUNKER_TRUSTED_PROXIES", "")),
        caddy_secret(environ.get("FUNKER_CADDY_KEY_FILE", "")),
        log.warning,
    )
    tracer = open_tracer(environ)
    keys = client_keys(environ)
    sessions = Sessions(keys.secret if keys else b"")
    async with FailoverTransport() as router, contextlib.AsyncExitStack() as stack:
        refresher = FunctionCacheRefresher(
            router, host_name(environ.get("FUNKER_PAGE_HOST", "")), clients.set_nat_networks
        )
        await stack.enter_async_context(on_demand_tls.serving(sockets.tls_checks, refresher))
        admitter = Admitter(router, refresher, clients, budgets)
        reservations = Reservations(router, is_on_swarm=bool(environ.get("FUNKER_GATEWAYS_HOST")))
        leased = LeasedCaller(router, router_address=router_address(environ), max_body=max_body())
        stack.callback(leased.close)
        app = App(
            router,
            tracebacks=tracebacks,
            refresher=refresher,
            clients=clients,
            sessions=sessions,
            admitter=admitter,
            leased=leased,
            tracer=tracer,
            max_buffered_bytes=MAX_BUFFERED_BYTES // processes.size,
        )
        dispatcher = Dispatcher(app, reservations, refresher, clients, sessions, admitter, tracer)
        has_access_log = environ.get("FUNKER_ACCESS_LOG") == "1"

        def listener(handlers: Dispatcher | ProxyPort, clients: ClientAddresses) -> Listener:
            write_log = AccessLog(handlers.target, clients).write if has_access_log else None
            return Listener(
                handlers.handler_for,
                max_connections=max_connections(),
                on_request_end=write_log,
                allows_pauses=isinstance(handlers, ProxyPort),
            )

        listeners = {listener(dispatcher, clients): sockets.http}
        loops = [refresher.follow(), _collect_garbage_periodically()]
        proxy_port = ProxyPort(
            reservations, refresher, admitter, Signer(keys.secret if keys else b""), tracer
        )
        if sockets.proxy_port is not None:
            listeners[listener(proxy_port, _PRIVATE_PROXIES)] = sockets.proxy_port
            loops.append(proxy_port.follow())
            if processes.is_parent:
                loops.append(Prober(router, lambda: proxy_port.directory.upstreams).run())
        should_exit = asyncio.Event()
        for signal_number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(signal_number, should_exit.set)
        processes.watch_parent(should_exit.set)
        servers = {http: await http.listen(sock) for http, sock in listeners.items()}
        host, port = sockets.http.getsockname()[:2]
        if processes.is_parent:
            log.info("serving http://%s:%d", f"[{host}]" if ":" in host else host, port)
        tasks = [asyncio.create_task(loop) for loop in loops]

        def on_tick() -> None:
            for http in servers:
                http.on_tick()
            proxy_port.on_tick(time.monotonic())
            reservations.report()
            admitter.on_tick(time.monotonic())

        while not (should_exit.is_set() or _first_done(tasks)) and processes.are_all_running():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(should_exit.wait(), TICK_INTERVAL_S)
            on_tick()
        if ended := _first_done(tasks):
            cause = ended.exception() or "the connection to the router is closed"
            processes.failure = f"the function cache can't be refreshed: {cause}"
        if processes.failure:
            log.error("%s, so the gateway exits", processes.failure)
        processes.stop_children()
        proxy_port.is_closing = True
        await _close(servers, environ, port, on_tick)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        await reservations.close()
    if tracer is not None:
        tracer.close()


def main() -> None:
    """The entry point `python -m funker.gateway`."""
    process_log.start("funker-gateway")
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    try:
        sockets = Sockets.open(os.environ)
        budgets = Budgets(mmap.mmap(-1, BUDGETS_BYTES))  # which the forked processes share
        processes = Processes(process_count(os.environ))
        malloc_trim.start_trimming()
        uvloop.run(serve(os.environ, sockets, processes, budgets))
    except FunkerError as error:
        log.error(error)
        sys.exit(1)
    processes.wait()
    if processes.failure:
        sys.exit(1)
