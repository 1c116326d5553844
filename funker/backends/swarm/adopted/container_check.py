"""Asks an engine for the data in one of its running containers.

The engine reports neither a file's change time nor a process's working directory. For these, the
container's own `sh`, `stat` and `readlink` are run, if it has them.

As a program, it takes a `Check` in JSON as each argument, and prints a line of JSON for each.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import json
import posixpath
import re
import struct
import sys
import tarfile
import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any, NamedTuple

import docker
import docker.errors
import requests
import urllib3

from funker.adoption.images import MEMORY_FILE_SYSTEMS
from funker.backends.swarm.adopted import container_data
from funker.backends.swarm.adopted.container_data import Change, ContainerDetails, FileStatus

#: The time limit for one container. A changed path may take a request to the engine.
TIMEOUT_S = 30.0
#: The size limit of a container's list of changes, about 100,000 paths. It bounds the memory use.
MAX_CHANGES_BYTES = 8 * 2**20
#: After this many paths, a check that has found data stops looking for further examples.
MAX_PATHS_FOR_EXAMPLES = 200
#: The limits of `Findings`. They keep its JSON below 16 KiB, where the engine splits a log line.
MAX_PATHS = 5
MAX_PATH_CHARS = 120
MAX_ERROR_CHARS = 400
#: The paths per run of `stat`. Even the longest ones fit into Linux's usual 2 MiB for arguments.
_STAT_BATCH_SIZE = 400
#: `%z` has the fraction of the second, in both GNU's and BusyBox's `stat`.
_STAT_FORMAT = "%Z %z %n"
_STAT_LINE = re.compile(r"^(\d+) \S+ [\d:]+(\.\d+)[^/\n]*(/.*)$", re.MULTILINE)
#: Precedes each part of a program's output, and has its size.
_FRAME_HEADER = struct.Struct(">4xL")
#: Prints `UID:GID /proc/PID` for each server.
_LIST_MEMORY_STORES = """
for process in /proc/[0-9]*; do
    read -r name < $process/comm && case $name in
        redis-server | valkey-server | keydb-server) stat -c '%u:%g %n' $process
    esac
done
"""


_STREAM_ERRORS = (tarfile.TarError, urllib3.exceptions.HTTPError)


class Check(NamedTuple):
    container_id: str
    #: The Unix time after which written files count as data.
    ready_at: float
    disposable_paths: Sequence[str] = ()


class Findings(NamedTuple):
    volumes: Sequence[str] = ()
    files: Sequence[str] = ()
    memory_store: str = ""
    #: Why the check is incomplete.
    error: str = ""


class _Incomplete(Exception):
    """The check can't tell whether the container has data."""


def run(api: Any, check: Check, *, timeout_s: float = TIMEOUT_S) -> Findings:
    """Check a container with docker-py's `APIClient`. Returns failures as `Findings.error`."""
    container = _Container(api, check.container_id, timeout_s)
    volumes: list[str] = []
    try:
        details = container.details()
        volumes = container_data.lost_volumes(
            details, check.disposable_paths, container.has_files_in_memory
        )
        files = _written_files(container, details, check)
        has_store = container_data.memory_store_of(details)
        directories = _save_directories(container) if has_store else []
        container.details()  # all paths are missing if the container was removed meanwhile
    except (
        _Incomplete,
        docker.errors.DockerException,
        OSError,
        ValueError,
        *_STREAM_ERRORS,
    ) as error:
        reason = getattr(error, "explanation", None) or str(error) or type(error).__name__
        return Findings(_abbreviated(volumes), error=reason[:MAX_ERROR_CHARS])
    memory_store = container_data.unsaved_memory_store(details, check.disposable_paths, directories)
    return Findings(_abbreviated(volumes), _abbreviated(files), memory_store)


def _written_files(container: _Container, details: ContainerDetails, check: Check) -> list[str]:
    """Return the first few paths with data. Returns none only after it has checked them all."""
    ignored = container_data.ignored_files(details, check.disposable_paths)
    if "/" in ignored:
        return []
    changes = container_data.possible_data(container.changes(), ignored)
    files: list[str] = []
    created_at = datetime.fromisoformat(details["Created"]).timestamp()
    status_of = functools.cache(container.status)
    change_times = _change_times(container, [change.path for change in changes], check.ready_at)
    for checked, change in enumerate(changes):
        is_late = container.is_running_out_of_time()
        if files and (is_late or len(files) == MAX_PATHS or checked >= MAX_PATHS_FOR_EXAMPLES):
            break
        if is_late:
            raise _Incomplete(
                f"the container has {len(changes)} changed paths, too many to check in time. "
                f"Most are in {container_data.busiest_directory(changes)}"
            )
        changed_at = next(change_times)
        if changed_at is not None and changed_at <= check.ready_at:
            continue
        status = status_of(change.path)
        if changed_at is None:
            parent = posixpath.dirname(change.path)
            # The check's own requests change the time of the root directory.
            directory = status if parent == "/" else status_of(parent)
            changed_at = container_data.estimated_change_time(status, directory, created_at)
        if container_data.is_data(status, check.ready_at, changed_at):
            files.append(change.path)
    return files


