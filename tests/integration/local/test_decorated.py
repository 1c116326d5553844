"""Functions with `@funker.function` are deployed together, and call each other as objects."""

from __future__ import annotations

import json
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import funker
import funker.testing

EXAMPLES = Path(__file__).parents[3] / "examples"
APP = '''
import funker

@funker.function(isolation="process", retries=2)
def add(x: int, y: int = 10) -> int:
    """Add two numbers."""
    return x + y

@funker.function(isolation="none")
async def keys(settings: dict) -> list:
    return sorted(settings)

@funker.function(isolation="none")
def size(data: bytes) -> int:
    return len(data)

@funker.function(isolation="none")
def calls():
    return [
        *(add(1, 2), add(1), add(1, y=3), add.submit(1, 4).result(), add.local(1, 5)),
        *add.map([{"x": 1, "y": 6}]),
        *(keys({"a": 1}), keys(settings={"b": 1}), size(b"abc"), size(data=b"abcd")),
    ]
'''
RESULTS = [3, 11, 4, 5, 6, 7, ["a"], ["b"], 3, 4]


def test_the_functions_of_a_file_are_deployed_and_keep_their_handlers(running_machine):
    run, file = running_machine.funker.ok, running_machine.sources / "app.py"
    file.write_text(APP.replace("retries=2", "retries=2, public=True"))
    assert run("deploy", file).stdout.split() == ["add", "keys", "size", "calls"]
    assert json.loads(run("call", "calls").stdout) == RESULTS
    assert running_machine.backend.deployed()["add"].public

    run("update", "add", "--timeout", "9s")
    file.write_text(APP)
    run("deploy", file, "add")
    add = running_machine.backend.deployed()["add"]
    assert (add.public, add.timeout, add.calls.retries) == (False, 9, 2)
    assert run("call", "add", "x=2").stdout == "12\n"


def test_the_album_example_returns_a_thumbnail_of_each_photo(running_machine, tmp_path):
    running_machine.funker.ok("deploy", EXAMPLES / "album" / "album.py")
    (tmp_path / "photos").mkdir()
    for name in "ab":
        shutil.copy(EXAMPLES / "thumbnail" / "picture.jpg", tmp_path / "photos" / f"{name}.jpg")
    program = (EXAMPLES / "album" / "README.md").read_text().split("```")[1].removeprefix("python")
    subprocess.run(
        [sys.executable, "-c", program], env=running_machine.environ, cwd=tmp_path, check=True
    )
    thumbnails = {path.name: path.read_bytes()[:2] for path in tmp_path.glob("*.jpg")}
    assert thumbnails == {"a-200.jpg": b"\xff\xd8", "b-200.jpg": b"\xff\xd8"}

    (tmp_path / "photos" / "c.jpg").write_text("corrupt")
    photos = sorted((tmp_path / "photos").iterdir())
    mapped = running_machine.funker("map", "shrink", *photos, "--save-to", tmp_path / "small")
    assert (mapped.code, len([*(tmp_path / "small").iterdir()])) == (1, 2)


def test_dev_serves_all_functions_and_their_edits(command):
    source = command.write("", "app")
    (source / "handler.py").unlink()
    (source / "tasks.py").write_text(APP)
    command.start("dev", source)
    command.wait_for_stderr("calls is up")
    assert json.loads(command.call("calls").stdout) == RESULTS
    (source / "tasks.py").write_text(APP.replace("x + y", "x * y"))
    command.wait_for_stderr("add is up again")
    assert command.call("add", "x=2").stdout == "20\n"


def test_the_definitions_replace_their_functions_in_a_test(tmp_path):
    (tmp_path / "app.py").write_text(APP.replace("add.submit(1, 4).result()", "5"))
    app = runpy.run_path(str(tmp_path / "app.py"))
    add = app["add"]
    assert isinstance(add, funker.Function)
    assert (add.name, add.__doc__, add.local(1)) == ("add", "Add two numbers.", 11)
    with funker.testing.functions({name: app[name] for name in ("add", "keys", "size")}):
        assert funker.testing.job(app["calls"]).value == RESULTS
    with pytest.raises(TypeError, match="too many arguments"):
        add(1, x=1)


def test_a_type_checker_sees_the_signature_of_the_definition(tmp_path):
    (program := tmp_path / "typed.py").write_text(
        "from typing import assert_type\n"
        "import funker\n"
        "@funker.function(retries=2)\n"
        "def add(x: int, y: int = 1) -> int: return x + y\n"
        "assert_type(add(1, y=2), int)\n"
        "assert_type(add.local(1), int)\n"
        "add.submit(x='one')\n"
    )
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", program]
    checked = subprocess.run(
        command, cwd=EXAMPLES.parent, capture_output=True, text=True, check=False
    )
    assert re.findall(r":(\d+): error: .*\[(.*)\]", checked.stdout) == [("7", "arg-type")]
