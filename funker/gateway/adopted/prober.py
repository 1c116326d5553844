"""Probes the tasks of adopted services, and tells the router whether their servers are ready.

The gateway does this because it is the only component on the users' networks. It also repeats
Traefik's health check, because Traefik's copy of the routes leads to the gateway and not to tasks.

A task runs once Docker's health check has passed. Before that, a task with such a check is ready
only if the check is an HTTP request, and succeeds when the gateway makes it.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import ssl
import string
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple
from urllib.parse import quote, urljoin

from funker.client.transport.event_loop import MIN_STATUS_INTERVAL_S, LoopTransport
from funker.gateway.proxy.task_address import require_listed
from funker.protocol.errors import CallError
from funker.protocol.messages import Probed
from funker.protocol.upstreams import PROBES_QUERY, HealthCheck, ProbeTarget, Upstream

#: Most servers don't have this path, so a 404 counts as ready.
DEFAULT_PATH = "/_/health"
#: Without a health path, these statuses mean that a proxy in the container lacks its backend.
_STARTING_STATUSES = (502, 503, 504)
#: The first probe of a `starting` task waits at least this long for its network interface, which an
#: idle node creates in 0.2 to 0.3 s. After an unanswered ARP request, Linux sends the next only a
#: second later, and changing that takes NET_ADMIN.
INTERFACE_DELAY_S = 0.35
#: On slower nodes, each service's delay adapts by these factors, up to this limit.
_DELAY_INCREASE = 1.5
_DELAY_DECREASE = 0.85
MAX_INTERFACE_DELAY_S = 2.0
#: Probes get rarer, and wait longer for a connection, in proportion to the time since the first.
_BACKOFF_RATIO = 0.02
MIN_INTERVAL_S = 0.02
MAX_INTERVAL_S = 2.0
#: Short at first, because Linux repeats a lost SYN only after a second.
MIN_CONNECT_TIMEOUT_S = 0.1
#: A server may compile its code for the first request.
RESPONSE_TIMEOUT_S = 30.0
#: Failures are reported after this long. Until then, they are part of a normal start.
REPORT_AFTER_S = 2.0
#: The shortest interval between two health checks of a task.
MIN_CHECK_INTERVAL_S = 0.5
#: A success is repeated after this long if the router still lists the task.
REPEAT_INTERVAL_S = 0.5
#: After this many redirects, a check is left to Docker.
MAX_REDIRECTS = 5
#: How long a probe waits for the rest of a response.
FINISH_TIMEOUT_S = 1.0
#: Files that are this much older than a task's readiness are certain to count as part of its start.
_FILE_CLOCK_MARGIN_S = 0.02

_status_line = re.compile(rb"HTTP/1\.[01] (\d{3})").match
_is_redirect = re.compile(rb"HTTP/1\.[01] 30[12378]").match


class Failure(NamedTuple):
    """Why a task isn't ready."""

    problem: str
    #: Its address doesn't respond at all.
    is_unreachable: bool = False


