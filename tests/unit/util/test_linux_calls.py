"""Each call behaves the same, whether or not this build of Python wraps it."""

import os
import select
import signal
import subprocess
from pathlib import Path

import pytest

from funker.util import linux_calls
from tests.waiting import SHORT_TIMEOUT_S


@pytest.fixture(params=["as built", "without wrappers"], autouse=True)
def _build(request, monkeypatch):
    if request.param == "without wrappers":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
        monkeypatch.delattr(os, "memfd_create", raising=False)
        monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)


def test_a_process_is_signalled_and_awaited_through_its_descriptor():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        pidfd = linux_calls.pidfd_open(process.pid)
        assert not os.get_inheritable(pidfd)
        assert not select.select([pidfd], [], [], 0)[0]
        linux_calls.pidfd_send_signal(pidfd, signal.SIGTERM)
        assert select.select([pidfd], [], [], SHORT_TIMEOUT_S)[0]
    assert process.returncode == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        linux_calls.pidfd_send_signal(pidfd, signal.SIGTERM)
    with pytest.raises(ProcessLookupError):
        linux_calls.pidfd_open(process.pid)
    os.close(pidfd)


def test_an_anonymous_file_is_in_memory_and_not_inherited():
    with open(linux_calls.memfd_create("name"), "wb", buffering=0) as file:
        file.write(b"content")
        path = Path(f"/proc/self/fd/{file.fileno()}")
        assert path.read_bytes() == b"content"
        assert str(path.readlink()).startswith("/memfd:name")
        assert not os.get_inheritable(file.fileno())
    with pytest.raises(OSError, match="Invalid argument"):
        linux_calls.memfd_create("x" * 300)
