"""The output of functions on the local backend."""

from __future__ import annotations

import threading
import time

from funker.backends.local import controller_log
from tests.waiting import until

CHATTY = """
import sys

def handle(text):
    print(text)
    print("to stderr", file=sys.stderr)
    print("without an end", end="")
"""


def _texts(machine, **options) -> list[str]:
    return [line.text for line in machine.backend.logs("add", **options)]


def test_lines_have_their_stream_replica_and_time(running_machine) -> None:
    running_machine.deploy(CHATTY)
    started = time.time()
    running_machine.call(text="hello")
    until(lambda: len(_texts(running_machine)) == 3, "all three lines")
    lines = list(running_machine.backend.logs("add"))
    assert sorted((line.stream, line.text) for line in lines) == [
        ("stderr", "to stderr"),
        ("stdout", "hello"),
        ("stdout", "without an end"),
    ]
    assert {line.replica for line in lines} == {"add.1"}
    assert len({line.task for line in lines}) == 1
    assert _texts(running_machine, since=started - 1) == _texts(running_machine)
    assert _texts(running_machine, since=time.time()) == []
    assert len(_texts(running_machine, tail=2)) == 2
    assert _texts(running_machine, tail=0) == []


def test_following_shows_new_lines(running_machine) -> None:
    running_machine.deploy(CHATTY)
    running_machine.call(text="before")
    seen: list[str] = []

    def follow() -> None:
        for line in running_machine.backend.logs("add", follow=True, tail=0):
            seen.append(line.text)
            if line.text == "last":
                return

    thread = threading.Thread(target=follow)
    thread.start()
    running_machine.call(text="first")
    running_machine.call(text="last")
    thread.join(30)
    assert not thread.is_alive()
    assert seen.index("first") < seen.index("last")


def test_a_log_is_bounded(running_machine) -> None:
    running_machine.deploy("def handle(n): print(('x' * 1000 + chr(10)) * n)")
    for _ in range(10):
        running_machine.call(n=1000)
    until(lambda: (running_machine.state.logs / "add.log.1").exists(), "the second file")
    size = sum(file.stat().st_size for file in running_machine.state.logs.glob("add.log*"))
    assert size < 9 * 1024 * 1024
    assert _texts(running_machine, tail=1) == ["x" * 1000] or _texts(running_machine, tail=1) == [
        ""
    ]


def test_the_controller_s_log_is_bounded(running_machine) -> None:
    log = running_machine.state.agent_log
    with log.open("ab") as file:
        file.write(b"x" * controller_log.MAX_BYTES + b"\n")
    until(lambda: log.stat().st_size < controller_log.MAX_BYTES, "the rotation")
    assert log.with_name("controller.log.1").stat().st_size > controller_log.MAX_BYTES
    running_machine.deploy(CHATTY, "logged")
    until(lambda: b"logged is new" in log.read_bytes(), "a line after the rotation")
    assert b"\0" not in log.read_bytes()


def test_an_endless_line_is_split(running_machine) -> None:
    running_machine.deploy("def handle(n): print('x' * n)")
    running_machine.call(n=100_000)
    until(lambda: sum(map(len, _texts(running_machine))) == 100_000, "all of it")


def test_a_line_has_the_id_of_its_call(running_machine) -> None:
    running_machine.deploy(CHATTY)
    running_machine.call(text="one")
    running_machine.call(text="two")
    until(lambda: len(_texts(running_machine)) == 6, "all six lines")
    lines = list(running_machine.backend.logs("add"))
    with running_machine.backend.controller() as controller:
        newest, oldest = (record["id"] for record in controller.query("calls", function="add"))
    assert {line.call for line in lines} == {newest, oldest}
    assert sorted(line.text for line in lines if line.call == newest) == [
        "to stderr",
        "two",
        "without an end",
    ]
