"""`@funker.typed` accepts and refuses the same arguments as FastMCP, and gives the same results."""

import importlib
import json
import os
import subprocess
import sys
from pathlib import Path

import jsonschema_rs
import pytest

import funker
import funker.testing
from funker.mcp.tool_calls import tool_result
from funker.mcp.tool_output import tool_output
from funker.protocol.messages import JSON, Result
from funker.spec.signature import Signature
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.validation.result_type import ResultType
from funker_runtime.sdk.validation.typed_parameters import TypedParameters
from funker_runtime.sdk.wrapping import prepare_handler

TOOLS = Path(__file__).parent / "typed_tools"
PINNED = Path(__file__).parent / "mcp_clients" / "fastmcp.txt"
#: The deliberate differences, which docs/guides/mcp.md lists: the handler, and its arguments.
DIFFERENCES = [
    ("optional_bytes", {"data": "data:text/plain;base64,aGk="}),
    ("dataclass", {"city": "Oslo"}),
]
ALIAS_IN_RESULT = ("alias_and_validator", {"mail": {"from": "Ada@example.com"}})
#: The handlers for which FastMCP has no `outputSchema`, and whether Funker has one.
WITHOUT_SCHEMA = {
    "model": {},
    "value": {
        "unannotated": False,
        "anything": False,
        "bare_collections": True,
        "optional_bytes": False,
    },
}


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
    sys.modules.pop("with_results", None)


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
        for arguments, expected in zip(tried, fastmcp["repr"][name]["results"], strict=True):
            result = result_of(handler, arguments)
            accepted += result is not None
            refused += result is None
            if result != expected:
                different.append((name, arguments))
    assert different == DIFFERENCES
    assert (len(cases), accepted > 100, refused > 100) == (30, True, True)


def test_the_schemas_have_the_same_parameters(fastmcp, cases):
    for handler in cases:
        ours, theirs = TypedParameters(handler).schema, fastmcp["repr"][handler.__name__]["schema"]
        assert [*ours["properties"]] == [*theirs["properties"]], handler
        assert ours.get("required", []) == theirs.get("required", []), handler


def structured_result_of(handler, arguments, output):
    """Return the structured content that `/mcp` makes of a result, or None for an error."""
    call = {"content_type": JSON}
    try:
        head, body = invoke(
            prepare_handler(funker.typed(handler)), call, json.dumps(arguments).encode()
        )
    except funker.BadRequest:
        return None
    result = Result(id="1", content_type=head["content_type"], body=body)
    return tool_result(result, output=output)["structuredContent"]


@pytest.mark.parametrize("variant", ["model", "value"])
def test_thirty_handlers_give_the_same_structured_results(fastmcp, cases, variant):
    with_result = importlib.import_module("with_results").VARIANTS[variant]
    without_schema = {}
    different = []
    compared = 0
    for plain, tried in cases.items():
        handler = with_result(plain)
        name = handler.__name__
        theirs = fastmcp[variant][name]
        declared = ResultType(handler)
        output = tool_output(Signature(result_kind=declared.kind, result_schema=declared.schema))
        if theirs["output_schema"] is None:
            without_schema[name] = output is not None
            continue
        assert [*output.schema.get("properties", ())] == [
            *theirs["output_schema"].get("properties", ())
        ], name
        for arguments, expected in zip(tried, theirs["structured"], strict=True):
            structured = structured_result_of(handler, arguments, output)
            if structured != expected:
                different.append((name, arguments))
            if structured is not None:
                compared += 1
                jsonschema_rs.validate(output.schema, structured, validate_formats=True)
                assert "password_hash" not in structured
    assert without_schema == WITHOUT_SCHEMA[variant]
    documented = [*DIFFERENCES, ALIAS_IN_RESULT]
    assert different == [case for case in documented if case[0] not in without_schema]
    assert compared > 100
