"""Decides whether a web server's image can get the runtime with `COPY --link`.

All such images then share one layer with the runtime, which is compressed and pushed only once. But
that layer also replaces the directory that contains the runtime's: its owner, its mode, or a link.
"""

from __future__ import annotations

import posixpath
import tarfile
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from docker import DockerClient

from funker.images.dockerfiles.runtime_dockerfile import RELOCATABLE_DIR


def can_link(image: Mapping[str, Any], *, docker: DockerClient) -> bool:
    """Whether `COPY --link` gives the same files as `COPY`. `image` is an inspect result."""
    if "Descriptor" not in image:  # the classic store, where BuildKit links no layers
        return False
    entry = _entry(image["Id"], posixpath.dirname(RELOCATABLE_DIR), docker)
    return entry is None or (
        entry.isdir() and (entry.uid, entry.gid, entry.mode & 0o7777) == (0, 0, 0o755)
    )


def _entry(image: str, path: str, docker: DockerClient) -> tarfile.TarInfo | None:
    """Return the metadata of a path in an image, or None if there is no such path."""
    api: Any = docker.api
    container = api.create_container(image, entrypoint=["never-started"])["Id"]
    try:
        # `get_archive` can't close the response, and the container is locked while it is open.
        url = api._url("/containers/{0}/archive", container)
        plain = {"Accept-Encoding": "identity"}
        with api._get(url, params={"path": path}, headers=plain, stream=True) as response:
            if response.status_code == HTTPStatus.NOT_FOUND:
                return None
            api._raise_for_status(response)
            with tarfile.open(fileobj=response.raw, mode="r|") as archive:
                return next(iter(archive))
    finally:
        api.remove_container(container, force=True, v=True)
