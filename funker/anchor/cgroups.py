"""Reads the CPU time and the memory of a node's containers from its cgroups, for the anchor.

A container's cgroup is `docker/ID` with Docker's driver `cgroupfs`, and
`system.slice/docker-ID.scope` with `systemd`. The engine's `--cgroup-parent` moves both, so the
reader searches for such names, and remembers their parents.
"""

from __future__ import annotations

import math
import os
import re
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from funker.protocol.anchors.usage import SHORT_ID_CHARS, Sample

#: Minimum seconds between two searches. Each container that has just exited would cause one.
SEARCH_INTERVAL_S = 30.0
#: Enough for a nested slice as the parent, in an engine that itself runs in a container.
MAX_SEARCH_DEPTH = 6
_MAX_FILE_BYTES = 16_384
_match_container = re.compile(r"(?:docker-)?([0-9a-f]{64})(?:\.scope)?").fullmatch


class _Counter(NamedTuple):
    hierarchy: str
    file: str
    #: The name of its line. Empty if the file has only the number.
    key: bytes = b""


class _Layout(NamedTuple):
    cpu: _Counter
    cpu_unit_s: float
    memory: _Counter
    file_cache: _Counter


_V1 = _Layout(
    _Counter("cpuacct", "cpuacct.usage"),
    1e-9,
    _Counter("memory", "memory.usage_in_bytes"),
    _Counter("memory", "memory.stat", b"total_inactive_file"),
)
_V2 = _Layout(
    _Counter("", "cpu.stat", b"usage_usec"),
    1e-6,
    _Counter("", "memory.current"),
    _Counter("", "memory.stat", b"inactive_file"),
)


class Cgroups:
    """`root` is the node's /sys/fs/cgroup. Cgroups are paths below a hierarchy, as text."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._parents: set[str] = set()
        self._searched_at = -math.inf

    def sample(self, short_ids: Collection[str]) -> dict[str, Sample]:
        """Return a sample of each container that exists. Raises `OSError`."""
        layout = _V2 if (self._root / "cgroup.controllers").exists() else _V1
        cgroups = self._locate(self._root / layout.cpu.hierarchy, short_ids)
        samples = {}
        for id in cgroups.keys() & short_ids:
            try:
                cpu_s = self._read(cgroups[id], layout.cpu) * layout.cpu_unit_s
            except PermissionError:
                raise
            except OSError, ValueError:  # the container has just exited
                continue
            samples[id] = Sample(time.monotonic(), cpu_s, self._memory(cgroups[id], layout))
        return samples

    def _memory(self, cgroup: str, layout: _Layout) -> int:
        """Return 0 if the kernel doesn't account for memory, as by default on a Raspberry Pi."""
        with suppress(OSError, ValueError):
            return max(0, self._read(cgroup, layout.memory) - self._read(cgroup, layout.file_cache))
        return 0

    def _locate(self, hierarchy: Path, short_ids: Collection[str]) -> dict[str, str]:
        cgroups = dict(pair for each in self._parents for pair in _containers(hierarchy, each, 1))
        is_complete = cgroups.keys() >= {*short_ids}
        if not is_complete and time.monotonic() >= self._searched_at + SEARCH_INTERVAL_S:
            cgroups = dict(_containers(hierarchy, "", MAX_SEARCH_DEPTH))
            self._parents = {cgroup.rpartition("/")[0] for cgroup in cgroups.values()}
            self._searched_at = time.monotonic()
        return cgroups

    def _read(self, cgroup: str, counter: _Counter) -> int:
        # `Path.read_bytes` would take longer than the kernel needs to produce the file.
        file = os.open(f"{self._root}/{counter.hierarchy}{cgroup}/{counter.file}", os.O_RDONLY)
        try:
            words = os.read(file, _MAX_FILE_BYTES).split()
        finally:
            os.close(file)
        return int(words[words.index(counter.key) + 1] if counter.key else b"".join(words))


def _containers(hierarchy: Path, parent: str, depth: int) -> Iterator[tuple[str, str]]:
    """Yield the short ID and the cgroup of each container up to `depth` levels below `parent`."""
    try:
        with os.scandir(f"{hierarchy}{parent}") as entries:
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError:
        if not parent:
            raise
        return  # it has been removed, or is private
    for name in names:
        if match := _match_container(name):
            yield match[1][:SHORT_ID_CHARS], f"{parent}/{name}"
        if depth > 1:
            yield from _containers(hierarchy, f"{parent}/{name}", depth - 1)
