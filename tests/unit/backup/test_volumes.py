"""A volume's stream reproduces it as it was at one instant, whatever changes meanwhile."""

import contextlib
import io
import os
import random
import tarfile
import time

import pytest

from funker.backends.swarm.copier.program import digest
from funker.backup.encryption import create_key_file, read_key_file
from funker.backup.errors import BackupError
from funker.backup.reader import Archive
from funker.backup.streams import file_of
from funker.backup.volumes import members, packing, unpacking
from funker.backup.volumes.packing import BLOCK_BYTES, Unstable, operation, snapshot
from funker.backup.volumes.unpacking import BadStream, install, unpack
from funker.backup.writer import write_archive

METADATA = {"mode": 0o40755, "uid": 0, "gid": 0, "mtime_ns": 0, "attributes": {}}


@pytest.fixture
def original(tmp_path):
    (directory := tmp_path / "from/data").mkdir(parents=True)
    return directory


@pytest.fixture
def copy(tmp_path):
    (directory := tmp_path / "to/data").mkdir(parents=True)
    return directory


def stream_of(directory, pause=contextlib.nullcontext):
    snapshot(str(directory), stream := io.BytesIO(), pause)
    stream.seek(0)
    return stream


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
def test_a_copy_has_the_digest_of_its_original_until_it_differs(original, copy, tmp_path, change):
    odd_name = os.fsdecode(b"-not\nUTF-8 \xff")
    (original / "empty").mkdir(0o500)
    (original / "file").write_text("text")
    (original / odd_name).hardlink_to(original / "file")
    (tmp_path / "outside").hardlink_to(original / "file")
    (original / "link").symlink_to("/missing")
    os.mkfifo(original / "pipe")
    with (original / "sparse").open("wb") as sparse:
        sparse.seek(2**33)
        sparse.write(b"end")
    unpack(stream_of(original), copy)
    assert digest(copy.parent) == digest(original.parent)
    assert (copy / odd_name).samefile(copy / "file")
    assert (copy / "sparse").stat().st_blocks < 1000
    CHANGES[change](copy)
    assert digest(copy.parent) != digest(original.parent)


@pytest.mark.parametrize("name", ["user.note", "trusted.overlay.opaque"])
def test_extended_attributes_are_copied(original, copy, name):
    try:
        os.setxattr(original, name, b"y")
    except OSError:
        pytest.skip("this user or file system has no such attributes")
    unpack(stream_of(original), copy)
    assert os.getxattr(copy, name) == b"y"


def change_at_random(root, rng):
    """Make one change that an app could make, if it is possible."""
    paths = sorted(root.rglob("*"))
    directory = rng.choice([root, *(p for p in paths if p.is_dir() and not p.is_symlink())])
    new, old = directory / rng.choice("abcd"), rng.choice(paths or [root / "a"])
    size = rng.choice([0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, 3 * BLOCK_BYTES + 7])

    def write(content):
        with old.open("r+b") as file:
            file.seek(rng.randrange(2 * BLOCK_BYTES))
            file.write(content)

    changes = [
        new.mkdir,
        lambda: new.touch(exist_ok=False) or new.write_bytes(rng.randbytes(size)),
        lambda: new.symlink_to("missing"),
        lambda: os.link(old, new, follow_symlinks=False),
        lambda: old.rename(new),
        lambda: unpacking.remove(old),
        lambda: os.truncate(old, size),
        lambda: write(rng.randbytes(size)),
        lambda: write(bytes(size)),
    ]
    with contextlib.suppress(OSError):
        rng.choice(changes)()


@pytest.mark.parametrize("seed", range(25))
def test_changes_during_the_copy_are_in_the_snapshot(original, copy, seed):
    rng, is_paused = random.Random(seed), False
    for _ in range(60):
        change_at_random(original, rng)

    class Output(io.BytesIO):
        def write(self, data):
            if not is_paused and rng.random() < 0.5:
                change_at_random(original, rng)
            return super().write(data)

    @contextlib.contextmanager
    def pause():
        nonlocal is_paused
        is_paused = True
        yield

    snapshot(str(original), stream := Output(), pause)
    stream.seek(0)
    unpack(stream, copy)
    assert digest(copy.parent) == digest(original.parent)


def test_only_changed_blocks_are_sent_again_and_none_during_the_pause(original):
    (original / "database").write_bytes(os.urandom(64 * BLOCK_BYTES))
    stream, sent = io.BytesIO(), []

    @contextlib.contextmanager
    def pause():
        overwrite(original / "database", 5 * BLOCK_BYTES)
        sent.append(stream.tell())
        yield
        sent.append(stream.tell())

    snapshot(str(original), stream, pause)
    assert sent[0] == sent[1]
    assert BLOCK_BYTES < stream.tell() - sent[0] < 2 * BLOCK_BYTES
    assert stream.tell() < 66 * BLOCK_BYTES


