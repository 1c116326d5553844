"""Reads the logs of a service, line by line.

The API returns a multiplexed stream of frames, each with a stream number, a length and one line. A
line starts with the requested fields: a timestamp, and details about the task and the node. The
engine writes its own errors to stream 3, for example if a node is unreachable.
"""

from __future__ import annotations

import contextlib
import re
import struct
import time
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Any, Literal
from urllib.parse import unquote

import docker.errors
import requests
from urllib3.exceptions import ReadTimeoutError

from funker.backends.errors import BackendError
from funker.backends.log_lines import parse_structured_line
from funker.backends.models import LogLine
from funker.backends.swarm.engine.client import API_TIMEOUT_S, Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.services.placement import hostname, is_down
from funker.backends.swarm.services.service_reader import container_of

_TASK_ID_KEY = "com.docker.swarm.task.id"
_NODE_ID_KEY = "com.docker.swarm.node.id"
#: Log lines that are included in the error of a failed deploy.
ERROR_TAIL_LINES = 20
#: The stream with the engine's own errors. Streams 1 and 2 are the replica's stdout and stderr.
_SYSTEM_ERROR_STREAM = 3
#: Finds a node's ID in the engine's error about an incomplete log.
_SKIPPED_NODE = re.compile(r"node (\w+) (?:is not available|disconnected unexpectedly)")
#: A followed log has no end. Its earlier lines count as complete after a pause of this length.
_PAUSE_S = 2.0
#: How long to wait for such a pause.
_FOLLOW_TIMEOUT_S = 5.0


def read(
    engine: Engine,
    service: Service,
    *,
    follow: bool,
    tail: int | None,
    since: float | None,
) -> Iterator[LogLine]:
    """Yield log lines sorted by time, or with `follow`, as the replicas write them."""
    if follow:
        yield from _stream(engine, service, follow=True, tail=tail, since=since, timeout_s=None)
        return
    lines = _by_time(_written(engine, service, tail=tail, since=since))
    yield from lines if tail is None else lines[max(0, len(lines) - tail) :]


def tail(engine: Engine, service: Service, lines: int, tasks: Container[str] | None = None) -> str:
    """Return the last lines of the tasks with these IDs, or of all tasks, without secrets."""
    written = _by_time(_written(engine, service, tail=lines, since=None))
    texts = [
        line.quotable for line in written if line.task and (tasks is None or line.task in tasks)
    ]
    return "\n".join(texts[-lines:])


def _by_time(lines: Iterable[LogLine]) -> list[LogLine]:
    """Sort the lines. The engine's own have no timestamp, and come last."""
    return sorted(lines, key=lambda line: (not line.time, line.time))


def _written(
    engine: Engine, service: Service, *, tail: int | None, since: float | None
) -> list[LogLine]:
    """Return the lines so far, including those of nodes that the swarm skips by mistake.

    After a partition, a node's old connection may end after its new one has begun. The leader then
    skips that node's logs until it connects again, except in a request that follows the log.
    """
    lines: list[LogLine] = []
    try:
        lines += _stream(  # keeps the lines before an exception
            engine, service, follow=False, tail=tail, since=since, timeout_s=API_TIMEOUT_S
        )
    except ReadTimeoutError:  # the leader waits for a node that is cut off
        text = f"incomplete log: a node hasn't responded within {API_TIMEOUT_S:g} s"
        return [*lines, LogLine(text=text, stream="stderr")]
    skipped = {id for line in lines if not line.task for id in _SKIPPED_NODE.findall(line.text)}
    if not skipped:
        return lines
    with engine.errors():
        nodes = [node for node in engine.api.nodes() if node["ID"] in skipped and not is_down(node)]
    if not nodes:
        return lines
    followed, has_paused = _follow_until_pause(engine, service, tail=tail, since=since)
    known = {(line.task, line.time) for line in lines}
    recovered = [line for line in followed if (line.task, line.time) not in known]
    lines += recovered
    # Nodes with the same hostname count once, because their lines can't be told apart.
    senders = {line.node for line in recovered} & {*map(hostname, nodes)}
    if has_paused and len(senders) == len(skipped):
        return [line for line in lines if line.task]  # the engine's error no longer applies
    return lines


