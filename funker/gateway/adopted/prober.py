"""Probes the new tasks of adopted services, and tells the router when their servers are ready.

The gateway does this because it is the only component on the users' networks.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Mapping

from funker.client.transport.event_loop import MIN_STATUS_INTERVAL_S, LoopTransport
from funker.gateway.proxy.task_address import require_listed
from funker.protocol.errors import CallError
from funker.protocol.messages import Probed
from funker.protocol.upstreams import PROBES_QUERY, ProbeTarget, Upstream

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
_UNREACHABLE = "the gateway can't reach its port"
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
#: A success is repeated after this long if the router still lists the task.
REPEAT_INTERVAL_S = 0.5

_status_line = re.compile(rb"HTTP/1\.[01] (\d{3})").match


class Prober:
    def __init__(
        self, router: LoopTransport, upstreams: Callable[[], Mapping[str, Upstream]]
    ) -> None:
        self._router = router
        self._upstreams = upstreams
        #: The router's latest list, and the loop for each of its tasks, by task ID.
        self._targets: dict[str, ProbeTarget] = {}
        self._loops: dict[str, asyncio.Task[None]] = {}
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
        for task in self._loops.keys() - self._targets.keys():
            self._loops.pop(task).cancel()
        for task in self._targets.keys() - self._loops.keys():
            self._loops[task] = group.create_task(self._probe_repeatedly(task))

    async def _probe_repeatedly(self, task: str) -> None:
        started_at = time.monotonic()
        delay_s = self._delays_s.get(self._targets[task].function, INTERFACE_DELAY_S)
        while not self._targets[task].is_running and time.monotonic() < started_at + delay_s:
            await asyncio.sleep(MIN_INTERVAL_S)
        is_first = True
        reported = ""
        while True:
            target = self._targets[task]
            elapsed_s = time.monotonic() - started_at
            interval_s = min(max(MIN_INTERVAL_S, elapsed_s * _BACKOFF_RATIO), MAX_INTERVAL_S)
            if (upstream := self._upstreams().get(target.function)) is not None:
                problem = await probe(target, upstream, MIN_CONNECT_TIMEOUT_S + 2 * interval_s)
                if is_first and not (target.is_running or target.is_stale):
                    self._record_delay(target.function, next_interface_delay(delay_s, problem))
                is_first = False
                if not problem or (problem != reported and elapsed_s > REPORT_AFTER_S):
                    self._router.report(Probed(task=task, problem=problem))
                    reported = problem
                interval_s = interval_s if problem else REPEAT_INTERVAL_S
            await asyncio.sleep(interval_s)

    def _record_delay(self, service: str, delay_s: float) -> None:
        self._delays_s[service] = delay_s
        for removed in self._delays_s.keys() - self._upstreams().keys():
            del self._delays_s[removed]


def next_interface_delay(delay_s: float, problem: str) -> float:
    """Return the delay for a service's next task, given the result of a first probe.

    The best time for that probe is after the interface is up, and before the server is ready.
    """
    if problem.startswith(_UNREACHABLE):
        return min(delay_s * _DELAY_INCREASE, MAX_INTERFACE_DELAY_S)
    if problem:
        return delay_s
    return max(delay_s * _DELAY_DECREASE, INTERFACE_DELAY_S)


async def probe(target: ProbeTarget, upstream: Upstream, connect_timeout_s: float) -> str:
    """Send one probe. Return why the server isn't ready, or ""."""
    host, slash, path = upstream.probe_path.partition("/")
    path = slash + path or DEFAULT_PATH
    host = host or upstream.probe_host or target.address
    headers = f"host: {host}\r\nuser-agent: funker-probe\r\nconnection: close"
    try:
        if target.is_stale:
            await require_listed(target.function, target.address)
        async with asyncio.timeout(connect_timeout_s):
            reader, writer = await asyncio.open_connection(target.address, upstream.port)
    except ConnectionRefusedError:
        return f"nothing listens on its port {upstream.port}"
    except OSError:
        return f"{_UNREACHABLE} {upstream.port}"
    try:
        writer.write(f"GET {path} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            line = await reader.readline()
    except (OSError, ValueError):
        line = b""
    finally:
        writer.close()
    if (match := _status_line(line)) is None:
        return f"its port {upstream.port} sends no HTTP/1.1 response"
    status = int(match[1])
    is_ready = status < 400 if upstream.probe_path else status not in _STARTING_STATUSES
    return "" if is_ready else f"{path} returns status {status}"
