"""On a swarm, a function's steps reach the job service with a ticket."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.command_line import Funker

STEPS = 200
HANDLER = f"""
import funker

def handle():
    return sum(funker.step(str(number), lambda: 1) for number in range({STEPS}))
"""


@pytest.mark.usefixtures("control_plane")
def test_steps_use_a_ticket(name: str, tmp_path: Path) -> None:
    funker = Funker(new_interpreter=True)

    def ticket_calls() -> int:
        return funker.ok("call", "funker.page", "do=ticket_calls").json["outcomes"].get("ok", 0)

    (tmp_path / "handler.py").write_text(HANDLER)
    funker.ok("deploy", "--isolation", "none", tmp_path, name)
    before = ticket_calls()

    job = funker.ok("submit", name).stdout.strip()

    assert funker.ok("jobs", "result", job).json == STEPS
    assert ticket_calls() - before >= STEPS  # half of the requests, as each step makes two
