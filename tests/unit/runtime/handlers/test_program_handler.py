"""Programs as handlers, without a worker."""

from __future__ import annotations

import socket
import threading
from pathlib import Path

import pytest

from funker_runtime.codec import error_report
from funker_runtime.codec.errors import NotStarted
from funker_runtime.handlers.program_handler import Program
from funker_runtime.settings import Settings
from tests.waiting import WAIT_TIMEOUT_S


def test_a_program_that_can_t_start_leaves_no_body_open(tmp_path: Path) -> None:
    script = tmp_path / "run.sh"
    script.write_text("#!/bin/sh\n")
    script.chmod(0o755)
    program = Program([str(script)], Settings(max_body=100))
    script.unlink()
    ours, theirs = socket.socketpair()
    with ours:
        with pytest.raises(NotStarted) as raised:
            program.handle({"content_type": "text/plain", "source": theirs.detach()}, b"")
        assert error_report.describe(raised.value)["code"] == "init_failed"
        ours.settimeout(WAIT_TIMEOUT_S)
        assert ours.recv(1) == b"", "the other end is closed"


def test_a_program_that_has_ended_is_not_stopped_when_its_body_breaks_off(
    capsys: pytest.CaptureFixture[str],
) -> None:
    ours, theirs = socket.socketpair()
    theirs.send(b"x")  # as `BodyStreams` does, so that closing the socket breaks the body off
    ours.send(b"abc")
    with ours:
        call = {"content_type": "text/plain", "source": theirs.detach()}
        program = Program(["head", "-c", "1"], Settings(max_body=100))
        assert program.handle(call, b"")[1] == b"a"
        (writer,) = (thread for thread in threading.enumerate() if "_write_body" in thread.name)
    writer.join(WAIT_TIMEOUT_S)
    assert not writer.is_alive()
    assert capsys.readouterr().err == ""