def _change_times(
    container: _Container, paths: Sequence[str], ready_at: float
) -> Iterator[float | None]:
    """Yield the change time of each path's inode, or None if the container can't tell."""
    for start in range(0, len(paths), _STAT_BATCH_SIZE):
        batch = paths[start : start + _STAT_BATCH_SIZE]
        lines = _STAT_LINE.findall(container.output_of("stat", "-c", _STAT_FORMAT, *batch))
        times = {path: float(seconds + fraction) for seconds, fraction, path in lines}
        for changed_at in map(times.get, batch):
            # An old BusyBox rounds down to seconds, which leaves the order within one unknown.
            yield None if changed_at == int(ready_at) else changed_at


def _save_directories(container: _Container) -> list[str]:
    """Return where each Redis server saves. However `dir` is set, it is the working directory."""
    listing = container.output_of("sh", "-c", _LIST_MEMORY_STORES)
    directories = [
        # Without CAP_SYS_PTRACE, not even root may read the link of another user's process.
        container.output_of("readlink", f"{process}/cwd", user=user).rstrip("\n")
        for user, process in re.findall(r"^(\d+:\d+) (/proc/\d+)$", listing, re.MULTILINE)
    ]
    return [*filter(None, directories)]  # a child that wrote a snapshot may have exited


class _Container:
    """The engine's API for one container. All requests share one time limit."""

    def __init__(self, api: Any, container_id: str, timeout_s: float) -> None:
        self._api = api
        self._url = f"{api.base_url}/v{api.api_version}"
        self._path = f"containers/{container_id}"
        self._timeout_s = timeout_s
        self._deadline = time.monotonic() + timeout_s

    def is_running_out_of_time(self) -> bool:
        """Whether only the last tenth of the time is left, which is for the final request."""
        return self._deadline - time.monotonic() < self._timeout_s / 10

    def details(self) -> ContainerDetails:
        details: ContainerDetails = self._request("GET", f"{self._path}/json").json()
        if not details["State"]["Running"]:
            raise _Incomplete("the container has stopped")
        return details

    def changes(self) -> list[Change]:
        body = bytearray()
        with self._request("GET", f"{self._path}/changes", stream=True) as response:
            for chunk in response.iter_content(2**16):
                body += chunk
                if len(body) > MAX_CHANGES_BYTES:
                    raise _Incomplete("the container has too many changed paths to list them")
        return [Change(change["Path"], change["Kind"]) for change in json.loads(body) or []]

    def status(self, path: str) -> FileStatus | None:
        try:
            response = self._request("HEAD", f"{self._path}/archive", params={"path": path})
        except docker.errors.NotFound:
            return None
        status = json.loads(base64.b64decode(response.headers["X-Docker-Container-Path-Stat"]))
        return FileStatus(status["mode"], datetime.fromisoformat(status["mtime"]).timestamp())

    def has_files_in_memory(self, volume: str, path: str) -> bool:
        """Whether the volume at this path is kept in memory, and has a regular file."""
        options = self._request("GET", f"volumes/{volume}").json().get("Options") or {}
        if options.get("type") not in MEMORY_FILE_SYSTEMS:
            return False
        archive = self._request("GET", f"{self._path}/archive", params={"path": path}, stream=True)
        with archive, tarfile.open(fileobj=archive.raw, mode="r|*") as members:
            return any(member.isfile() for member in members)

    def output_of(self, *command: str, user: str = "") -> str:
        """Return the stdout of a program in the container, whatever its exit status.

        If the program is missing, that is empty or the engine's error message.
        """
        options = {"Cmd": command, "User": user, "AttachStdout": True}
        try:
            exec_id = self._request("POST", f"{self._path}/exec", json=options).json()["Id"]
            frames = self._request("POST", f"exec/{exec_id}/start", json={}).content
        except docker.errors.APIError:
            return ""
        output = bytearray()
        while len(frames) >= _FRAME_HEADER.size:
            end = _FRAME_HEADER.size + _FRAME_HEADER.unpack_from(frames)[0]
            output += frames[_FRAME_HEADER.size : end]
            frames = frames[end:]
        return output.decode(errors="surrogateescape")

    def _request(self, method: str, resource: str, **options: Any) -> requests.Response:
        timeout_s = max(self._deadline - time.monotonic(), 0.001)  # `requests` refuses 0
        try:
            response: requests.Response = self._api.request(
                method, f"{self._url}/{resource}", timeout=timeout_s, **options
            )
        except requests.Timeout:
            raise _Incomplete(f"the engine took more than {self._timeout_s:g} s") from None
        if response.status_code not in (HTTPStatus.OK, HTTPStatus.CREATED):
            docker.errors.create_api_error_from_http_exception(
                requests.HTTPError(response=response)
            )
        return response


def _abbreviated(paths: Sequence[str]) -> tuple[str, ...]:
    return tuple(
        path if len(path) <= MAX_PATH_CHARS else f"{path[: MAX_PATH_CHARS - 1]}…"
        for path in paths[:MAX_PATHS]
    )


def main() -> None:
    with contextlib.closing(docker.from_env()) as engine:
        for index, argument in enumerate(sys.argv[1:]):
            findings = run(engine.api, Check(*json.loads(argument)))
            print(json.dumps({"index": index, **findings._asdict()}), flush=True)


if __name__ == "__main__":
    main()
