"""Asks an engine for the data in one of its running containers.

As a program, it takes a `Check` in JSON as each argument, and prints a line of JSON for each.
"""

from __future__ import annotations

import base64
import contextlib
import json
import sys
import time
from collections.abc import Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any, NamedTuple

import docker
import docker.errors
import requests

from funker.backends.swarm.adopted import container_data
from funker.backends.swarm.adopted.container_data import Change, ContainerDetails, FileStatus

#: The time limit for one container. Each changed path takes a request to the engine.
TIMEOUT_S = 30.0
#: The size limit of a container's list of changes, about 100,000 paths. It bounds the memory use.
MAX_CHANGES_BYTES = 8 * 2**20
#: After this many paths, a check that has found data stops looking for further examples.
MAX_PATHS_FOR_EXAMPLES = 200
#: The limits of `Findings`. They keep its JSON below 16 KiB, where the engine splits a log line.
MAX_PATHS = 5
MAX_PATH_CHARS = 120
MAX_ERROR_CHARS = 400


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
        volumes = container_data.anonymous_volumes(details, check.disposable_paths)
        files = _written_files(container, details, check)
        container.details()  # all paths are missing if the container was removed meanwhile
    except (_Incomplete, docker.errors.DockerException, OSError, ValueError) as error:
        reason = getattr(error, "explanation", None) or str(error) or type(error).__name__
        return Findings(_abbreviated(volumes), error=reason[:MAX_ERROR_CHARS])
    memory_store = container_data.unsaved_memory_store(details, check.disposable_paths)
    return Findings(_abbreviated(volumes), _abbreviated(files), memory_store)


def _written_files(container: _Container, details: ContainerDetails, check: Check) -> list[str]:
    """Return the first few paths with data. Returns none only after it has checked them all."""
    ignored = container_data.ignored_files(details, check.disposable_paths)
    if "/" in ignored:
        return []
    changes = container_data.possible_data(container.changes(), ignored)
    files: list[str] = []
    for checked, change in enumerate(changes):
        is_late = container.is_running_out_of_time()
        if files and (is_late or len(files) == MAX_PATHS or checked >= MAX_PATHS_FOR_EXAMPLES):
            break
        if is_late:
            raise _Incomplete(
                f"the container has {len(changes)} changed paths, too many to check in time. "
                f"Most are in {container_data.busiest_directory(changes)}"
            )
        if any(change.path in container_data.parents(path) for path in files):
            continue
        if container_data.is_data(change, container.status(change.path), check.ready_at):
            files.append(change.path)
    return files


class _Container:
    """The engine's API for one container. All requests share one time limit."""

    def __init__(self, api: Any, container_id: str, timeout_s: float) -> None:
        self._api = api
        self._url = f"{api.base_url}/v{api.api_version}/containers/{container_id}"
        self._timeout_s = timeout_s
        self._deadline = time.monotonic() + timeout_s

    def is_running_out_of_time(self) -> bool:
        """Whether only the last tenth of the time is left, which is for the final request."""
        return self._deadline - time.monotonic() < self._timeout_s / 10

    def details(self) -> ContainerDetails:
        details: ContainerDetails = self._request("GET", "json").json()
        if not details["State"]["Running"]:
            raise _Incomplete("the container has stopped")
        return details

    def changes(self) -> list[Change]:
        body = bytearray()
        with self._request("GET", "changes", stream=True) as response:
            for chunk in response.iter_content(2**16):
                body += chunk
                if len(body) > MAX_CHANGES_BYTES:
                    raise _Incomplete("the container has too many changed paths to list them")
        return [Change(change["Path"], change["Kind"]) for change in json.loads(body) or []]

    def status(self, path: str) -> FileStatus | None:
        try:
            response = self._request("HEAD", "archive", params={"path": path})
        except docker.errors.NotFound:
            return None
        status = json.loads(base64.b64decode(response.headers["X-Docker-Container-Path-Stat"]))
        return FileStatus(status["mode"], datetime.fromisoformat(status["mtime"]).timestamp())

    def _request(self, method: str, resource: str, **options: Any) -> requests.Response:
        timeout_s = max(self._deadline - time.monotonic(), 0.001)  # `requests` refuses 0
        try:
            response: requests.Response = self._api.request(
                method, f"{self._url}/{resource}", timeout=timeout_s, **options
            )
        except requests.Timeout:
            raise _Incomplete(f"the engine took more than {self._timeout_s:g} s") from None
        if response.status_code != HTTPStatus.OK:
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
