"""Copies the volumes in `/volumes` with GNU tar, and prints a digest of each side's files.

    pack HOST BYTES   sends them to the receiver on HOST, which has that much free space
    unpack            replaces their files with those that a sender sends

Both report in lines of JSON, and then wait to be removed. This source runs with `python3 -c` in the
controller's image, after that of `backup.helper`, whose encrypted channel it uses.
"""

import errno
import hashlib
import json
import os
import shutil
import signal
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import IO, TYPE_CHECKING

if TYPE_CHECKING:
    from funker.backends.swarm.backup.helper import receive, upload

ROOT = Path("/volumes")
_BLOCK_BYTES = 1024 * 1024
#: Stays free, because a full disk would harm everything else on the destination.
_RESERVE_BYTES = 256 * 2**20
_REPORT_INTERVAL_S = 0.5
#: The time between the copy and the original's digest. A small volume is copied and hashed within
#: milliseconds, so even a program on the host that writes all the time could go unnoticed.
_DIGEST_DELAY_S = 2.0
#: SELinux labels a file for its container, so they differ between the sides.
_LOCAL_ATTRIBUTE = "security.selinux"
TAR = [
    *("tar", "--numeric-owner", "--record-size=64K", "--warning=none"),
    *("--xattrs", "--xattrs-include=*", f"--xattrs-exclude={_LOCAL_ATTRIBUTE}"),
]


def entries(directory: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield everything below a directory, except for sockets, which tar skips."""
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
        names = sorted({*os.listxattr(path, follow_symlinks=False)} - {_LOCAL_ATTRIBUTE})
        fields = [
            *(path.removeprefix(str(root)), status.st_mode, status.st_uid, status.st_gid),
            *((name, os.getxattr(path, name, follow_symlinks=False)) for name in names),
        ]
        if stat.S_ISREG(status.st_mode):
            fields += [int(status.st_mtime), status.st_nlink, status.st_size, _content_hash(path)]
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


def pack(output: IO[bytes], root: Path, free_bytes: int) -> None:
    total = sum(
        status.st_blocks * 512 // (status.st_nlink if stat.S_ISREG(status.st_mode) else 1)
        for _, status in entries(str(root))
    )
    if (missing := total + _RESERVE_BYTES - free_bytes) > 0:
        sys.exit(f"the destination needs {missing // 2**20 + 1} MiB more free disk space")
    names = [path.name for path in root.iterdir()]
    command = [*TAR, "--create", "--sparse", "--format=posix", "--", *names]
    done, report_at = 0, 0.0
    with subprocess.Popen(command, cwd=root, stdout=subprocess.PIPE) as tar:
        assert tar.stdout is not None
        while block := tar.stdout.read(_BLOCK_BYTES):
            done += output.write(block)
            if time.monotonic() >= report_at:
                report_at = time.monotonic() + _REPORT_INTERVAL_S
                _report(done=done, total=total)
    if tar.returncode:
        sys.exit("a file can't be read, or has changed during the copy")
    output.flush()
    _report(done=done, total=done)


def unpack() -> None:
    subprocess.run(["find", ROOT, "-mindepth", "2", "-delete"], check=True)
    for volume in ROOT.iterdir():  # new files would inherit an old default ACL
        for name in {*os.listxattr(volume)} - {_LOCAL_ATTRIBUTE}:
            os.removexattr(volume, name)
    _report(free=min(shutil.disk_usage(volume).free for volume in ROOT.iterdir()))
    with subprocess.Popen([*TAR, "--extract", "-B"], cwd=ROOT, stdin=subprocess.PIPE) as tar:
        assert tar.stdin is not None
        receive(tar.stdin)
    if tar.returncode:
        sys.exit("a file can't be written: check the free disk space")
    _report(digest="")
    subprocess.run(["sync", "--file-system", *ROOT.iterdir()], check=True)


def _report(**fields: object) -> None:
    print(json.dumps(fields), flush=True)


def _require_own_directories() -> None:
    """With a network file system behind both volumes, the receiver would delete the original."""
    mounts = Path("/proc/self/mountinfo").read_text()
    for volume in ROOT.iterdir():
        if f"/_data {volume} " not in mounts:
            sys.exit(f"the volume {volume.name} was created with a driver or with options")


if __name__ == "__main__":
    _require_own_directories()
    if sys.argv[1] == "pack":
        upload(sys.argv[2], lambda output: pack(output, ROOT, int(sys.argv[3])))
        time.sleep(_DIGEST_DELAY_S)
    else:
        unpack()
    _report(digest=digest(ROOT))
    signal.pause()
