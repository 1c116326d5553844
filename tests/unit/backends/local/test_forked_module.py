"""Cleanup of file descriptors after a failed fork."""

from __future__ import annotations

import errno
import os
from pathlib import Path
from typing import NoReturn

import pytest

from funker.backends.local import forked_module


def test_a_failed_fork_leaves_no_descriptors_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fork() -> NoReturn:
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    monkeypatch.setattr(os, "fork", fork)
    before = sorted(Path("/dev/fd").iterdir())
    with pytest.raises(BlockingIOError):
        forked_module.start("funker.router", environment={}, descriptors=())
    assert sorted(Path("/dev/fd").iterdir()) == before
