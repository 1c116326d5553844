"""Fills the controller's volumes on this node, through a container that is never started."""

from __future__ import annotations

import contextlib
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import PurePosixPath

import docker.errors

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.network import STACK, STACK_LABEL
from funker.backup.reader import Member
from funker.backup.volumes.members import OWNERS

#: The name of the container, and of its empty image.
_NAME = "funker-restore"
_END_OF_TAR = bytes(2 * tarfile.BLOCKSIZE)


def volume_name(component: str) -> str:
    return f"{STACK}_{component}"


def fill(engine: Engine, component: str, files: Iterable[tuple[str, Member]]) -> None:
    """Create a component's volume, and write the files to their relative paths in it."""
    api = engine.api
    volume = volume_name(component)
    _remove_container(engine)  # of an interrupted restore
    api.create_volume(volume, labels={STACK_LABEL: STACK})
    try:
        api.import_image_from_data(_END_OF_TAR, repository=_NAME)
        host_config = api.create_host_config(binds=[f"{volume}:/{component}"], network_mode="none")
        api.create_container(_NAME, ["none"], name=_NAME, host_config=host_config)
        # docker-py's `put_archive` would time out while the engine writes a large file.
        url = api._url("/containers/{0}/archive", _NAME)
        response = api._put(url, params={"path": "/"}, data=_tar(component, files), timeout=None)
        api._raise_for_status(response)
    finally:
        _remove_container(engine)


def _remove_container(engine: Engine) -> None:
    with contextlib.suppress(docker.errors.NotFound):
        engine.api.remove_container(_NAME, force=True)
    with contextlib.suppress(docker.errors.NotFound):
        engine.api.remove_image(_NAME)


def _tar(component: str, files: Iterable[tuple[str, Member]]) -> Iterator[bytes]:
    """Yield a tar stream with the directory `component`. Only names and content are copied."""

    def header(path: PurePosixPath, size: int | None = None) -> bytes:
        entry = tarfile.TarInfo(str(component / path))
        entry.uid = entry.gid = OWNERS.get(component, 0)
        entry.type = tarfile.DIRTYPE if size is None else tarfile.REGTYPE
        entry.mode = 0o700 if size is None else 0o600
        entry.size = size or 0
        return entry.tobuf()

    yield header(PurePosixPath())
    for name, member in files:
        size = member.header.size
        yield header(PurePosixPath(name), size)
        yield from member.chunks
        if padding := -size % tarfile.BLOCKSIZE:
            yield bytes(padding)
    yield _END_OF_TAR
