"""`funker dev` serves each saved version, except broken versions."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest


def _handler(result: object) -> str:
    return f"def handle():\n    print('called')\n    return {result!r}\n"


@pytest.fixture
def source(command) -> Path:
    directory: Path = command.write(_handler(1), "word")
    (directory / ".dockerignore").write_text("notes.txt\n")
    return directory


@pytest.mark.smoke
def test_an_edit_is_served_and_a_broken_edit_leaves_the_last_good_version(command, source):
    process = command.start("dev", source)
    handler = source / "handler.py"
    assert command.call("word").stdout == "1\n"

    handler.write_text(_handler(2))
    command.wait_for_stderr("word is up again")
    assert command.call("word").stdout == "2\n"

    handler.write_text("def handle(:\n")
    command.wait_for_stderr(
        f"error: {handler}:1:12: invalid syntax", "the last working version keeps serving"
    )
    assert command.call("word").stdout == "2\n"

    handler.write_text("import nothing_of_this_name\n" + _handler(3))
    command.wait_for_stderr("No module named 'nothing_of_this_name'")
    command.wait_for_stderr("the last working version keeps serving", times=2)
    assert command.call("word").stdout == "2\n"

    handler.write_text(_handler(4))
    command.wait_for_stderr("word is up again", times=2)
    assert command.call("word").stdout == "4\n"

    command.wait_for_stderr("of word: ok on word.1", times=5)
    process.send_signal(signal.SIGINT)
    assert command.wait_for_exit(process) == 130
    assert command.stdout == "word.1    | called\n" * 5
    assert not [line for line in command.stderr.splitlines() if line.startswith("warning")]


def test_changes_of_ignored_files_have_no_effect(command, source):
    process = command.start("dev", source)

    (source / "notes.txt").write_text("x")
    (source / "__pycache__").mkdir()
    (source / "__pycache__" / "handler.pyc").write_text("x")
    (source / "handler.py").touch()
    (source / "data.txt").write_text("counts")

    command.wait_for_stderr("word is up again")  # once for simultaneous changes
    process.send_signal(signal.SIGTERM)
    assert command.wait_for_exit(process) == 130
    assert command.stderr.count("word is up again") == 1


def test_a_source_that_starts_out_broken_serves_once_it_is_fixed(command):
    source = command.write("def handle(:\n", "word")
    process = command.spawn("dev", source)
    command.wait_for_stderr("no version is serving yet; waiting for a change")

    (source / "handler.py").write_text(_handler(1))

    command.wait_for_stderr("Call it", "in Python")
    assert command.call("word").stdout == "1\n"
    process.send_signal(signal.SIGINT)
    assert command.wait_for_exit(process) == 130


def test_one_file_is_watched_though_editors_replace_it(command):
    file = command.write(_handler(1), file="one.py") / "one.py"
    process = command.start("dev", file)

    draft = file.with_name("one.py.tmp")
    draft.write_text(_handler(2))
    draft.replace(file)

    command.wait_for_stderr("one is up again")
    assert command.call("one").stdout == "2\n"
    process.send_signal(signal.SIGINT)
    assert command.wait_for_exit(process) == 130


def test_dev_uses_a_running_controller_and_leaves_it_unchanged(command, source):
    assert command.run("up", "--backend", "local").code == 0
    try:
        process = command.start("dev", source)
        called = command.run("call", "word")
        process.send_signal(signal.SIGINT)
        code = process.wait(30)
        listed = command.run("ls", "-o", "name")
    finally:
        assert command.run("down", "-y", "--backend", "local").code == 0

    assert (called.stdout, code) == ("1\n", 130), called.stderr
    assert (listed.code, listed.stdout) == (0, "")


def test_a_remote_repository_cannot_be_watched(command):
    done = command.run("dev", "github.com/someone/something")

    assert done.code == 2
    assert "which `dev` can't watch" in done.stderr
