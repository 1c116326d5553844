"""Copying a source's files for local functions."""

from __future__ import annotations

import tracemalloc
from pathlib import Path

import pytest

from funker.backends.errors import SourceChanged
from funker.backends.local.builder.dependencies import copy
from funker.images.files.selection import select_files


def test_large_files_are_copied_in_pieces(tmp_path: Path) -> None:
    size = 64 * 1024 * 1024
    (tmp_path / "source").mkdir()
    with (tmp_path / "source" / "model.bin").open("wb") as file:
        file.truncate(size)
    files = select_files(tmp_path / "source")
    tracemalloc.start()
    try:
        copy(tmp_path / "copy", files)
        assert tracemalloc.get_traced_memory()[1] < size / 8
    finally:
        tracemalloc.stop()
    assert (tmp_path / "copy" / "model.bin").stat().st_size == size


def test_a_file_that_changes_during_the_copy_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / "handler.py").write_text("before")
    files = select_files(tmp_path / "source")
    (tmp_path / "source" / "handler.py").write_text("after")
    with pytest.raises(SourceChanged, match=r"handler\.py has just changed"):
        copy(tmp_path / "copy", files)
