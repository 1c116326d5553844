"""Garbage collection of function images.

An unused image is removed when it is old, or when the engine has many newer images of the same
function. Images that a user has tagged are never removed.

FUNKER_IMAGES_KEEP  how long to keep an unused image (7d)
FUNKER_NEEDED       a file with the hashes of the images in use
"""

from __future__ import annotations

import contextlib
import logging
import os
import re
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Set
from pathlib import Path
from typing import Any

from docker import DockerClient, from_env
from docker.errors import APIError, ImageNotFound

from funker.images.plan import LABEL_BASE, TAG_DIGITS
from funker.spec.parse.values import parse_duration
from funker.util import process_log

log = logging.getLogger(__name__)

ImageSummary = Mapping[str, Any]

#: Unused images per function that are kept for the full retention period. Older ones expire sooner.
MAX_UNUSED_IMAGES = 10
#: No image is removed before this age, because a deploy may need it long after the build.
MIN_AGE_S = 3600.0
#: Matches the start of the hash in a tag, image ID or digest.
_HASH = re.compile(rf":([0-9a-f]{{{TAG_DIGITS}}})")


def hashes(text: str) -> set[str]:
    """Return all hashes in a text, truncated to the length used in tags."""
    return set(_HASH.findall(text))


def removable_images(
    images: Iterable[ImageSummary], needed: Set[str], *, keep: float, now: float
) -> list[ImageSummary]:
    """Return the images to remove. `keep` is the retention in seconds, and `now` a Unix time."""
    unneeded: dict[str, list[ImageSummary]] = defaultdict(list)
    for image in sorted(images, key=lambda image: -float(image["Created"])):
        names = _names(image)
        is_needed = hashes(" ".join([str(image["Id"]), *names])) & needed
        # A tag without a hash was added by a user.
        if not is_needed and all(map(_HASH.search, names)):
            unneeded[_function(names[0])].append(image)
    return [
        image
        for function_images in unneeded.values()
        for newer_count, image in enumerate(function_images)
        if now - float(image["Created"]) > (keep if newer_count < MAX_UNUSED_IMAGES else MIN_AGE_S)
    ]


def prune(engine: DockerClient, needed: Set[str], *, keep: float) -> int:
    """Remove unused images from an engine, and return how many."""
    images = engine.api.images(filters={"label": LABEL_BASE})
    removed = 0
    for image in removable_images(images, needed, keep=keep, now=time.time()):
        # The engine refuses to remove an image that has containers or child images.
        with contextlib.suppress(APIError):
            for name in _names(image):
                with contextlib.suppress(ImageNotFound):  # already removed under another name
                    engine.api.remove_image(name)
            removed += 1
    return removed


def retention_s(environ: Mapping[str, str]) -> float:
    """Return the retention period of unused images in seconds. Raises `SpecError`."""
    variable = "FUNKER_IMAGES_KEEP"
    return parse_duration(environ.get(variable) or "7d", field=variable)


def _names(image: ImageSummary) -> list[str]:
    names = [*(image.get("RepoTags") or []), *(image.get("RepoDigests") or [])]
    return [name for name in names if not name.startswith("<none>")] or [str(image["Id"])]


def _function(name: str) -> str:
    return re.split("[:@]", name.rpartition("/")[2])[0]


def main() -> None:
    process_log.start("funker-prune")
    needed = set(Path(os.environ["FUNKER_NEEDED"]).read_text().split())
    with contextlib.closing(from_env()) as engine:
        log.info(
            "removed %d images of functions", prune(engine, needed, keep=retention_s(os.environ))
        )


if __name__ == "__main__":
    main()