def test_a_volume_that_has_been_quiet_is_not_paused(original, monkeypatch):
    monkeypatch.setattr(packing, "_WRITEBACK_S", 0.0)
    stream_of(original, lambda: pytest.fail("a pause"))


@contextlib.contextmanager
def written_all_the_time(directory, monkeypatch, *, delay_s=0.0):
    """Changes a file whenever it has been read, and lets that take a while."""
    (directory / "log").write_text("entry")
    pread = os.pread

    def read_and_change(*arguments):
        time.sleep(delay_s)
        overwrite(directory / "log", 0)
        return pread(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", read_and_change)
        yield


def test_a_writer_that_is_not_paused_makes_the_snapshot_fail(original, monkeypatch):
    with written_all_the_time(original, monkeypatch), pytest.raises(Unstable, match="can't pause"):
        stream_of(original)


def test_a_pass_that_outlasts_the_pause_is_not_repeated(original, monkeypatch):
    monkeypatch.setattr(packing, "MAX_PAUSE_S", 0.05)
    pauses = []

    @contextlib.contextmanager
    def pause():
        pauses.append(time.monotonic())
        yield

    with (
        written_all_the_time(original, monkeypatch, delay_s=0.5),
        pytest.raises(Unstable, match="would have to pause for more"),
    ):
        stream_of(original, pause)
    assert len(pauses) == 1


def link_to(target):
    return ["node", "link", METADATA | {"mode": 0o120777, "target": str(target)}]


@pytest.mark.parametrize(
    "operations",
    [
        lambda _: [["enter", "..", False], ["remove", "outside"]],
        lambda _: [["leave", METADATA], ["leave", METADATA], ["remove", "../outside"]],
        lambda outside: [["remove", str(outside)]],
        lambda outside: [link_to(outside), ["file", "link", 0, False]],
        lambda outside: [link_to(outside.parent), ["enter", "link", False]],
        lambda outside: [link_to(outside.parent), ["link", "copy", ["link", "outside"]]],
        lambda _: [["data", 0, 0]],
        lambda _: [["end"]],
        lambda _: [],
    ],
)
def test_an_invalid_stream_reaches_nothing_outside(copy, operations):
    (outside := copy.parent / "outside").write_text("kept")
    stream = b"".join(operation(*fields) for fields in [["begin"], *operations(outside)])
    with pytest.raises(BadStream):
        unpack(io.BytesIO(stream), copy)
    assert (outside.read_text(), outside.stat().st_nlink) == ("kept", 1)


def test_a_restore_keeps_the_present_files_and_changes_nothing_if_it_fails(
    original, copy, tmp_path
):
    (original / "read-only").mkdir(0o500)
    (original / "file").write_text("archived")
    (copy / "file").write_text("present")
    stream, before = stream_of(original).read(), digest(copy.parent)
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
    with pytest.raises(FileExistsError):
        install(io.BytesIO(stream), copy, None)
    with pytest.raises(BadStream):
        install(io.BytesIO(stream[:-20]), copy, tmp_path / "first")
    assert digest(copy.parent) == before
    install(io.BytesIO(stream), copy, tmp_path / "second")
    assert digest(copy.parent) == digest(original.parent)
    assert (tmp_path / "second/file").read_text() == "present"


def test_plain_files_are_a_stream_too(copy):
    paths = ["a", "b/c/d", "b/c/e", "b/f", "g/h", "i"]
    files = [(path, 1 + len(path), [b"-", path.encode()]) for path in paths]
    unpack(io.BytesIO(b"".join(packing.stream_of(files, owner=os.getuid()))), copy)
    assert [(copy / path).read_text() for path in paths] == [f"-{path}" for path in paths]


def test_a_component_whose_file_breaks_off_costs_no_other_volume(tmp_path, copy):
    def files(*, fails):
        def content():
            yield b"half"
            if fails:
                raise BackupError("its node has stopped sending")
            yield b"done"

        header = tarfile.TarInfo("sub/file")
        header.size = 8
        yield header, file_of(content())

    def export(archive):
        writer = members.VolumeWriter(archive)
        writer.add_files("funker_jobs", "jobs", files(fails=True), node="a")
        writer.add_files("funker_caddy", "caddy", files(fails=False), node="b")
        return writer.summary({}, [])

    write_archive(file := io.BytesIO(), create_key_file(tmp_path / "key"), "swarm", export)
    archive = Archive(file, read_key_file(tmp_path / "key"))
    assert archive.info.summary.failed == {"funker_jobs": "its node has stopped sending"}
    for _, stream in members.streams(archive, members.named(archive, ["funker_caddy"])):
        unpack(file_of(stream), copy)
    assert (copy / "sub/file").read_text() == "halfdone"
