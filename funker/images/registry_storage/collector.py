"""Removes unused images from the registry's files, while clients push and pull.

The registry's own `garbage-collect` needs a registry that is stopped or read-only, or it may delete
layers of an image that is being pushed. Here an image goes through three steps, in separate runs:

1. Its tags are removed, so that no further deploy finds and reuses it.
2. After a grace period for deploys and backups that have already found it, its manifest is hidden.
3. After `MIN_AGE_S`, the manifest is deleted, with all blobs that nothing else refers to.

Until step 3, a push of the image or a service that names it undoes the removal.

Invariants:

- No file is deleted while the registry can see it. It is hidden first, and restored if a second
  scan finds a reference. The registry checks that all layers exist before it stores a manifest. So
  a concurrent push either shows in the second scan, or is refused and can be repeated.
- All state is in file names and modification times, so a run works on a full disk, and may be
  killed at any time. The time of a manifest's link is its last push or use. The time of the link's
  directory is its last step.
- The registry has no blob cache, which would still report deleted layers as present.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import time
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from pathlib import Path
from typing import NamedTuple

from funker.images.plan import LABEL_BASE, TAG_DIGITS
from funker.images.registry_storage.layout import Entry, Storage
from funker.images.unused_images import MIN_AGE_S, ImageSummary, removable_images

#: The grace period is the retention period, but at least `MIN_AGE_S` and at most this.
MAX_GRACE_S = 86_400.0
#: Time for the registry to store a manifest whose layers it has checked. That takes milliseconds.
SETTLE_S = 10.0
#: Matches the tags that Funker pushes.
_CONTENT_TAG = re.compile(rf"[0-9a-f]{{{TAG_DIGITS}}}")


class Collected(NamedTuple):
    images: int
    freed_bytes: int


def collect(
    storage: Storage,
    needed: Set[str],
    *,
    keep: float,
    now: float,
    settle: Callable[[], None] = lambda: time.sleep(SETTLE_S),
) -> Collected:
    """Take each unused image one step further. Raises `OSError`.

    `needed` has the hashes of the images in use, `keep` is the retention in seconds, and `now` a
    Unix time.
    """
    images = sum(
        _retire_manifests(storage, repository, needed, keep=keep, now=now)
        for repository in storage.repositories()
    )
    entries, garbage = _scan(storage, now)
    if not garbage and not any(entry.is_hidden for entry in entries):
        return Collected(images, 0)
    for entry in entries:
        if entry.path in garbage and not entry.is_hidden:
            entry.path.replace(entry.hidden_path)
    settle()
    entries, garbage = _scan(storage, now)
    freed_bytes = 0
    for entry in entries:
        if entry.is_hidden and entry.path in garbage:
            freed_bytes += _delete(entry)
        elif entry.is_hidden:
            _restore(entry)
    return Collected(images, freed_bytes)


def _retire_manifests(
    storage: Storage, repository: str, needed: Set[str], *, keep: float, now: float
) -> int:
    """Take a repository's unused manifests one step further. Returns how many were deleted."""
    manifests = storage.manifests(repository)
    tags = storage.tags(repository)
    # An index refers to a manifest for each platform.
    children = {child for entry in manifests for child in storage.references(entry.digest)}
    unused = []
    for entry in manifests:
        names = [entry.digest[:TAG_DIGITS], *(tag.name for tag in tags.get(entry.digest, ()))]
        is_tagged_by_user = not all(map(_CONTENT_TAG.fullmatch, names))
        if is_tagged_by_user or entry.digest in children or not needed.isdisjoint(names):
            if entry.is_hidden:
                _restore(entry)
            os.utime(entry.path, (now, now))
        elif _is_built_by_funker(storage, entry.digest):
            unused.append(entry)
    summaries = [_summary(repository, entry) for entry in unused]
    expired = {image["Id"] for image in removable_images(summaries, set(), keep=keep, now=now)}
    grace_s = min(max(keep, MIN_AGE_S), MAX_GRACE_S)
    return sum(
        _advance(entry, tags.get(entry.digest, ()), grace_s=grace_s, now=now)
        for entry in unused
        if entry.is_hidden or _summary(repository, entry)["Id"] in expired
    )


def _advance(manifest: Entry, tags: Sequence[Path], *, grace_s: float, now: float) -> bool:
    """Take the next step in the removal of a manifest, if it is due. True for the last step."""
    directory = manifest.path.parent
    waited_s = now - directory.stat().st_mtime
    if manifest.is_hidden:
        if tags or manifest.path.exists():  # it was pushed again
            _restore(manifest)
        elif waited_s > MIN_AGE_S:
            _delete(manifest)
            return True
    elif tags:
        os.utime(directory, (now, now))
        for tag in tags:
            shutil.rmtree(tag)
    elif waited_s > grace_s:
        manifest.path.replace(manifest.hidden_path)
        os.utime(directory, (now, now))
        if manifest.hidden_path.stat().st_mtime != manifest.modified:  # pushed since the scan
            _restore(manifest)
    return False


def _summary(repository: str, manifest: Entry) -> ImageSummary:
    """Describe a manifest like an engine's image, so that the same retention rules apply."""
    digest = f"sha256:{manifest.digest}"
    return {"Id": digest, "RepoDigests": [f"{repository}@{digest}"], "Created": manifest.modified}


def _is_built_by_funker(storage: Storage, digest: str) -> bool:
    try:
        manifest = json.loads(storage.read(digest))
        if "manifests" in manifest:
            children = manifest["manifests"]
            return any(_is_built_by_funker(storage, _digest_of(child)) for child in children)
        config = json.loads(storage.read(_digest_of(manifest["config"])))
        return LABEL_BASE in config["config"]["Labels"]
    except ValueError, LookupError, TypeError:  # no labels, or not an image
        return False


def _digest_of(descriptor: Mapping[str, str]) -> str:
    return descriptor["digest"].partition(":")[2]


def _scan(storage: Storage, now: float) -> tuple[list[Entry], set[Path]]:
    """Return all layer links and blobs, and the paths of those that nothing refers to.

    Recent ones don't count as garbage, because a push stores its manifest last.
    """
    entries: list[Entry] = []
    garbage: set[Path] = set()
    live: set[str] = set()
    for repository in storage.repositories():
        referenced = set(_referenced(storage, repository))
        links = storage.layer_links(repository)
        referenced |= {link.digest for link in links if now - link.modified <= MIN_AGE_S}
        garbage |= {link.path for link in links if link.digest not in referenced}
        live |= referenced
        entries += links
    blobs = list(storage.blobs())
    live |= {blob.digest for blob in blobs if now - blob.modified <= MIN_AGE_S}
    garbage |= {blob.path for blob in blobs if blob.digest not in live}
    return [*entries, *blobs], garbage


def _referenced(storage: Storage, repository: str) -> Iterator[str]:
    for manifest in storage.manifests(repository):
        yield manifest.digest
        yield from storage.references(manifest.digest)


def _restore(entry: Entry) -> None:
    if entry.path.exists():  # it was pushed again
        entry.hidden_path.unlink()
    else:
        entry.hidden_path.replace(entry.path)


def _delete(entry: Entry) -> int:
    """Delete a hidden file, and return its size."""
    size = entry.hidden_path.stat().st_size
    entry.hidden_path.unlink()
    with contextlib.suppress(OSError):  # it was pushed again
        entry.path.parent.rmdir()
    return size
