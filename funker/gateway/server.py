"""The gateway's process: serves HTTP, and is connected to the router.

FUNKER_HTTP             where it listens: `[HOST:]PORT` (8080), or `fd:N` for an open socket
FUNKER_HTTP_TIMEOUT     how long a request waits for its answer (2m)
FUNKER_HTTP_TRACEBACKS  `1`: answers of functions that failed contain the traceback
FUNKER_MAX_BODY         the largest body of a request or an answer, in bytes, except for streams and
                        web apps (16 MiB)
FUNKER_GATEWAY_PROCESSES  how many processes serve requests (one for each CPU, and at most 4)
FUNKER_OPENFAAS_PRIVATE  `1`: functions that clients of OpenFaaS deploy need a token over HTTP
FUNKER_TRUSTED_PROXIES  addresses and networks, with commas between them, of proxies whose
                        `X-Forwarded-*` headers count
FUNKER_GATEWAYS         how many gateways there are. Of several, each has its clients move before it
                        ends
FUNKER_PAGE_HOST        the dashboard's host name, in addition to localhost
FUNKER_CADDY_KEY_FILE   the key file of the gateway's own Caddy
FUNKER_CADDY_QUESTIONS  where Caddy asks which host names may have a certificate, like FUNKER_HTTP
FUNKER_OPENFAAS_METRICS  `1`: `/metrics` also has the names that OpenFaaS's dashboards use
OTEL_EXPORTER_OTLP_ENDPOINT  the collector of OpenTelemetry that gets spans
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import resource
import signal
import socket
import sys
from collections.abc import Callable, Mapping

import uvloop

from funker.client.transport.event_loop import LoopTransport
from funker.client.transport.router_session import TAKEOVER_WAIT_S
from funker.gateway.api import on_demand_tls
from funker.gateway.app import MAX_HELD, App
from funker.gateway.http.listener import Front
from funker.gateway.proxy.dispatch import WebRequests
from funker.gateway.proxy.leases import Visits
from funker.gateway.request.cache_refresh import FunctionList
from funker.gateway.request.forwarded import ClientAddresses, trusted_proxies
from funker.gateway.request.sessions import Sessions
from funker.gateway.request.tracing import open_tracer
from funker.protocol.defaults import DEADLINE_S
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import client_keys
from funker.service.caddy_secret import caddy_secret
from funker.spec.parse.values import parse_address, parse_duration
from funker.spec.route import host_name
from funker.util import malloc_trim, process_log

log = logging.getLogger(__name__)

#: Bytes that the kernel takes although it can't send them yet. By default it takes megabytes, and
#: then nothing for a minute, so that a slow client looks like a client that reads nothing.
UNSENT = 128 * 1024
_TCP_NOTSENT_LOWAT = 25  # Python names this option since 3.12
#: Seconds of silence after which the kernel asks whether the client is still there. Routers and
#: firewalls on the way forget a silent WebSocket after some minutes.
SILENT_S = 60
#: Seconds between checks of all connections.
LOOK_S = 1.0
#: Connections at a time. Further ones are closed at once.
MOST = 20_000
#: File descriptors reserved for other purposes than clients.
RESERVED_DESCRIPTORS = 100
#: The largest default number of processes. Functions need the other CPUs.
MOST_PROCESSES = 4
#: New objects between garbage collections. Requests leave almost no garbage.
GC_THRESHOLD = 50_000


class Crew:
    """The gateway's processes, as one of them sees them.

    A Python process keeps one CPU busy, and web servers answer more requests than one process can
    pass on. So the gateway has a process for each CPU. They share nothing but the socket, like
    gateways on several nodes. Make the crew before threads and event loops.

    The first process starts the others, and holds one end of a pipe. The others end when that end
    is closed, however the first process ends.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        self._others: list[int] = []
        #: Why the gateway ends without having been asked to. Empty: nothing has failed.
        self.failure = ""
        self._lifeline, self._end = os.pipe()
        for _ in range(size - 1):
            if not (pid := os.fork()):
                os.close(self._end)
                self._end, self._others = -1, []
                return
            self._others.append(pid)

    @property
    def is_first(self) -> bool:
        """Whether this process has started the others."""
        return self._end != -1

    def watch(self, end: Callable[[], None]) -> None:
        """Call `end` in the running event loop when the first process ends."""
        if not self.is_first:
            asyncio.get_running_loop().add_reader(self._lifeline, end)

    def is_whole(self) -> bool:
        """Whether all processes still run. Only the first process knows."""
        for pid in self._others:
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                self.failure = f"process {pid} {_describe_exit(status)}"
                return False
        return True

    def dismiss(self) -> None:
        """Let the other processes end. Signal handlers may call this."""
        if self.is_first:
            os.close(self._end)
            self._end = -1

    def wait(self) -> None:
        """Return when the other processes have ended."""
        for pid in self._others:
            with contextlib.suppress(ChildProcessError):  # `is_whole` has noticed the end
                os.waitpid(pid, 0)


