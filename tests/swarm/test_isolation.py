"""`isolation: process` in a container: ordinary work, state leaks, and malicious calls."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.integration.runtime.test_residue import NAMES_WITHOUT_PRELOAD, without_preload

ROOT = Path(__file__).resolve().parents[2]
#: A function that leaves traces and does harm, and a function with ordinary work. tests/integration
#: uses both as well.
RESIDUE, EVERYDAY = ROOT / "tests" / "residue", ROOT / "tests" / "everyday"
GUIDE = ROOT / "docs" / "security.md"

#: Makes one call after the other. Prints each result, or the error's code and message.
CALL_EACH = """
import json, sys, funker

name, calls = map(json.loads, sys.argv[1:])
answers = []
for arguments in calls:
    try:
        answers.append(funker.call(name, **arguments))
    except funker.CallError as error:
        answers.append(f"{error.code}: {error.message}")
print(json.dumps(answers))
"""

Call = Callable[..., list[Any]]


@pytest.fixture(scope="module")
def deployed(
    funker,
    start_caller: Callable[..., Any],
    module_names: Callable[..., str],
    tmp_path_factory: pytest.TempPathFactory,
) -> Callable[..., Call]:
    """Deploy a directory with a process for each call: call = deployed(source, *options).

    `call({...}, {...})` makes one call with each of these sets of keyword arguments.
    """

    def deploy(source: Path, *options: str, preload: str = "--preload") -> Call:
        name = module_names(source.name)
        copy = shutil.copytree(source, tmp_path_factory.mktemp("functions") / name)
        (copy / "owned").write_text("mine")
        process = ["--isolation", "process", preload, "--slots", "1", "--replicas", "1"]
        funker.ok("deploy", "--reset", copy, *process, *options)
        caller = start_caller("funker")  # the first deploy has created the network

        def run(*calls: dict[str, Any]) -> list[Any]:
            results: list[Any] = caller.run(CALL_EACH, name, calls)
            return results

        return run

    return deploy


@pytest.fixture(scope="module")
def call(deployed: Callable[..., Call]) -> Call:
    """Call the function in `RESIDUE`, which leaves traces."""
    mount = "type=tmpfs,target=/tmp,tmpfs-size=4m,tmpfs-mode=1777"
    return deployed(RESIDUE, "--limit-memory", "96M", "--mount", mount)


def test_state_leaks_to_the_next_call_only_through_the_documented_side_channels(call: Call) -> None:
    (channels,) = call({})
    acts = [{"channel": name, "act": act} for name in channels for act in ("leave", "find")]
    found = call(*acts)[1::2]
    _, _, section = GUIDE.read_text().partition("## Side channels")
    documented = re.findall(r"^\| `(.+?)` \|", section, re.MULTILINE)
    traces = {
        name: trace for name, trace in zip(channels, found, strict=True) if trace != "'nothing'"
    }
    assert {name: trace for name, trace in traces.items() if name not in documented} == {}


@pytest.mark.parametrize(
    ("act", "outcome"),
    [
        ("memory", "function_crashed: .* killed by SIGKILL"),
        ("one_file", "function_error: .* No space left on device"),
        ("kill_all", "alone"),
    ],
)
def test_a_destructive_call_does_not_affect_the_replica_or_later_calls(
    call: Call, act: str, outcome: str
) -> None:
    where = {"act": "hostile", "channel": "where"}
    before, result, after = call(where, {"act": "hostile", "channel": act}, where)
    assert re.match(outcome, result), result
    assert before == after, "another container, or other processes"


def test_calls_can_use_process_pools_shared_memory_and_a_volume(
    deployed: Callable[..., Call], module_names: Callable[..., str]
) -> None:
    volume = f"type=volume,source={module_names('ledger')},target=/ledger,volume-driver=local"
    volume_options = ",volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=uid=10001"
    call = deployed(EVERYDAY, "--mount", volume + volume_options, "--writable", "/var/tmp")
    squares = [0, 1, 4, 9, 16]
    acts = [
        {"act": act, "start": start} for act in ("pool", "queue") for start in ("fork", "spawn")
    ]
    assert call(*acts) == [squares] * 4
    assert call({"act": "share", "text": "hello"}, {"act": "names"}) == ["hello", []]
    book = {"act": "book", "path": "/ledger/sqlite", "journal": "wal", "amounts": [1, 2]}
    append = {"act": "append", "path": "/var/tmp/lines", "line": "x"}
    assert call(book, book, append, append) == [2, 4, 1, 2]


def test_without_preload_fewer_side_channels_are_open(deployed: Callable[..., Call]) -> None:
    call = deployed(RESIDUE, preload="--no-preload")
    channels = NAMES_WITHOUT_PRELOAD
    acts = [{"channel": name, "act": act} for name in channels for act in ("leave", "find")]
    found = dict(zip(channels, call(*acts)[1::2], strict=True))
    assert {name for name in channels if found[name] != "'nothing'"} <= without_preload()


def test_without_preload_a_call_has_the_files_that_it_has_in_a_container(
    deployed: Callable[..., Call], funker, module_names: Callable[..., str], tmp_path: Path
) -> None:
    (source := tmp_path / "files").mkdir()
    (source / "handler.py").write_text(
        "import os, pathlib\n"
        "def handle():\n"
        "    found = os.listdir('/tmp'), os.listdir('/tmp/kept')\n"
        "    for path in ('/tmp/x', '~/y', '/tmp/kept/z'):\n"
        "        pathlib.Path(path).expanduser().touch()\n"
        "    return [*found, pathlib.Path('owned').read_text()]\n"
    )
    call = deployed(source, "--mount", "type=tmpfs,target=/tmp/kept", preload="--no-preload")
    assert call({}, {}) == [[["kept"], [], "mine"], [["kept"], ["z"], "mine"]]

    volume = ("--mount", f"source={module_names('data')},target=/tmp")
    refused = funker("deploy", source, module_names("other"), "--isolation", "process", *volume)
    assert refused.code
    assert "--isolation container" in refused.stderr