class Prober:
    def __init__(
        self, router: LoopTransport, upstreams: Callable[[], Mapping[str, Upstream]]
    ) -> None:
        self._router = router
        self._upstreams = upstreams
        #: The router's latest list, by task ID.
        self._targets: dict[str, ProbeTarget] = {}
        #: The loop for each of its tasks, by task ID and whether the task is ready.
        self._loops: dict[tuple[str, bool], asyncio.Task[None]] = {}
        #: The delay of the first probe, by service.
        self._delays_s: dict[str, float] = {}

    async def run(self) -> None:
        """Probe the tasks that the router lists, until the connection to it is closed."""
        async with asyncio.TaskGroup() as group:
            while not self._router.is_closed:
                with contextlib.suppress(CallError):  # retry with the next router
                    async for reply in self._router.watch(PROBES_QUERY):
                        self._update([*map(ProbeTarget.from_json, reply or ())], group)
                await asyncio.sleep(MIN_STATUS_INTERVAL_S)
            self._update([], group)

    def _update(self, targets: list[ProbeTarget], group: asyncio.TaskGroup) -> None:
        self._targets = {target.task: target for target in targets}
        listed = {(target.task, target.is_ready) for target in targets}
        for key in self._loops.keys() - listed:
            self._loops.pop(key).cancel()
        for task, is_ready in listed - self._loops.keys():
            loop = self._check_repeatedly(task) if is_ready else self._probe_repeatedly(task)
            self._loops[task, is_ready] = group.create_task(loop)

    async def _check_repeatedly(self, task: str) -> None:
        """Perform the health check of a task that is ready, and report when it fails."""
        checked_at = time.monotonic()
        while True:
            await asyncio.sleep(MIN_CHECK_INTERVAL_S)
            target = self._targets[task]
            upstream = self._upstreams().get(target.function)
            if upstream is None or not upstream.health_check:
                continue
            check = HealthCheck.from_json(upstream.health_check)
            if time.monotonic() >= checked_at + check.interval_s:
                checked_at = time.monotonic()
                if failure := await check_health(target, upstream, check.timeout_s):
                    self._report(task, failure)

    async def _probe_repeatedly(self, task: str) -> None:
        started_at = time.monotonic()
        delay_s = self._delays_s.get(self._targets[task].function, INTERFACE_DELAY_S)
        while not self._targets[task].is_running and time.monotonic() < started_at + delay_s:
            await asyncio.sleep(MIN_INTERVAL_S)
        is_first = True
        reported: Failure | None = None
        while True:
            target = self._targets[task]
            elapsed_s = time.monotonic() - started_at
            interval_s = min(max(MIN_INTERVAL_S, elapsed_s * _BACKOFF_RATIO), MAX_INTERVAL_S)
            if (upstream := self._upstreams().get(target.function)) is not None:
                failure = await probe(target, upstream, MIN_CONNECT_TIMEOUT_S + 2 * interval_s)
                if is_first and not (target.is_running or target.is_stale):
                    self._record_delay(target.function, next_interface_delay(delay_s, failure))
                is_first = False
                if not failure or (failure != reported and elapsed_s > REPORT_AFTER_S):
                    self._report(task, failure)
                    reported = failure
                interval_s = interval_s if failure else REPEAT_INTERVAL_S
            await asyncio.sleep(interval_s)

    def _report(self, task: str, failure: Failure | None) -> None:
        problem, is_unreachable = failure or ("", False)
        self._router.report(Probed(task=task, problem=problem, unreachable=is_unreachable))

    def _record_delay(self, service: str, delay_s: float) -> None:
        self._delays_s[service] = delay_s
        for removed in self._delays_s.keys() - self._upstreams().keys():
            del self._delays_s[removed]


def next_interface_delay(delay_s: float, failure: Failure | None) -> float:
    """Return the delay for a service's next task, given the result of a first probe.

    The best time for that probe is after the interface is up, and before the server is ready.
    """
    if failure is None:
        return max(delay_s * _DELAY_DECREASE, INTERFACE_DELAY_S)
    if failure.is_unreachable:
        return min(delay_s * _DELAY_INCREASE, MAX_INTERFACE_DELAY_S)
    return delay_s


async def probe(
    target: ProbeTarget, upstream: Upstream, connect_timeout_s: float
) -> Failure | None:
    """Send the readiness probe and any health check. Return None if the server is ready."""
    if upstream.awaits_docker_check and not target.is_running:
        awaits_docker = Failure("its health check in Docker hasn't passed")
        if not upstream.docker_check:
            return awaits_docker
        check = HealthCheck.from_json(upstream.docker_check)
        status, failure = await _request(target, upstream, check, connect_timeout_s)
        if not 200 <= status < (300 if check.follows_redirects else 400):
            return failure or awaits_docker
    if not upstream.health_check or upstream.health_check["path"] != upstream.probe_path:
        host, slash, path = upstream.probe_path.partition("/")
        check = HealthCheck(
            path=slash + path or DEFAULT_PATH,
            headers={"host": host} if host else {},
            timeout_s=RESPONSE_TIMEOUT_S,
        )
        status, failure = await _request(target, upstream, check, connect_timeout_s)
        is_ready = status < 400 if upstream.probe_path else status not in _STARTING_STATUSES
        if failure or not is_ready:
            return failure or Failure(f"{check.path} returns status {status}")
    if upstream.health_check:
        return await check_health(target, upstream, connect_timeout_s)
    return None


