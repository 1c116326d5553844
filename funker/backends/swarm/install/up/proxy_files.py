"""Reads a reverse proxy's configuration files from its container on the engine's own node."""

from __future__ import annotations

import io
import tarfile

import docker.errors

from funker.backends.swarm.engine.client import Engine

#: A larger directory isn't one of configuration files.
MAX_ARCHIVE_BYTES = 8 * 2**20


def read_text(engine: Engine, service: str, path: str) -> str | None:
    """Return the text of a file, or of all files below a directory. None if any is unreadable."""
    with engine.errors():
        filters = {"label": f"com.docker.swarm.service.name={service}"}
        containers = engine.api.containers(filters=filters)
        if not containers or not path.startswith("/"):
            return None
        archive = bytearray()
        try:
            chunks, _ = engine.api.get_archive(containers[0]["Id"], path)
            for chunk in chunks:
                archive += chunk
                if len(archive) > MAX_ARCHIVE_BYTES:
                    return None
        except docker.errors.NotFound:
            return ""
        except docker.errors.APIError:
            return None
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        if any(member.issym() for member in files):  # its target may be outside of the archive
            return None
    # An archive that isn't compressed has the content of each file as it is.
    return archive.decode(errors="replace")
