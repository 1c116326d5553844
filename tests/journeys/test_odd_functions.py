"""No function's code makes a shared document invalid, or drops out of it without a warning.

All functions of the table are deployed and called together. Public parsers and validators then read
`/metrics`, `/openapi.json` and the list of MCP tools.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import jsonschema_rs
import pydantic_core
import pytest
from prometheus_client.parser import text_string_to_metric_families

from funker.mcp.tool_schema import tool_name
from tests.journeys.test_mcp_tools import client, run_client  # noqa: F401 - a fixture
from tests.waiting import until

VALIDATOR = Path(__file__).parent / "typed_tools/openapi-spec-validator.txt"
IMPORTS = """
import dataclasses, datetime, decimal, enum, os, typing, funker
from typing import Annotated, Literal
"""
PYDANTIC = "from pydantic import BaseModel, Field, create_model\n"
#: As a literal of both languages. It has what each of the documents has to escape or can't hold.
ODD_TEXT = r'"a \"quote\" \\ {x} \u0000 \ud800 \u2028 \r \u001b[0m é\n# TYPE x gauge"'
#: Python doesn't compile a docstring with a lone surrogate.
ODD_DOCSTRING = ODD_TEXT.replace(r"\ud800", "")
INVALID = "isn't valid in its JSON schema"


class Odd(NamedTuple):
    code: str
    #: Words of the deploy's warning.
    warning: str = ""
    is_listed: bool = True
    file: str = "handler.py"
    options: tuple[str, ...] = ()


def plain(parameters, *, before="", body="pass", **more):
    return Odd(f"{IMPORTS}{before}\ndef handle({parameters}):\n    {body}\n", **more)


def typed(parameters, *, before="", result="", **more):
    head = f"def handle({parameters}) -> {result or None}"
    return Odd(f"{IMPORTS}{PYDANTIC}{before}\n@funker.typed\n{head}: ...\n", **more)


def javascript(body, *options, before="", **more):
    code = f"{before}\nexport function handle() {{ {body} }}"
    return Odd(code, file="handler.mjs", options=options or ("--description=Odd.",), **more)


def with_extra(extra):
    return f"class Odd(BaseModel):\n    x: int = Field(1, json_schema_extra={extra})"


LONG_PARAMETERS = ", ".join(f"parameter_{number}: int = 0" for number in range(200))
CHAIN = "M = int\nfor n in range(25): M = create_model(f'M{n}', a=(list[list[M]], ...))"
#: The file that BROKEN names exists once all are deployed.
FUNCTIONS = {
    "ordinary": plain("city: str", body="'Tells the weather.'"),
    "odd-docstring": plain(f"x={ODD_TEXT}, y: Literal[{ODD_TEXT}] = 1", body=ODD_DOCSTRING),
    "emoji-docstring": plain("x: int", body=repr("🙂" * 3000)),
    "infinite": plain("x: Literal[1e999, 1.5] = 1e999, y: Literal[1" + "0" * 400 + "] = 0"),
    "wrong-defaults": plain("a: int = 'x', b: str = 5, c: Literal['a'] = '', d: 'date' = ''"),
    "wrong-limits": plain(
        "a: 'Annotated[int, Field(ge=\"a\", description=5)]', "
        "b: 'Annotated[str, Field(max_length=-1, pattern=\"(\")]'",
        warning=INVALID,
    ),
    "deep": plain("x: " + "list[" * 150 + "int" + "]" * 150),
    "odd-names": plain(
        "größe: Größe, error: Error, _: _",
        before="".join(
            f"class {name}(typing.TypedDict): x: int\n" for name in ("Größe", "Error", "_")
        ),
    ),
    "many-parameters": plain(LONG_PARAMETERS, warning="it is no MCP tool", is_listed=False),
    "large-class": plain(
        "x: Large",
        before="class Large(typing.TypedDict):\n" + "".join(f" f{n}: int\n" for n in range(500)),
        warning="allow any value",
    ),
    "assigned": Odd("handle = lambda x: x", "is missing from /openapi.json", is_listed=False),
    "described": Odd("handle = lambda x: x", options=("--parameter=x", "--parameter=x: int")),
    "overloaded": plain("city: str", before="@typing.overload\ndef handle(old: int): ..."),
    "raises": plain("", body=f"raise type('E\"\\\\', (Exception,), {{}})({ODD_TEXT})"),
    "odd-status": plain("", body="return funker.Response('', status=599)"),
    "fails-to-start": plain(
        "",
        before=f"if os.path.exists(os.environ['BROKEN']): raise OSError({ODD_TEXT})",
        body="os._exit(1)",
    ),
    "typed-infinite": typed(
        "a: float = float('inf'), b: Annotated[float, Field(le=float('inf'))] = float('nan')",
        before="class Limit(BaseModel):\n    x: float = float('-inf')",
        result="Limit",
    ),
    "typed-defaults": typed(
        "a: int = Field(0, ge=1), b: datetime.datetime = datetime.datetime(2020, 1, 1), "
        "c: decimal.Decimal = decimal.Decimal(1), d: E | None = 'z', "
        "e: int = Field(1, multiple_of=2)",
        before="class E(enum.Enum): A = 'a'",
    ),
    "typed-patterns": typed(
        r"a: str = Field(pattern=r'(?P<n>\p{L})\z'), b: dict[Key, int] = {}",
        before=r"Key = Annotated[str, Field(pattern=r'(?i)[[:alpha:]]\-')]",
        warning=INVALID,
    ),
    "typed-draft-4": typed(
        "odd: Odd",
        before=with_extra(
            {"required": True, "exclusiveMinimum": True, "examples": {}, "type": "int"}
        ),
        result="Odd",
        warning=INVALID,
    ),
    "typed-references": typed(
        "odd: Odd",
        before=with_extra({"$id": "urn:x", "$dynamicRef": "#x", "definitions": {"x": {}}}),
        result="list[Odd]",
        warning=INVALID,
    ),
    "typed-keyword-fields": typed(
        "odd: Odd",
        before="class Odd(BaseModel):\n    type: int\n    properties: str = Field(alias='$id')",
        result="Odd",
    ),
    "typed-chain": typed("m: M", before=CHAIN, result="int", warning="nested more than"),
    "typed-no-schema": typed(
        "x: Annotated[int, Field(le=len(os.environ['FUNKER_FUNCTION']))]",
        warning="only an approximate schema",
    ),
    "js-undescribed": javascript("", "--tool=on", is_listed=False),
    "js-odd-texts": javascript(
        f"throw Object.assign(new Error({ODD_TEXT}), {{name: {ODD_TEXT}, code: {ODD_TEXT}}})",
        "--description=not UTF-8: \udcff",
        f"--parameter=x: Literal[{ODD_TEXT}, 1e999] = {ODD_TEXT}",
    ),
    "js-wrong-limits": javascript(
        "return NaN", "--parameter=x: Annotated[int, Field(le='9')] = 'a'", warning=INVALID
    ),
    "js-fails-to-start": javascript(
        "process.exit(1)",
        before="import {existsSync} from 'node:fs'\n"
        f"if (existsSync(process.env.BROKEN)) throw new Error({ODD_TEXT})",
    ),
    "a" * 50 + "-long-name": plain(""),
}


def strict_json(text):
    """Parse JSON as Rust and Go do: without NaN, unpaired surrogates, or unlimited nesting."""
    value = pydantic_core.from_json(text, allow_inf_nan=False)
    json.dumps(json.loads(text, parse_int=float), allow_nan=False)  # no number is out of range
    return value


@pytest.fixture(scope="module")
def warnings(local_platform):
    """Deploy and call all functions. Return the output of each deploy."""
    broken = local_platform.sources / "broken"
    outputs = {}
    for name, odd in FUNCTIONS.items():
        source = local_platform.sources / name
        source.mkdir()
        (source / odd.file).write_text(odd.code)
        settings = "--public", "--isolation=none", "--max=1", f"--env=BROKEN={broken}"
        deployed = local_platform.funker.ok("deploy", source, *settings, *odd.options)
        outputs[name] = " ".join(deployed.stderr.split())
    broken.touch()
    for name in FUNCTIONS:
        local_platform.request(f"/function/{name}")
    return outputs


@pytest.fixture(scope="module")
def mcp_config(local_platform, warnings):
    return local_platform.funker.ok("mcp", "*", "--json").json


@pytest.fixture(scope="module")
def openapi(local_platform, warnings):
    status, text = local_platform.request("/openapi.json")
    assert status == 200
    return strict_json(text)


@pytest.fixture(scope="module")
def tools(local_platform, mcp_config):
    message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/list"})
    _, text = local_platform.request("/mcp", message, "application/json", token=mcp_config["token"])
    return {tool["name"]: tool for tool in strict_json(text)["result"]["tools"]}


@pytest.fixture(scope="module")
def samples(local_platform, mcp_config):
    def scrape():
        status, text = local_platform.request("/metrics", token=mcp_config["token"])
        assert status == 200
        families = text_string_to_metric_families(text)
        samples = [sample for family in families for sample in family.samples]
        failing = {
            sample.labels["function"] for sample in samples if sample.name == "funker_problem"
        }
        return failing >= {"fails-to-start", "js-fails-to-start"} and samples

    return until(scrape, "the problems of the functions that can't start")


@pytest.mark.parametrize("name", FUNCTIONS)
def test_a_function_is_in_each_document_or_its_deploy_has_warned(
    name, warnings, openapi, tools, samples
):
    odd = FUNCTIONS[name]
    assert odd.warning in warnings[name]
    assert (INVALID in warnings[name]) == (odd.warning == INVALID)
    assert (tool_name(name) in tools) == odd.is_listed
    assert f"/function/{name}" in openapi["paths"] or not odd.is_listed
    metrics = {sample.name for sample in samples if sample.labels.get("function") == name}
    assert metrics >= {"funker_calls_total", "funker_replicas", "funker_call_seconds_count"}


def test_odd_values_cost_a_function_none_of_its_parameters(openapi, tools):
    expected = {
        "emoji-docstring": {"x"},
        "odd-docstring": {"x", "y"},
        "overloaded": {"city"},
        "typed-infinite": {"a", "b"},
        "wrong-limits": {"a", "b"},
    }
    for name, parameters in expected.items():
        body = openapi["paths"][f"/function/{name}"]["post"]["requestBody"]
        assert body["content"]["application/json"]["schema"]["properties"].keys() == parameters
        assert tools[name]["inputSchema"]["properties"].keys() == parameters


def test_no_series_occurs_twice(samples):
    series = [(sample.name, *sorted(sample.labels.items())) for sample in samples]
    assert len(series) == len({*series})


def test_a_validator_accepts_the_openapi_document(openapi, tmp_path):
    install = ("pip", "install", "--quiet", "--target", tmp_path, "--requirements", VALIDATOR)
    subprocess.run([sys.executable, "-m", "uv", *install], check=True)
    (tmp_path / "openapi.json").write_text(json.dumps(openapi, ensure_ascii=False))
    validated = subprocess.run(
        [sys.executable, "-m", "openapi_spec_validator", tmp_path / "openapi.json"],
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert validated.returncode == 0, validated.stdout + validated.stderr


def test_each_schema_of_a_tool_compiles(tools):
    for tool in tools.values():
        for schema in (tool["inputSchema"], tool.get("outputSchema", {})):
            jsonschema_rs.Draft202012Validator(schema)


@pytest.mark.parametrize("client", ["2", "1"], indirect=True)
def test_the_official_client_lists_all_tools(client, mcp_config, tools):  # noqa: F811
    results = run_client(client, "http", mcp_config, called=("ordinary", {"city": "Oslo"}))
    assert [tool["name"] for tool in results["list"]["tools"]] == [*tools]
    assert not results["called"]["isError"]
