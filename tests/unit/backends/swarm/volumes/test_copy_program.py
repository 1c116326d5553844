"""A copy has the digest of its original, unless anything in it differs."""

import io
import os
import subprocess

import pytest

from funker.backends.swarm.volume_commands.copy_program import TAR, digest, pack


def overwrite(path, offset):
    status = path.stat()
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(b"!")
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


CHANGES = {
    "content": lambda copy: overwrite(copy / "file", 0),
    "a hole": lambda copy: overwrite(copy / "sparse", 2**30),
    "a missing file": lambda copy: (copy / "sparse").unlink(),
    "a missing directory": lambda copy: (copy / "empty").rmdir(),
    "a name": lambda copy: (copy / "link").rename(copy / "other"),
    "a time": lambda copy: os.utime(copy / "file", (1, 1)),
    "the volume's mode": lambda copy: copy.chmod(0o711),
}


@pytest.mark.parametrize("change", CHANGES)
def test_the_digest_shows_each_difference(tmp_path, change):
    original, copy = tmp_path / "from/data", tmp_path / "to/data"
    (original / "empty").mkdir(parents=True)
    copy.mkdir(parents=True)
    (original / "file").write_text("text")
    (original / os.fsdecode(b"-not\nUTF-8 \xff")).hardlink_to(original / "file")
    (original / "link").symlink_to("/missing")
    os.mkfifo(original / "pipe")
    with (original / "sparse").open("wb") as sparse:
        sparse.seek(2**33)
        sparse.write(b"end")
    stream = io.BytesIO()
    pack(stream, original.parent, free_bytes=2**30)
    subprocess.run([*TAR, "--extract"], cwd=copy.parent, input=stream.getvalue(), check=True)
    assert digest(copy.parent) == digest(original.parent)
    CHANGES[change](copy)
    assert digest(copy.parent) != digest(original.parent)
