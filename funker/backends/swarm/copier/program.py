"""Reads and writes the volumes in `/volumes`. It reports in lines of JSON.

    measure            prints their size, and the free space beside them
    pack HOST          for a move: sends them to HOST, and prints their digest
    unpack             for a move: replaces their files with a sender's, and prints their digest
    save HOST SOURCE   for a backup: sends a snapshot, and pauses the writers of SOURCE for it
    resume TIME ID...  for a backup: resumes containers at a Unix time, in case `save` is killed
    tar HOST COMPONENT for a backup: sends the files of a component of the controller
    install            for a restore: replaces their files with a sender's, keeping them in `/kept`

These actions are started with `exec`, whose input and output reach no log:

    secrets            writes the mounted secrets to stdout, as a tar stream
    receive            writes what a sender sends to stdout
    forward HOST       sends the frames on stdin to HOST
"""

import contextlib
import errno
import hashlib
import io
import json
import os
import shutil
import signal
import socket
import stat
import sys
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any, cast

import docker

if __name__ != "__main__":
    from funker.backends.swarm.copier.channel import download, upload
    from funker.backup.job_snapshot import count_jobs, has_store, job_snapshot
    from funker.backup.volumes.packing import MAX_PAUSE_S, attributes_of, snapshot, used_bytes
    from funker.backup.volumes.unpacking import has_files, install, remove, sync, unpack

ROOT = Path("/volumes")
KEPT = Path("/kept")
#: The length of a frame's header, which has the length of its content. An empty frame is the last.
FRAME_HEADER_BYTES = 4
#: The pax header with the number of jobs in a job store.
JOBS_HEADER = "FUNKER.jobs"
#: How long a backup waits for a sender that was running when it began to receive.
_SENDER_TIMEOUT_S = 30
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
        writers = [
            container["Id"]
            for container in api.containers(filters={"status": "running"})
            for mount in container["Mounts"]
            if mount["RW"] and source == (mount.get("Name") or mount["Source"])
        ]
        if writers:
            watchdog = _start_watchdog(api, writers)
            resume.callback(_unless_stopped, api.kill, watchdog)
        for writer in writers:
            resume.callback(_unless_stopped, api.unpause, writer)
            _unless_stopped(api.pause, writer)
        yield


def _start_watchdog(api: docker.APIClient, writers: list[str]) -> str:
    """Start a container that ends the pause at its limit, even if this one has been killed."""
    own = api.inspect_container(socket.gethostname())
    mounts = [mount for mount in own["HostConfig"]["Mounts"] if not _is_volume(mount["Target"])]
    host_config = {
        "Mounts": mounts,  # Docker's socket
        "SecurityOpt": own["HostConfig"]["SecurityOpt"],
        "CapDrop": ["ALL"],
        "NetworkMode": "none",
        "AutoRemove": True,
    }
    this_program = sys.orig_argv[:3]  # python3 -c SOURCE
    command = [*this_program, "resume", str(time.time() + MAX_PAUSE_S), *writers]
    created = api.create_container(
        own["Image"], entrypoint=command, user="0", host_config=host_config
    )
    api.start(created["Id"])
    return str(created["Id"])


def _resume(at: float, *writers: str) -> None:
    time.sleep(max(0.0, at - time.time()))
    with contextlib.closing(docker.from_env().api) as api:
        for writer in writers:
            _unless_stopped(api.unpause, writer)


def _is_volume(target: str) -> bool:
    return Path(target).is_relative_to(ROOT)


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


def _write_job_store(tar: tarfile.TarFile, store: Path) -> None:
    if not has_store(store):
        raise FileNotFoundError("the job store is missing or empty")
    with job_snapshot(store) as copy:
        header = tar.gettarinfo(arcname=store.name, fileobj=copy)
        header.pax_headers = {JOBS_HEADER: str(count_jobs(store))}
        tar.addfile(header, copy)


def _write_files(tar: tarfile.TarFile, root: Path, directory: Path) -> None:
    """Add the regular files, except the registry's unfinished uploads and Caddy's locks."""
    for path in sorted(directory.iterdir()):
        with contextlib.suppress(FileNotFoundError):
            if path.is_symlink() or path.name == "_uploads" or path == root / "caddy" / "locks":
                continue
            if path.is_dir():
                _write_files(tar, root, path)
            elif path.is_file():
                with path.open("rb") as file:
                    name = str(path.relative_to(root))
                    tar.addfile(tar.gettarinfo(arcname=name, fileobj=file), file)


def _write_tar(output: IO[bytes], root: Path, component: str = "") -> None:
    with tarfile.open(fileobj=output, mode="w|", dereference=True) as tar:
        if component == "jobs":
            _write_job_store(tar, root / "jobs.db")
        else:
            _write_files(tar, root, root)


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
    elif action == "resume":
        _resume(float(arguments[0]), *arguments[1:])
    elif action == "tar":
        upload(arguments[0], lambda output: _write_tar(output, _volumes()[0], arguments[1]))
    elif action == "secrets":
        _write_tar(sys.stdout.buffer, Path("/run/secrets"))
    elif action == "receive":
        with download(_SENDER_TIMEOUT_S) as stream:
            shutil.copyfileobj(stream, sys.stdout.buffer, _BLOCK_BYTES)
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
