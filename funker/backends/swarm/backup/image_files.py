"""Saves and loads the images that no registry has, in the format of `docker save`."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import IO, NamedTuple

from funker.backends.swarm.engine.client import Engine
from funker.backup.errors import BackupError
from funker.backup.streams import CHUNK_BYTES, file_of
from funker.images.builder import inspect_image


class LocalImages(NamedTuple):
    #: The name under which to save each image, by its reference in specs.
    names: dict[str, str]
    #: An estimate of the output's size, in bytes.
    size: int


def find(engine: Engine, references: Iterable[str]) -> LocalImages:
    """Return those of the images that this engine has."""
    names = {}
    sizes = []
    for reference in sorted(references):
        if image := inspect_image(engine.client, reference):
            # An image ID differs between Docker's image stores, so prefer a tag.
            # containerd's store also lists the digests that were pulled as tags.
            tags = [tag for tag in image.get("RepoTags") or [] if "@" not in tag]
            names[reference] = min(tags) if tags and reference.startswith("sha256:") else reference
            sizes.append(int(image.get("Size") or 0))
    # Functions share most layers, which are saved once.
    shared = min(sizes, default=0)
    return LocalImages(names, shared + sum(size - shared for size in sizes))


@contextlib.contextmanager
def saved(engine: Engine, names: Collection[str]) -> Iterator[IO[bytes]]:
    """Yield one tar stream with all the images. docker-py's `get_image` takes only one."""
    api = engine.api
    # No timeout: the engine sends nothing until it has exported all layers.
    parameters = {"names": sorted(set(names))}
    with api._get(
        api._url("/images/get"), params=parameters, stream=True, timeout=None
    ) as response:
        api._raise_for_status(response)
        yield file_of(response.iter_content(CHUNK_BYTES))


def load(engine: Engine, chunks: Iterator[bytes]) -> None:
    """Load the output of `saved`. Raises `BackupError`."""
    api = engine.api
    with api._post(api._url("/images/load"), data=chunks, stream=True, timeout=None) as response:
        api._raise_for_status(response)
        for message in api._stream_helper(response, decode=True):
            if error := message.get("error") or (message.get("errorDetail") or {}).get("message"):
                raise BackupError(
                    f"can't load the images: {error}",
                    hint="Check the engine's free disk space, and run `funker restore` again.",
                )


def loaded_ids(engine: Engine, names: Mapping[str, str]) -> dict[str, str]:
    """Return the ID that each loaded image has on this engine, by its ID in the archive."""
    return {
        reference: str(image["Id"])
        for reference, name in names.items()
        if reference.startswith("sha256:") and (image := inspect_image(engine.client, name))
    }