def _follow_until_pause(
    engine: Engine, service: Service, *, tail: int | None, since: float | None
) -> tuple[list[LogLine], bool]:
    """Return the lines of the followed log, and whether it has paused before the timeout."""
    lines, deadline = [], time.monotonic() + _FOLLOW_TIMEOUT_S
    try:
        with contextlib.suppress(BackendError):  # the first request has the more useful error
            for line in _stream(
                engine, service, follow=True, tail=tail, since=since, timeout_s=_PAUSE_S
            ):
                lines.append(line)
                if time.monotonic() > deadline:
                    break
    except ReadTimeoutError:
        return lines, True
    return lines, False


def _stream(
    engine: Engine,
    service: Service,
    *,
    follow: bool,
    tail: int | None,
    since: float | None,
    timeout_s: float | None,
) -> Iterator[LogLine]:
    """Yield the lines as the engine sends them: the `tail` of each task in turn."""
    query = {
        "follow": "1" if follow else "0",
        "tail": "all" if tail is None else str(tail),
        "since": "0" if since is None else f"{since:.9f}",
    }
    split = _terminal_lines if container_of(service).get("TTY") else _frames
    names = _TaskNames(engine, service)
    with engine.errors():
        api = engine.api
        response = api.get(
            f"{api.base_url}/v{api.api_version}/services/{names.service}/logs",
            params={"stdout": "1", "stderr": "1", "details": "1", "timestamps": "1", **query},
            stream=True,
            timeout=(API_TIMEOUT_S, timeout_s),
        )
        with response:
            if not response.ok:
                # Raises Docker's error, which `Engine.errors` translates.
                docker.errors.create_api_error_from_http_exception(
                    requests.HTTPError(response=response)
                )
            for stream, data in split(response.raw):
                yield parse(stream, data, names)


def parse(stream: int, data: bytes, names: _TaskNames) -> LogLine:
    text = data.decode(errors="replace").rstrip("\n")
    if stream == _SYSTEM_ERROR_STREAM:
        return LogLine(text=text, stream="stderr")
    timestamp, _, text = text.partition(" ")
    encoded_details, _, text = text.partition(" ")
    details = dict(_pair(item) for item in encoded_details.split(","))
    task = details.get(_TASK_ID_KEY, "")
    node = details.get(_NODE_ID_KEY, "")
    kind: Literal["stdout", "stderr"] = "stderr" if stream == 2 else "stdout"
    return parse_structured_line(
        LogLine(
            text=text,
            stream=kind,
            replica=names.replica(task),
            task=task,
            node=names.node(node),
            time=timestamp,
        )
    )


class _TaskNames:
    """Caches the display names of tasks and nodes."""

    def __init__(self, engine: Engine, service: Service) -> None:
        #: The service's ID.
        self.service: str = service["ID"]
        self._name: str = service["Spec"]["Name"]
        self._engine = engine
        self._cache: dict[str, str] = {}

    def replica(self, task: str) -> str:
        if task and task not in self._cache:
            slot = self._look_up(lambda: str(self._engine.api.inspect_task(task).get("Slot") or ""))
            self._cache[task] = f"{self._name}.{slot}" if slot else self._name
        return self._cache.get(task, self._name)

    def node(self, node: str) -> str:
        if node and node not in self._cache:
            name = self._look_up(lambda: hostname(self._engine.api.inspect_node(node)))
            self._cache[node] = name or node
        return self._cache.get(node, "")

    def _look_up(self, request: Callable[[], str]) -> str:
        try:
            return request()
        except docker.errors.NotFound:
            return ""  # logs can outlive their task


def _frames(raw: Any) -> Iterator[tuple[int, bytes]]:
    while len(header := raw.read(8)) == 8:
        stream, size = struct.unpack(">BxxxL", header)
        yield stream, raw.read(size)


def _terminal_lines(raw: Any) -> Iterator[tuple[int, bytes]]:
    """Split the logs of a service with a terminal, which have no frames and only one stream."""
    pending = b""
    for chunk in raw.stream(None):
        *lines, pending = (pending + chunk).split(b"\n")
        for line in lines:
            yield 1, line.removesuffix(b"\r")
    if pending:
        yield 1, pending


def _pair(item: str) -> tuple[str, str]:
    name, _, value = item.partition("=")
    return unquote(name), unquote(value)