def _describe_exit(status: int) -> str:
    code = os.waitstatus_to_exitcode(status)
    if code >= 0:
        return f"exited with code {code}"
    names = {number.value: number.name for number in signal.Signals}
    return f"was killed by {names.get(-code, f'signal {-code}')}"


def crew_size(environ: Mapping[str, str]) -> int:
    """Return the number of processes: FUNKER_GATEWAY_PROCESSES, or one for each CPU."""
    text = environ.get("FUNKER_GATEWAY_PROCESSES", "")
    if text.isdecimal():
        return max(1, int(text))
    return min(len(os.sched_getaffinity(0)), MOST_PROCESSES)


class PatientTransport(LoopTransport):
    """Waits for a standby router to take over, because the gateway can't call functions
    directly."""

    wait_s = TAKEOVER_WAIT_S


async def serve(
    environ: Mapping[str, str], listener: socket.socket, asked_at: socket.socket | None, crew: Crew
) -> None:
    """Serve until SIGTERM. `asked_at` is for Caddy's questions. Raises `FunkerError`."""
    patience = parse_duration(
        environ.get("FUNKER_HTTP_TIMEOUT") or DEADLINE_S, field="FUNKER_HTTP_TIMEOUT"
    )
    tracebacks = environ.get("FUNKER_HTTP_TRACEBACKS") == "1"
    clients = ClientAddresses(
        trusted_proxies(environ.get("FUNKER_TRUSTED_PROXIES", "")),
        caddy_secret(environ.get("FUNKER_CADDY_KEY_FILE", "")),
        log.warning,
    )
    tracer, keys = open_tracer(environ), client_keys(environ)
    sessions = Sessions(keys.secret if keys else b"")
    async with PatientTransport() as router, contextlib.AsyncExitStack() as stack:
        functions = FunctionList(router, host_name(environ.get("FUNKER_PAGE_HOST", "")))
        await stack.enter_async_context(on_demand_tls.answering(asked_at, functions))
        visits = Visits(router, patience=patience)
        app = App(
            router,
            patience=patience,
            tracebacks=tracebacks,
            functions=functions,
            clients=clients,
            sessions=sessions,
            tracer=tracer,
            max_held=MAX_HELD // crew.size,
        )
        web = WebRequests(visits, functions.directory, clients, sessions, tracer)
        front = Front(web, app, most=_most_connections())
        ended = asyncio.Event()
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, ended.set)
        crew.watch(ended.set)
        server = await front.listen(listener)
        if crew.is_first:
            host, port = listener.getsockname()[:2]
            log.info("serving http://%s:%d", f"[{host}]" if ":" in host else host, port)
        following = asyncio.create_task(functions.follow())
        while not (ended.is_set() or following.done()) and crew.is_whole():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(ended.wait(), LOOK_S)
            front.look()
            visits.report()
        if following.done():
            cause = following.exception() or "the connection to the router is closed"
            crew.failure = f"the list of functions can't be updated: {cause}"
        if crew.failure:
            log.error("%s, so the gateway exits", crew.failure)
        crew.dismiss()
        await front.close(server, has_others=environ.get("FUNKER_GATEWAYS", "") not in ("", "1"))
        following.cancel()
        await asyncio.wait([following])
        await visits.close()
    if tracer is not None:
        tracer.close()


def _most_connections() -> int:
    """Let the process open as many files as it may, and return the number left for clients."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        soft = hard
    return MOST if soft == resource.RLIM_INFINITY else min(MOST, soft - RESERVED_DESCRIPTORS)


def _listener(text: str, field: str = "FUNKER_HTTP") -> socket.socket:
    """Open the socket that `text` names. Accepted connections inherit its options."""
    listener = _opened(text, field)
    listener.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, UNSENT)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, SILENT_S)
    return listener


def _opened(text: str, field: str) -> socket.socket:
    if text.startswith("fd:"):
        return socket.socket(fileno=int(text.removeprefix("fd:")))
    host, port = parse_address(text, field=field)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        made = socket.create_server((host, port), family=family)
    except OSError as error:
        raise FunkerError(
            f"can't listen at {text}: {os.strerror(error.errno) if error.errno else error}",
            hint=f"Stop the program that uses the port, or choose another one with {field}.",
        ) from None
    # Only a socket created from a descriptor has `proto` set to TCP, and asyncio disables Nagle's
    # algorithm only then. Otherwise each answer would take 40 ms longer.
    return socket.socket(fileno=made.detach())


def main() -> None:
    """The entry point `python -m funker.gateway`."""
    process_log.start("funker-gateway")
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    try:
        listener = _listener(os.environ.get("FUNKER_HTTP") or "8080")
        questions = os.environ.get("FUNKER_CADDY_QUESTIONS")
        asked_at = _listener(questions, "FUNKER_CADDY_QUESTIONS") if questions else None
        crew = Crew(crew_size(os.environ))
        malloc_trim.give_back()
        uvloop.run(serve(os.environ, listener, asked_at, crew))
    except FunkerError as error:
        log.error(error)
        sys.exit(1)
    crew.wait()
    if crew.failure:
        sys.exit(1)
