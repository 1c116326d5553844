"""`@funker.typed` accepts, converts and refuses the same arguments as FastMCP."""

import importlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import funker
import funker.testing
from funker_runtime.sdk.validation.typed_parameters import TypedParameters

TOOLS = Path(__file__).parent / "typed_tools"
PINNED = Path(__file__).parent / "mcp_clients" / "fastmcp.txt"
#: The deliberate differences, which docs/guides/typed.md lists: the handler, and its arguments.
DIFFERENCES = [
    ("optional_bytes", {"data": "data:text/plain;base64,aGk="}),
    ("dataclass", {"city": "Oslo"}),
]


@pytest.fixture(scope="module")
def fastmcp(tmp_path_factory):
    packages = tmp_path_factory.mktemp("fastmcp")
    install = ("pip", "install", "--quiet", "--target", packages, "--requirements", PINNED)
    subprocess.run([sys.executable, "-m", "uv", *install], check=True)
    env = {**os.environ, "PYTHONPATH": str(packages), "PYTHONDONTWRITEBYTECODE": "1"}
    command = [sys.executable, TOOLS / "under_fastmcp.py"]
    return json.loads(subprocess.check_output(command, env=env, timeout=300))


@pytest.fixture
def cases(monkeypatch):
    monkeypatch.syspath_prepend(TOOLS)
    yield importlib.import_module("tools").CASES
    del sys.modules["tools"], sys.modules["shop_models"]


def result_of(handler, arguments):
    with funker.testing.functions(tool=funker.typed(handler)):
        try:
            return funker.function("tool")(arguments)
        except funker.BadRequest:
            return None


def test_thirty_handlers_get_the_same_values_and_refuse_the_same_arguments(fastmcp, cases):
    different = []
    accepted = refused = 0
    for handler, tried in cases.items():
        name = handler.__name__
        for arguments, expected in zip(tried, fastmcp[name]["results"], strict=True):
            result = result_of(handler, arguments)
            accepted += result is not None
            refused += result is None
            if result != expected:
                different.append((name, arguments))
    assert different == DIFFERENCES
    assert (len(cases), accepted > 100, refused > 100) == (30, True, True)


def test_the_schemas_have_the_same_parameters(fastmcp, cases):
    for handler in cases:
        ours, theirs = TypedParameters(handler).schema, fastmcp[handler.__name__]["schema"]
        assert [*ours["properties"]] == [*theirs["properties"]], handler
        assert ours.get("required", []) == theirs.get("required", []), handler