async def check_health(
    target: ProbeTarget, upstream: Upstream, connect_timeout_s: float
) -> Failure | None:
    """Perform Traefik's health check once. Return None if it passes."""
    check = HealthCheck.from_json(upstream.health_check)
    status, failure = await _request(target, upstream, check, connect_timeout_s)
    # Traefik would follow a redirect, perhaps to another host, where the gateway must not go.
    is_redirect = 300 <= status < 400
    is_healthy = (status == check.status or is_redirect) if check.status else status < 400
    return failure or (None if is_healthy else Failure(f"{check.path} returns status {status}"))


async def _request(
    target: ProbeTarget,
    upstream: Upstream,
    check: HealthCheck,
    connect_timeout_s: float,
    redirects: int = 0,
) -> tuple[int, Failure | None]:
    """Return the response's status, or 0 and why there is none."""
    port = check.port or upstream.port
    try:
        if target.is_stale:
            await require_listed(target.function, target.address)
        async with asyncio.timeout(connect_timeout_s):
            reader, writer = await asyncio.open_connection(target.address, port)
    except ConnectionRefusedError:
        return 0, Failure(f"nothing listens on its port {port}")
    except OSError:
        return 0, Failure(f"the gateway can't reach its port {port}", is_unreachable=True)
    next_path = ""
    try:
        async with asyncio.timeout(check.timeout_s):
            if check.uses_tls:
                await writer.start_tls(_unverified_tls())
            writer.write(_serialize(check, upstream.probe_host or target.address))
            line = await reader.readline()
        headers = await _finish_response(reader)
        if check.follows_redirects and _is_redirect(line):
            next_path = _redirect_path(headers.get("location", ""), check)
    except OSError, ValueError:
        line = b""
    finally:
        writer.close()
    if (match := _status_line(line)) is None:
        return 0, Failure(f"its port {port} sends no HTTP/1.1 response")
    if next_path and redirects < MAX_REDIRECTS:
        check = check._replace(path=next_path)
        return await _request(target, upstream, check, connect_timeout_s, redirects + 1)
    return int(match[1]), None


async def _finish_response(reader: asyncio.StreamReader) -> dict[str, str]:
    """Return a response's headers. If it begins a session, wait until the server has stored that.

    PHP writes a session's file last. After the task has become ready, that would count as data.
    """
    headers = {}
    with contextlib.suppress(OSError, ValueError):
        async with asyncio.timeout(FINISH_TIMEOUT_S):
            while line := (await reader.readline()).decode("latin-1").strip():
                name, _, value = line.partition(":")
                if name.lower() in ("location", "set-cookie"):
                    headers[name.lower()] = value.strip()
            if "set-cookie" in headers:
                while await reader.read(2**16):
                    pass
                await asyncio.sleep(_FILE_CLOCK_MARGIN_S)
    return headers


def _redirect_path(location: str, check: HealthCheck) -> str:
    """Return a redirect's path and query, or "" if it leaves the origin."""
    origin = f"{'https' if check.uses_tls else 'http'}://{check.headers['host']}"
    url = urljoin(origin + check.path, location).partition("#")[0]
    return url.removeprefix(origin) if url.startswith(f"{origin}/") else ""


def _serialize(check: HealthCheck, default_host: str) -> bytes:
    path = quote(f"/{check.path.removeprefix('/')}", safe=string.punctuation)
    headers = {"host": default_host, "user-agent": "funker-probe", **check.headers}
    lines = [f"{check.method} {path} HTTP/1.1", *map(": ".join, headers.items())]
    # A label may contain line breaks.
    one_line_each = (" ".join(line.splitlines()) for line in lines)
    return "\r\n".join([*one_line_each, "connection: close", "", ""]).encode()


def _unverified_tls() -> ssl.SSLContext:
    """Return a context for a health check. No certificate names the address of a task."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
