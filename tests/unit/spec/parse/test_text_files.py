"""Text files with any line endings, and the error for a file above the limit."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.images.errors import SourceError
from funker.images.source.reader import read_source
from funker.project.reader import read_project
from funker.project.yaml_document import Document
from funker.protocol.errors import FunkerError
from funker.spec import parse_env_file
from funker.spec.parse.text_files import MAX_PARSED_BYTES, MAX_SETTINGS_BYTES, TextError, read_text


def sparse(path: Path, size: int) -> Path:
    with path.open("wb") as file:
        file.truncate(size)
    return path


def test_a_settings_file_over_its_size_limit_is_refused_unread(tmp_path: Path) -> None:
    large = sparse(tmp_path / "large", MAX_SETTINGS_BYTES + 1)
    for read in (Document, parse_env_file):
        with pytest.raises(FunkerError, match=r"large has more than 1 MiB"):
            read(large)
    sparse(tmp_path / ".env", MAX_SETTINGS_BYTES + 1)
    project = tmp_path / "funker.yaml"
    project.write_text("functions: {f: {source: .}}\n")
    with pytest.raises(TextError, match=r"\.env has more than 1 MiB"):
        read_project(project, {})


@pytest.mark.parametrize(
    "file", ["handler.py", "requirements.txt", "pyproject.toml", "packages.txt", ".dockerignore"]
)
def test_a_file_of_a_source_that_is_parsed_has_a_limit(tmp_path: Path, file: str) -> None:
    (tmp_path / "handler.py").touch()
    sparse(tmp_path / file, MAX_PARSED_BYTES + 1)
    with pytest.raises(SourceError, match=f"{file} has more than 16 MiB"):
        read_source(tmp_path, name="f").subscriptions()


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_lines_may_end_as_on_any_system(tmp_path: Path, end: str) -> None:
    (tmp_path / "file").write_bytes(f"one{end}two{end}".encode())
    assert read_text(tmp_path / "file") == "one\ntwo\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_byte_order_mark_chooses_the_encoding(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "file").write_bytes("\ufeffé\r\n".encode(encoding))
    assert read_text(tmp_path / "file") == "é\n"


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("a\né".encode("cp1252"), "file:2: the byte 0xe9 isn't valid UTF-8"),
        (b"\xef\xbb\xbfa\n\n\xe9", "file:3: the byte 0xe9 isn't valid UTF-8"),
        ("Ċ\n".encode("utf-16") + b"x", "file:2: the byte 0x78 isn't valid UTF-16"),
        ("a\nb".encode("utf-16-le"), "file:1: .* NUL"),
        ("a\nb".encode("utf-32"), "file:1: .* NUL"),
    ],
)
def test_other_encodings_are_refused_with_the_line(tmp_path, content, message) -> None:
    (tmp_path / "file").write_bytes(content)
    with pytest.raises(TextError, match=message) as caught:
        read_text(tmp_path / "file")
    assert "Save the file as UTF-8" in caught.value.hint
