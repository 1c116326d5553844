"""The same calls to a function in each language."""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.backends.local.backend import Local
from funker.client.transport.base import invoke
from funker.protocol.errors import FunctionCrashed, FunctionError, FunctionTimeout
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.ports import free_port
from tests.waiting import until

SOURCES_DIR = Path(__file__).parent / "languages"
#: The program that each language needs.
PROGRAMS = {
    "python": "python3",
    "javascript": "node",
    "typescript": "node",
    "bash": "curl",
    "perl": "perl",
    "php": "composer",
    "ruby": "bundle",
    "go": "go",
    "java": "javac",
    "rust": "cargo",
}
#: Other programs run the same code of Funker as Bash and Go, and TypeScript the same as JavaScript.
#: The other interpreters and compilers get `process`, because its sandbox could break them.
ISOLATIONS = {
    "python": ("container", "process", "none"),
    "javascript": ("container", "none"),
    "typescript": ("container",),
    "bash": ("container", "process"),
    "perl": ("process",),
    "php": ("process",),
    "ruby": ("process",),
    "go": ("container",),
    "java": ("process",),
    "rust": ("process",),
}
CASES = [(language, isolation) for language in PROGRAMS for isolation in ISOLATIONS[language]]


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    """A controller with a gateway, and the function `double` for calls from other functions."""
    with TemporaryMachine() as machine:
        path = [str(Path(sys.executable).parent), machine.environ["PATH"]]
        machine.environ["PATH"] = os.pathsep.join(path)
        machine.backend = Local(machine.environ)
        machine.backend.up({"FUNKER_HTTP": f"127.0.0.1:{free_port()}"})
        machine.deploy("def handle(x): return 2 * x", "double", isolation="process")
        yield machine


@pytest.fixture(scope="module", params=CASES, ids="-".join)
def function(machine: Machine, request: pytest.FixtureRequest) -> Iterator[str]:
    """The function's name. Skips languages that aren't installed, but not in CI."""
    language, isolation = request.param
    program = PROGRAMS[language]
    if not shutil.which(program, path=machine.environ["PATH"]) and "CI" not in os.environ:
        pytest.skip(f"there is no {program} on PATH")
    source = machine.sources / language
    shutil.copytree(SOURCES_DIR / language, source, dirs_exist_ok=True)
    machine.deploy_source(source, "act", isolation=isolation)
    yield "act"
    machine.backend.remove("act")


def _invoke(machine: Machine, kind: str, body: bytes, **limits: float) -> tuple[str, bytes]:
    with machine.backend.transport() as transport:
        result = invoke(transport, "act", body, kind, **{"deadline": 60.0, **limits})
    return result.content_type, result.body or b""


def test_a_json_call_gets_a_json_result(machine: Machine, function: str) -> None:
    kind, body = _invoke(machine, "application/json", b'{"do":"add","x":4}')
    assert (kind, json.loads(body)) == ("application/json", {"sum": 5})


def test_a_binary_body_is_returned_unchanged(machine: Machine, function: str) -> None:
    data = b"\x89PNG\r\n\x1a\x00\xff"
    assert _invoke(machine, "application/octet-stream", data) == ("application/octet-stream", data)


def test_a_handler_sees_the_content_type_of_its_body(machine: Machine, function: str) -> None:
    assert _invoke(machine, "text/csv", b"a;b\n1;2\n")[1] == b"8 bytes of CSV"


def test_a_handler_calls_another_function(machine: Machine, function: str) -> None:
    assert machine.call(function, do="call", x=21) == 42


def test_a_handler_can_use_its_dependency(machine: Machine, function: str) -> None:
    assert machine.call(function, do="library", x=2) == 6


def test_an_error_contains_the_handler_s_message(machine: Machine, function: str) -> None:
    with pytest.raises(FunctionError) as caught:
        machine.call(function, do="fail", x=1)
    error = caught.value
    assert "no such price" in f"{error.message}{error.traceback}{error.output_tail}"


def test_a_call_that_takes_too_long_is_ended(machine: Machine, function: str) -> None:
    with pytest.raises(FunctionTimeout):
        _invoke(machine, "application/json", b'{"do":"sleep","x":1}', timeout=0.5)


def test_a_crash_is_reported_as_function_crashed(machine: Machine, function: str) -> None:
    with pytest.raises(FunctionCrashed, match=r"SIG(ABRT|KILL)"):
        machine.call(function, do="crash", x=1)


def test_a_handler_s_stderr_goes_to_its_log(machine: Machine, function: str) -> None:
    machine.call(function, do="log", x=1)
    word = "a word to the log"
    until(lambda: any(word in line.text for line in machine.backend.logs(function)), word)


@pytest.mark.parametrize("function", [("go", "container")], indirect=True)
def test_the_stack_of_a_program_in_go_names_its_files(machine: Machine, function: str) -> None:
    with pytest.raises(FunctionError) as caught:
        machine.call(function, do="fail", x=1)
    assert "\n\tmain.go:45" in caught.value.output_tail
