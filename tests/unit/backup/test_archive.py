"""Writing, checking and reading archives."""

from __future__ import annotations

import contextlib
import errno
import gzip
import io
import json
import os
import sqlite3
import tarfile
from pathlib import Path

import pyrage
import pytest
from pyrage.x25519 import Identity

from funker import __version__
from funker.backup import writer
from funker.backup.archive_file import open_file, replacing
from funker.backup.archive_format import Summary
from funker.backup.encryption import create_key_file, parse_public_key, read_key_file
from funker.backup.errors import (
    BackupError,
    BadArchive,
    BadDestination,
    BadKey,
    IncompatibleArchive,
    RestoreIncomplete,
    TargetInUse,
)
from funker.backup.job_snapshot import count_jobs, job_snapshot
from funker.backup.reader import Archive
from funker.backup.restore_state import RestoreMarker, needs_import, require_complete
from funker.backup.writer import ArchiveWriter, write_archive

KEY = Identity.generate()
PUBLIC = str(KEY.to_public())
NOISE = os.urandom(600_000)
MANIFEST = {"format": 1, "funker": "0.2.0", "backend": "local", "created": "2026-01-02T03:00:00Z"}


def export(archive: ArchiveWriter) -> Summary:
    archive.add_bytes("state/secret", b"hunter2")
    archive.add_bytes("state/noise", NOISE)
    return Summary(contents={"secrets": 1}, omitted=["a volume"])


def archive_bytes(export=export) -> bytes:
    output = io.BytesIO()
    write_archive(output, PUBLIC, "local", export)
    return output.getvalue()


def open_archive(content: bytes, key: Identity = KEY) -> Archive:
    return Archive(io.BytesIO(content), [key])


def member(name: str, type: bytes = tarfile.REGTYPE, link: str = "") -> tarfile.TarInfo:
    header = tarfile.TarInfo(name)
    header.type = type
    header.linkname = link
    return header


def handmade_archive(*members: tarfile.TarInfo, **manifest: object) -> bytes:
    """Build an archive from the format's documentation, without Funker's writer."""
    plain = io.BytesIO()
    with tarfile.open(fileobj=plain, mode="w:gz") as tar:

        def add_json(name: str, fields: object) -> None:
            header = member(name)
            header.size = len(text := json.dumps(fields).encode())
            tar.addfile(header, io.BytesIO(text))

        add_json("manifest.json", MANIFEST | manifest)
        for header in members:
            tar.addfile(header)
        add_json("summary.json", {"contents": {}})
    return pyrage.encrypt(plain.getvalue(), [KEY.to_public()])


def test_an_archive_is_read_as_it_was_written():
    output = io.BytesIO()
    info = write_archive(output, PUBLIC, "local", export)
    archive = open_archive(output.getvalue())
    assert archive.info == info
    with archive.members() as members:
        contents = {member.name: member.read() for member in members}
    assert contents == {"state/secret": b"hunter2", "state/noise": NOISE}


def test_an_archive_is_a_tar_gz_in_the_age_format_that_names_its_version():
    with tarfile.open(
        fileobj=io.BytesIO(gzip.decompress(pyrage.decrypt(archive_bytes(), [KEY])))
    ) as tar:
        assert tar.getnames() == ["manifest.json", "state/secret", "state/noise", "summary.json"]
        manifest = json.load(tar.extractfile("manifest.json"))
    assert (manifest["format"], manifest["funker"]) == (1, __version__)


def test_format_1_stays_readable_and_unknown_fields_are_ignored():
    assert (
        open_archive(handmade_archive(member("state/a"), comment="new")).info.manifest.funker
        == "0.2.0"
    )


def test_a_stream_of_unknown_length_is_split_into_several_members(monkeypatch):
    monkeypatch.setattr(writer, "PART_BYTES", 250_000)

    def export(archive):
        archive.add_parts("images.tar", io.BytesIO(NOISE))
        return Summary(contents={})

    with open_archive(archive_bytes(export)).members() as members:
        chunks = {member.name: member.read() for member in members}
    assert list(chunks) == ["images.tar.000000", "images.tar.000001", "images.tar.000002"]
    assert b"".join(chunks.values()) == NOISE


