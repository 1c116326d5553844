"""Pushes images to a registry, so that other nodes can pull them, and pulls images."""

from __future__ import annotations

import queue
import re
import threading
import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from docker.errors import DockerException
from requests.exceptions import RequestException
from urllib3.exceptions import HTTPError

from funker.images.build_log import error_of
from funker.images.dry_run import skipped_pushes
from funker.images.plan import TAG_DIGITS, repository
from funker.progress_log import report_progress
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from docker import DockerClient

    from funker.images.builder import Image

#: Matches the final status message of a push. The digest is parsed from this text because only the
#: classic image store also sends it as structured data.
_PUSHED = re.compile(r": digest: (sha256:[0-9a-f]{64}) ")
#: Matches a registry's address: `HOST[:PORT][/PATH]`.
_REGISTRY = re.compile(r"[a-z0-9](?:[a-z0-9._-]*[a-z0-9])?(?::\d+)?(?:/[a-z0-9][a-z0-9._-]*)*")
#: Matches the error of a push that has skipped a layer which a garbage collection then removed.
_LOST_LAYER = re.compile(r"blob unknown|unknown blob|manifests/\S+: 400")
#: Pull statuses of a layer that hasn't been fully downloaded yet.
_PENDING_STATUSES = ("Pulling fs layer", "Waiting", "Downloading")


class PullError(FunkerError):
    """Raised when an image can't be pulled."""


class PushError(FunkerError):
    """Raised when a registry refuses an image."""


def push(
    image: Image,
    registry: str,
    *,
    docker: DockerClient,
    version: str = "",
) -> str:
    """Push to `registry` (`ghcr.io/me`, `10.0.0.1:5000`) and return `REGISTRY/NAME@sha256:...`.

    `version` is a hash of the image's content, by default its ID. An existing version isn't pushed
    again, and a dry run gets the image's ID for any other. Uses the credentials of `docker login`.
    Raises `PushError`.
    """
    target = repository_in(image.name, registry)
    version = version or image.id.removeprefix("sha256:")[:TAG_DIGITS]
    if existing := find_pushed(image.name, registry, version, docker=docker):
        return existing
    if (skipped := skipped_pushes.get()) is not None:
        skipped.add(image.id)
        return image.id
    report_progress(f"pushing {target}:{version}")
    digest, problem = _upload(image, target, version, docker)
    if _LOST_LAYER.search(problem):
        digest, problem = _upload(image, target, version, docker)
    if problem or not digest:
        raise _push_error(target, problem or "the registry returned no digest")
    return f"{target}@{digest}"


def _upload(image: Image, target: str, version: str, docker: DockerClient) -> tuple[str, str]:
    """Push an image, and return its digest and the registry's error. Raises `PushError`."""
    problem = digest = ""
    try:
        docker.api.tag(image.id, target, version)
        for message in docker.api.push(target, tag=version, stream=True, decode=True):
            problem = error_of(message) or problem
            if match := _PUSHED.search(str(message.get("status", ""))):
                digest = match[1]
    except (DockerException, RequestException) as exc:
        raise _push_error(target, str(getattr(exc, "explanation", "") or exc)) from exc
    return digest, problem


def find_pushed(name: str, registry: str, version: str, *, docker: DockerClient) -> str:
    """Return `REGISTRY/NAME@sha256:...` if the registry has this version, or ""."""
    target = repository_in(name, registry)
    digest = remote_digest(docker, f"{target}:{version}")
    return f"{target}@{digest}" if digest else ""


def pull(reference: str, *, docker: DockerClient, idle_timeout_s: float = 60.0) -> None:
    """Pull an image. Raises `PullError` on failure, or after `idle_timeout_s` without progress."""
    messages: queue.SimpleQueue[Mapping[str, Any] | None] = queue.SimpleQueue()

    def read_messages() -> None:
        for message in _pull_messages(reference, docker):
            messages.put(message)
        messages.put(None)

    # The engine waits forever for an unresponsive registry, so read its stream in a daemon thread.
    threading.Thread(target=read_messages, daemon=True).start()
    pending = {"manifest"}
    deadline = time.monotonic() + idle_timeout_s
    while True:
        # No timeout once all layers are downloaded, because extraction may take longer.
        remaining_s = max(0.0, deadline - time.monotonic()) if pending else None
        try:
            message = messages.get(timeout=remaining_s)
        except queue.Empty:
            raise PullError(
                f"can't pull {reference}: no response for {idle_timeout_s:g} s"
            ) from None
        if message is None:
            return
        if problem := error_of(message):
            raise PullError(f"can't pull {reference}: {problem}")
        status = str(message.get("status"))
        layer = str(message.get("id"))
        if status in _PENDING_STATUSES:
            pending.add(layer)
            pending.discard("manifest")
        elif not status.startswith("Retrying"):
            pending.discard(layer)
        if not status.startswith("Retrying"):
            deadline = time.monotonic() + idle_timeout_s


def _pull_messages(reference: str, docker: DockerClient) -> Iterator[Mapping[str, Any]]:
    """Yield the engine's pull messages. An exception is yielded as a final error message."""
    try:
        yield from docker.api.pull(reference, stream=True, decode=True)
    except (DockerException, RequestException, HTTPError) as exc:
        yield {"error": getattr(exc, "explanation", None) or exc}


def repository_in(function: str, registry: str) -> str:
    """Return the name of a function's repository in a registry. Raises `PushError`."""
    registry = registry.rstrip("/")
    if not _REGISTRY.fullmatch(registry):
        raise PushError(
            f'"{registry}" is not a registry',
            hint="Write a host with an optional path in lower case and without https://, "
            "like `ghcr.io/me` or `10.0.0.1:5000`.",
        )
    return f"{registry}/{repository(function).removeprefix('funker/')}"


def remote_digest(docker: DockerClient, reference: str) -> str:
    """Return the digest of a tag in the registry, or "" if it is missing or the query fails."""
    api: Any = docker.api  # the library's type stubs are incomplete
    try:
        return str(api.inspect_distribution(reference)["Descriptor"]["digest"])
    except DockerException, RequestException:
        return ""


def _push_error(target: str, problem: str) -> PushError:
    text = problem.lower()
    host = target.partition("/")[0]
    if any(word in text for word in ("denied", "unauthorized", "no basic auth", "authentication")):
        hint = f"Log in with `docker login {host}`, with an account that may write there."
    elif "http response to https" in text or "x509" in text or "certificate" in text:
        hint = (
            f"The engine doesn't trust {host}: give it the registry's certificate, or list it "
            "under insecure-registries in its daemon.json (on every node)."
        )
    else:
        hint = f"Check the address, and that the engine (not only this machine) reaches {host}."
    return PushError(f"can't push {target}: {problem}", hint=hint)
