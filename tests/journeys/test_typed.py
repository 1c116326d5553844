"""A deployed typed function gets the same values from every kind of caller."""

import json

import pytest

from tests.backend_cases import on_both_backends
from tests.waiting import until

MODELS = """
import enum
from pydantic import BaseModel, Field

class Level(enum.Enum):
    LOW = "low"
    HIGH = "high"

class Mail(BaseModel, extra="forbid"):
    sender: str = Field(alias="from")
"""
TYPED = '''
    import datetime
    import os

    import funker
    from models import Level, Mail

    NAME = os.environ["FUNKER_FUNCTION"]  # only replicas have this variable

    @funker.typed
    def handle(due: datetime.date, level: Level = Level.LOW, mail: Mail | None = None):
        """Plan a reminder."""
        return {"on": due - datetime.timedelta(1), "urgent": level is Level.HIGH, "mail": mail}

    @funker.typed
    @funker.subscriber("reminder.due")
    def on_due(due: datetime.date, level: Level):
        print("subscriber got", repr(due), level)
'''
ARGUMENTS = {"due": "2030-01-02", "level": "high"}
WORDS = [f"{name}={value}" for name, value in ARGUMENTS.items()]
RESULT = {"on": "2030-01-01", "urgent": True, "mail": None}


@pytest.fixture(scope="module")
def remind(platform):
    source = platform.write(TYPED, "remind", models_py=MODELS)
    deployed = platform.funker.ok("deploy", source, "--public", "--isolation=process")
    assert "warning" not in deployed.stderr
    yield "remind"
    platform.funker.ok("rm", "-y", "remind")


@pytest.fixture(scope="module")
def tools(platform, remind):
    access = platform.funker.ok("mcp", remind, "--json").json

    def mcp_request(method, **params):
        message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        status, text = platform.request("/mcp", message, "application/json", token=access["token"])
        return status == 200 and json.loads(text.splitlines()[-1].removeprefix("data: "))["result"]

    until(lambda: mcp_request("tools/list"))
    yield mcp_request
    platform.funker.ok("keys", "rm", access["name"])


def failures_of(platform, name):
    (function,) = (row for row in platform.funker.ok("ls", "--json").json if row["name"] == name)
    return [problem for problem in function["troubles"] if problem["kind"] == "errors"]


@on_both_backends
def test_calls_requests_and_jobs_get_the_same_values(platform, remind):
    assert platform.funker.ok("call", remind, *WORDS).json == RESULT
    assert (
        json.loads(platform.request(f"/function/remind?{'&'.join(WORDS)}&utm_source=a")[1])
        == RESULT
    )
    assert json.loads(platform.request("/function/remind", "&".join(WORDS))[1]) == RESULT
    job = platform.funker.ok("submit", remind, *WORDS).stdout.strip()
    assert platform.funker.ok("jobs", "result", job).json == RESULT


def test_a_subscriber_gets_the_same_values(platform, remind):
    expected = "subscriber got datetime.date(2030, 1, 2) Level.HIGH"
    platform.funker.ok("publish", "reminder.due", *WORDS)
    until(lambda: expected in str(platform.funker.ok("logs", remind)))


@on_both_backends
def test_a_tool_has_the_schema_of_an_imported_model(tools):
    (tool,) = tools("tools/list")["tools"]
    fields = tool["inputSchema"]["properties"]
    assert fields["level"]["enum"] == ["low", "high"]
    assert '"required": ["from"]' in json.dumps(fields["mail"])
    result = tools("tools/call", name="remind", arguments={**ARGUMENTS, "mail": {"from": "a"}})
    assert result["structuredContent"] == {**RESULT, "mail": {"from": "a"}}
    refused = tools("tools/call", name="remind", arguments={"due": "soon"})
    assert refused["isError"]
    assert "due: Input should be a valid date" in refused["content"][0]["text"]


def test_invalid_arguments_are_no_failure_of_a_typed_function(platform, remind):
    for _ in range(4):
        status, text = platform.request("/function/remind?level=medium")
        assert (status, json.loads(text)["error"]) == (400, "bad_request")
        assert "due is missing; level: " in json.loads(text)["message"]
    job = platform.funker.ok("submit", remind, "level=medium", "--retries", "5").stdout.strip()
    assert "due is missing" in platform.funker("jobs", "result", job).stderr
    assert platform.funker.ok("jobs", "inspect", job, "--json").json["attempt"] == 1
    assert not failures_of(platform, remind)


@pytest.mark.parametrize(
    "isolation", [pytest.param("process", marks=pytest.mark.smoke), "none", "container"]
)
def test_a_missing_argument_of_an_untyped_handler_is_a_400_and_no_failure(platform, isolation):
    code = "import pathlib\ndef handle(code: str, file: pathlib.Path = 'a'): return [code, file]"
    deployed = platform.funker.ok(
        "deploy", platform.write(code, "plain"), "--public", "--isolation", isolation
    )
    try:
        assert "declares `file: pathlib.Path`" in deployed.stderr
        assert "@funker.typed" in deployed.stderr
        assert platform.request("/function/plain?code=1.10&utm_source=a") == (
            200,
            '["1.10","a"]',
        )
        for _ in range(3):
            status, text = platform.request("/function/plain")
            assert (status, json.loads(text)["error"]) == (400, "function_error")
            assert "'code'" in json.loads(text)["message"]
        called = platform.funker("call", "plain")
        assert called.code == 1
        assert "function_error: TypeError: handle() missing 1 required" in called.stderr
        outcomes = [call["outcome"] for call in platform.funker.ok("calls", "plain", "--json").json]
        assert "function_error" not in outcomes
        assert not failures_of(platform, "plain")
    finally:
        platform.funker.ok("rm", "-y", "plain")


def test_a_deploy_stores_the_schema_of_the_result_and_warns_about_an_inexact_one(platform):
    code = """
        import os
        from typing import Literal

        import funker
        from models import Mail

        KINDS = ["letter", "card"]
        KINDS.append(os.environ["FUNKER_FUNCTION"])  # only replicas have this variable

        @funker.typed
        def handle(kind: Literal[tuple(KINDS)]) -> Mail:
            return {"sender": kind}
    """
    source = platform.write(code, "post", models_py=MODELS)
    deployed = platform.funker.ok("deploy", source, "--isolation=none")
    assert "may be incomplete" in deployed.stderr
    signature = platform.funker.ok("inspect", "post", "--json").json[0]["signature"]
    assert signature["result_schema"]["$ref"] == "#/$defs/Mail"
    assert platform.funker.ok("call", "post", "kind=post").json == {"from": "post"}
    platform.funker.ok("rm", "-y", "post")