def test_a_truncated_archive_is_refused_wherever_it_ends():
    content = archive_bytes()
    payload = content.index(b"\n", content.index(b"\n--- ") + 1) + 1 + 16  # after age's nonce
    chunk_ends = range(payload, len(content), 65536 + 16)
    for size in (0, 10, 100, *chunk_ends, len(content) // 2, len(content) - 1):
        with pytest.raises(BadArchive):
            open_archive(content[:size])


@pytest.mark.parametrize("offset", [1000, 300_000, -1])
def test_a_changed_byte_is_detected(offset):
    content = bytearray(archive_bytes())
    content[offset] ^= 1
    with pytest.raises(BadArchive):
        open_archive(bytes(content))


def test_another_encrypted_file_is_refused():
    with pytest.raises(BadArchive):
        open_archive(pyrage.encrypt(b"a letter", [KEY.to_public()]))


def test_a_wrong_key_is_refused():
    with pytest.raises(BadKey, match="doesn't decrypt"):
        open_archive(archive_bytes(), Identity.generate())


@pytest.mark.parametrize("manifest", [{"format": 2, "created": None}, {"funker": "10.0.0rc1"}])
def test_an_archive_of_a_later_release_is_refused(manifest):
    with pytest.raises(IncompatibleArchive, match="later release"):
        open_archive(handmade_archive(**manifest))


def test_the_output_of_a_failed_backup_is_refused():
    def failing(archive):
        export(archive)
        raise BackupError("the engine is gone")

    output = io.BytesIO()
    with pytest.raises(BackupError, match="engine is gone"):
        write_archive(output, PUBLIC, "local", failing)
    with pytest.raises(BadArchive):
        open_archive(output.getvalue())


@pytest.mark.parametrize("size", [0, 5000, 500_000, 600_500])
def test_a_full_disk_is_reported(size):
    class Disk(io.BytesIO):
        def write(self, data):
            if self.tell() + len(data) > size:
                raise OSError(28, "No space left on device")
            return super().write(data)

    with pytest.raises(BackupError, match="No space left"):
        write_archive(Disk(), PUBLIC, "local", export)


LINK = member("state/code/abc/link", tarfile.SYMTYPE, "/tmp")


@pytest.mark.parametrize(
    "members",
    [
        [member("../outside")],
        [member("/outside")],
        [member("state/../../outside")],
        [member("state/functions", tarfile.SYMTYPE, "/tmp")],
        [member("state/code/abc", tarfile.SYMTYPE, "/tmp")],
        [LINK, member("state/code/abc/link/outside")],
        [LINK, member("state/code/abc/./link/outside")],
        [LINK, member("state/code/abc/link")],
        [LINK, member("state/code/abc/link", tarfile.DIRTYPE)],
        [member("state/code/abc/hard", tarfile.LNKTYPE, "/tmp/outside")],
        [member("state/device", tarfile.CHRTYPE)],
    ],
    ids=lambda members: members[-1].name,
)
def test_a_member_that_could_leave_its_destination_is_refused(members):
    with pytest.raises(BadArchive, match="the member"):
        open_archive(handmade_archive(*members))


def test_a_function_s_files_may_contain_links():
    open_archive(handmade_archive(LINK, member("state/code/abc/link-2")))


def test_a_key_file_is_private_and_never_overwritten(tmp_path):
    path = tmp_path / "backup.key"
    public_key = create_key_file(path)
    assert path.stat().st_mode & 0o777 == 0o600
    with pytest.raises(BadKey, match="already exists"):
        create_key_file(path)
    with pytest.raises(BadDestination), replacing(path):
        pass
    assert [str(key.to_public()) for key in read_key_file(path)] == [public_key]


@pytest.mark.parametrize("other", ["AGE-SECRET-KEY-PQ-1QQQQ", "AGE-PLUGIN-YUBIKEY-1QQQQ"])
def test_keys_of_other_types_are_skipped_and_the_supported_type_is_named(tmp_path, other):
    path = tmp_path / "keys.txt"
    path.write_text(f"{other}\r\n{KEY}\r\n{other}\r\n")
    assert [*map(str, read_key_file(path))] == [str(KEY)]
    path.write_text(other)
    for read in (lambda: read_key_file(path), lambda: parse_public_key("age1pq1qqqq")):
        with pytest.raises(BadKey) as caught:
            read()
        assert "X25519" in caught.value.hint


def test_errors_never_quote_a_private_key(tmp_path):
    (tmp_path / "cut.key").write_text(str(KEY)[:-1])
    for read in (lambda: parse_public_key(str(KEY)), lambda: read_key_file(tmp_path / "cut.key")):
        with pytest.raises(BadKey) as caught:
            read()
        assert "AGE-SECRET" not in f"{caught.value} {caught.value.hint}"


def test_a_failed_backup_keeps_the_earlier_archive(tmp_path):
    path = tmp_path / "shop.age"
    path.write_bytes(earlier := archive_bytes())
    with contextlib.suppress(KeyboardInterrupt), replacing(path) as file:
        file.write(b"half")
        raise KeyboardInterrupt
    assert list(tmp_path.iterdir()) == [path]
    assert path.read_bytes() == earlier


def test_a_job_snapshot_has_the_committed_rows_and_no_name(tmp_path: Path):
    store = tmp_path / "jobs.db"
    with contextlib.closing(sqlite3.connect(store)) as connection:
        connection.executescript(
            "PRAGMA journal_mode = WAL; CREATE TABLE jobs (id); INSERT INTO jobs VALUES (1);"
        )
        connection.execute("INSERT INTO jobs VALUES (2)")  # not committed
        before = set(tmp_path.iterdir())
        with job_snapshot(store) as copy:
            assert set(tmp_path.iterdir()) == before
            (tmp_path / "copy.db").write_bytes(copy.read())
    assert count_jobs(tmp_path / "copy.db") == 1


def test_a_restore_continues_only_with_its_own_archive():
    def decide(marker, existing=("the function add",)):
        return needs_import(marker, "abc", existing=existing, cleanup_hint="")

    assert decide(None, ())
    assert decide(RestoreMarker(archive="abc"))
    assert not decide(RestoreMarker(archive="abc", is_imported=True))
    later = RestoreMarker(archive="unknown")
    for marker in (None, RestoreMarker(archive="other"), later):
        with pytest.raises(TargetInUse):
            decide(marker)
    with pytest.raises(RestoreIncomplete):
        require_complete(later)


@pytest.fixture
def full_disk(monkeypatch):
    """A disk that reports at `fsync` that it is full, as network file systems do."""

    def fsync(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fsync)


@pytest.mark.usefixtures("full_disk")
def test_an_archive_that_does_not_reach_the_disk_keeps_the_earlier_one(tmp_path):
    path = tmp_path / "shop.age"
    path.write_bytes(earlier := archive_bytes())
    with pytest.raises(BackupError, match="No space left"), replacing(path) as file:
        file.write(b"new")
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == {path: earlier}


@pytest.mark.parametrize(
    ("name", "message"),
    [("backups", "exists, and isn't a backup"), ("missing/shop.age", "No such file")],
)
def test_a_directory_is_neither_replaced_by_an_archive_nor_created(tmp_path, name, message):
    (tmp_path / "backups").mkdir()
    with pytest.raises(BackupError, match=message), replacing(tmp_path / name):
        pass
    assert [*tmp_path.rglob("*")] == [tmp_path / "backups"]


def test_a_pipe_is_refused_as_an_archive_instead_of_blocking(tmp_path):
    os.mkfifo(pipe := tmp_path / "shop.age")
    with pytest.raises(BadArchive, match="isn't a regular file"):
        open_file(pipe)


@pytest.mark.parametrize("fields", [{"funker": "latest"}, {"format": "1"}, {"created": "today"}])
def test_an_invalid_manifest_is_refused(fields):
    with pytest.raises(BadArchive, match=r"its manifest\.json is invalid"):
        open_archive(handmade_archive(**fields))


@pytest.mark.parametrize("files", [{}, {"jobs.db": b"not a database" * 100}])
def test_a_missing_or_damaged_job_store_has_no_snapshot_and_stays_as_it_is(tmp_path, files):
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    with pytest.raises(sqlite3.Error), job_snapshot(tmp_path / "jobs.db"):
        pass
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == files


@pytest.mark.usefixtures("full_disk")
def test_a_key_file_that_does_not_reach_the_disk_is_removed(tmp_path):
    with pytest.raises(BadKey, match="No space left"):
        create_key_file(tmp_path / "backup.key")
    assert not [*tmp_path.iterdir()]
