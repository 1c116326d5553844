"""Runs `funker.backup.volumes` on a node, for the volumes in `/volumes`.

    measure            prints their size, and the free space beside them
    save HOST SOURCE   sends a snapshot to HOST, and pauses the containers that write to SOURCE
    pack HOST          for a move: sends them to HOST, and prints their digest
    unpack             for a move: replaces their files with a sender's, and prints their digest
    forward HOST       for a restore: sends the frames on stdin to HOST
    install            for a restore: replaces their files with a sender's, keeping them in `/kept`

It reports in lines of JSON. This source runs with `python3 -c` in the controller's image, after the
modules that it imports, as `extraction.copy_command` puts them together.
"""

import contextlib
import errno
import hashlib
import io
import json
import os
import shutil
import signal
import stat
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any, cast

import docker

if __name__ != "__main__":
    from funker.backends.swarm.backup.helper import download, upload
    from funker.backup.volumes.packing import attributes_of, snapshot, used_bytes
    from funker.backup.volumes.unpacking import has_files, install, remove, sync, unpack

ROOT = Path("/volumes")
KEPT = Path("/kept")
#: The length of a frame's header, which has the length of its content. An empty frame is the last.
FRAME_HEADER_BYTES = 4
_BLOCK_BYTES = 1024 * 1024
_REPORT_INTERVAL_S = 0.5
#: The time between the copy and the original's digest. A small volume is copied and hashed within
#: milliseconds, so even a program on the host that writes all the time could go unnoticed.
_DIGEST_DELAY_S = 2.0


def entries(directory: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield everything below a directory, except for sockets, which aren't copied."""
    with os.scandir(directory) as listing:
        for entry in listing:
            status = entry.stat(follow_symlinks=False)
            if not stat.S_ISSOCK(status.st_mode):
                yield entry.path, status
            if stat.S_ISDIR(status.st_mode):
                yield from entries(entry.path)


def digest(root: Path) -> str:
    """Hash names, contents and metadata. A sum needs no order, and so no list of all files."""
    total = 0
    for path, status in entries(str(root)):
        fields = [
            *(path.removeprefix(str(root)), status.st_mode, status.st_uid, status.st_gid),
            *attributes_of(path).items(),
        ]
        if stat.S_ISREG(status.st_mode):
            fields += [int(status.st_mtime), status.st_size, _content_hash(path)]
        elif stat.S_ISLNK(status.st_mode):
            fields.append(str(Path(path).readlink()))
        total += int.from_bytes(hashlib.sha256(ascii(fields).encode()).digest())
    return f"{total % 2**256:064x}"


def _content_hash(path: str) -> str:
    """Skip blocks of zeros, which may be holes on one side only. Holes take no time."""
    content, offset = hashlib.sha256(), 0
    with Path(path).open("rb", buffering=0) as file:
        while True:
            try:
                offset = os.lseek(file.fileno(), offset, os.SEEK_DATA)
            except OSError as error:
                if error.errno == errno.ENXIO:
                    return content.hexdigest()
                raise
            offset -= offset % _BLOCK_BYTES
            block = os.pread(file.fileno(), _BLOCK_BYTES, offset)
            if block != bytes(len(block)):
                content.update(offset.to_bytes(8))
                content.update(block)
            offset += _BLOCK_BYTES


@contextlib.contextmanager
def paused_writers(source: str) -> Iterator[None]:
    """Pause the node's containers that can write to a volume, or to a bind mount's path."""
    with contextlib.closing(docker.from_env().api) as api, contextlib.ExitStack() as resume:
        for container in api.containers(filters={"status": "running"}):
            mounts = (mount for mount in container["Mounts"] if mount["RW"])
            if any(source == (mount.get("Name") or mount["Source"]) for mount in mounts):
                resume.callback(_unless_stopped, api.unpause, container["Id"])
                _unless_stopped(api.pause, container["Id"])
        yield


def _unless_stopped(action: Any, container_id: str) -> None:
    with contextlib.suppress(docker.errors.APIError):
        action(container_id)


class _Counted(io.RawIOBase):
    """Reports how much of `total` has been written."""

    def __init__(self, output: IO[bytes], total: int) -> None:
        self.done = 0
        self._output = output
        self._total = total
        self._report_at = 0.0

    def write(self, data: Any) -> int:
        self.done += self._output.write(data)
        if time.monotonic() >= self._report_at:
            self._report_at = time.monotonic() + _REPORT_INTERVAL_S
            _report(done=self.done, total=self._total)
        return len(data)


def _volumes() -> list[Path]:
    return sorted(ROOT.iterdir())


def _pack(output: IO[bytes]) -> None:
    counted = _Counted(output, used_bytes(str(ROOT)))
    for volume in _volumes():
        snapshot(str(volume), cast("IO[bytes]", counted))
    _report(done=counted.done, total=counted.done)


def _unpack() -> None:
    for path in [path for volume in _volumes() for path in volume.iterdir()]:
        remove(path)
    with download() as stream:
        for volume in _volumes():
            unpack(stream, volume)
    _report(digest="")
    sync(_volumes())


def _forward(output: IO[bytes]) -> None:
    while size := int.from_bytes(sys.stdin.buffer.read(FRAME_HEADER_BYTES)):
        output.write(sys.stdin.buffer.read(size))


def _report(**fields: object) -> None:
    print(json.dumps(fields), flush=True)


def _require_own_directories() -> None:
    """With a network file system behind both volumes, the receiver would delete the original."""
    mounts = Path("/proc/self/mountinfo").read_text()
    for volume in ROOT.iterdir():
        if f"/_data {volume} " not in mounts:
            sys.exit(f"the volume {volume.name} was created with a driver or with options")


def main(action: str, *arguments: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("it was stopped"))  # resumes the writers
    if action == "measure":
        free = min(shutil.disk_usage(volume).free for volume in _volumes())
        _report(used=used_bytes(str(ROOT)), free=free, has_files=any(map(has_files, _volumes())))
    elif action == "save":
        host, source = arguments
        (volume,) = _volumes()
        upload(host, lambda output: snapshot(str(volume), output, lambda: paused_writers(source)))
    elif action == "forward":
        upload(arguments[0], _forward)
    elif action == "install":
        with download() as stream:
            install(stream, _volumes()[0], KEPT if KEPT.exists() else None)
        _report(is_installed=True)
        signal.pause()
    else:
        _require_own_directories()
        if action == "pack":
            upload(arguments[0], _pack)
            time.sleep(_DIGEST_DELAY_S)
        else:
            _unpack()
        _report(digest=digest(ROOT))
        signal.pause()


if __name__ == "__main__":
    main(*sys.argv[1:])
