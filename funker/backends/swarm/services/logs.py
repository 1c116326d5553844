"""Reads the logs of a service, line by line.

The API returns a multiplexed stream of frames, each with a stream number, a length and one line. A
line starts with the requested fields: a timestamp, and details about the task and the node. The
engine writes its own errors to stream 3, for example if a node is unreachable.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Any, Literal
from urllib.parse import unquote

import docker.errors
import requests

from funker.backends.log_lines import parse_structured_line
from funker.backends.models import LogLine
from funker.backends.swarm.engine.client import API_TIMEOUT_S, Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.services.service_reader import container_of

_TASK_ID_KEY = "com.docker.swarm.task.id"
_NODE_ID_KEY = "com.docker.swarm.node.id"
#: Log lines that are included in the error of a failed deploy.
ERROR_TAIL_LINES = 20
#: The stream with the engine's own errors. Streams 1 and 2 are the replica's stdout and stderr.
_SYSTEM_ERROR_STREAM = 3


def read(
    engine: Engine,
    service: Service,
    *,
    follow: bool,
    tail: int | None,
    since: float | None,
) -> Iterator[LogLine]:
    """Yield log lines sorted by time, or with `follow`, as the replicas write them."""
    unsorted = _stream(engine, service, follow=follow, tail=tail, since=since)
    if follow:
        yield from unsorted
        return
    lines = _by_time(unsorted)
    yield from lines if tail is None else lines[max(0, len(lines) - tail) :]


def tail(engine: Engine, service: Service, lines: int, tasks: Container[str] | None = None) -> str:
    """Return the last lines of the tasks with these IDs, or of all tasks, without secrets."""
    written = _by_time(_stream(engine, service, follow=False, tail=lines, since=None))
    texts = [
        line.quotable for line in written if line.task and (tasks is None or line.task in tasks)
    ]
    return "\n".join(texts[-lines:])


def _by_time(lines: Iterable[LogLine]) -> list[LogLine]:
    """Sort the lines. The engine's own have no timestamp, and come last."""
    return sorted(lines, key=lambda line: (not line.time, line.time))


def _stream(
    engine: Engine, service: Service, *, follow: bool, tail: int | None, since: float | None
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
            timeout=(API_TIMEOUT_S, None if follow else API_TIMEOUT_S),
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
            hostname = self._look_up(
                lambda: str(self._engine.api.inspect_node(node)["Description"]["Hostname"]),
            )
            self._cache[node] = hostname or node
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
