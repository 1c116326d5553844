"""Every field of `funker.yaml`'s schema, and every file with settings, with bad values."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from funker.project.file_schema import schema
from funker.spec import openfaas
from tests.integration.input.bad_values import CONTENTS, NAMES_WITHOUT_A_VALUE, NUL, TEXTS
from tests.integration.input.conftest import CommandLine, assert_none

Field = tuple[str | int, ...]

SCHEMA = schema()
#: Values as YAML. Long texts come from variables, because parsing them each time would be slow.
VALUES = {
    **{case: f'"${{TEXT_{number}}}"' for number, case in enumerate(TEXTS)},
    "NUL": json.dumps(NUL),
    "lone surrogate": json.dumps("\ud83d"),
    "null": "null",
    "empty list": "[]",
    "empty mapping": "{}",
    "nested lists": "[[[a]]]",
    "nested mappings": "{a: {a: {a: b}}}",
}
#: Valid values of the fields without which an object's other fields wouldn't be read.
REQUIRED = {
    "secrets": {"source": "a"},
    "configs": {"source": "a"},
    "mounts": {"target": "/a"},
    "networks": {"name": "a"},
}
#: For two files, most `CONTENTS` lead to the same kind of deploy, so only these go to a controller.
#: `tests/unit/cli/test_project_files.py` has the others.
CASES_BY_FILE = {
    "token": ["empty", "not UTF-8", "NUL", "huge variable"],
    "variables.env": [case for case in CONTENTS if case not in NAMES_WITHOUT_A_VALUE] + ["huge"],
}


def fields_of(node: Mapping[str, Any], path: Field = ()) -> Iterator[Field]:
    """Yield the path of each value that a schema describes. Each mapping has the key `a`."""
    yield path
    if reference := node.get("$ref"):
        name = reference.rpartition("/")[2]
        if name != "Function" or path == ("functions", "a"):  # the same settings in all places
            yield from fields_of(SCHEMA["$defs"][name], path)
    for alternative in node.get("anyOf", ()):
        yield from fields_of(alternative, path)
    for name, child in node.get("properties", {}).items():
        yield from fields_of(child, (*path, name))
    for keyword, key in (("additionalProperties", "a"), ("items", 0)):
        if isinstance(node.get(keyword), dict):
            yield from fields_of(node[keyword], (*path, key))


FIELDS = [path for path in dict.fromkeys(fields_of(SCHEMA["$defs"]["Project"])) if path]


def document(content, path: Field, value: str) -> str:
    """Return `content` as YAML, with `value` at `path`."""

    def replaced(node, path: Field, parent: str | int = ""):
        if not path:
            return "VALUE"
        if path[0] == 0:
            return [replaced(REQUIRED.get(str(parent)), path[1:])]
        node = node if isinstance(node, dict) else {}
        return node | {path[0]: replaced(node.get(path[0]), path[1:], path[0])}

    entries = replaced(content, path).items()
    text = "".join(f"{name}: {json.dumps(entry)}\n" for name, entry in entries)
    return text.replace('"VALUE"', value)


@pytest.fixture(autouse=True)
def _variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for number, text in enumerate(TEXTS.values()):
        monkeypatch.setenv(f"TEXT_{number}", text)


@pytest.mark.parametrize("path", FIELDS, ids=lambda path: ".".join(map(str, path)))
def test_a_bad_value_in_a_project_is_accepted_or_gets_an_error_with_its_line(
    run: CommandLine, path: Field
) -> None:
    function: dict[str, Any] = {"source": "src", "isolation": "none"}
    if path[0] in ("secrets", "configs"):
        function[str(path[0])] = ["a"]
    project: dict[str, Any] = {"name": "shop", "functions": {"a": function}}
    environment = []
    if path[0] == "environments":
        project["environments"] = {"a": {"suffix": "-a"}}
        environment = ["--environment", "a"]
    problems = []
    for case, value in VALUES.items():
        Path("funker.yaml").write_text(document(project, path, value))
        outcome = run("config", *environment)
        problem = outcome.problem
        if outcome.code == 0:
            problem = (
                run("deploy", "--dry-run", *environment).problem
                or run("config", "--environment", "preview/1").problem
            )
        elif "funker.yaml" not in outcome.error:
            problem = problem or f"the error doesn't name the file: {outcome.error[:150]!r}"
        if problem:
            problems.append(f"{case}: {problem}")
    assert_none(problems)


@pytest.mark.parametrize("field", openfaas._Function.model_fields)
def test_a_bad_value_in_an_openfaas_stack_is_accepted_or_gets_a_clear_error(
    run: CommandLine, field: str
) -> None:
    problems = []
    for inner in ((), (0,), ("memory",), ("cpu",)):
        for case, value in VALUES.items():
            stack = {"functions": {"a": {"image": "a"}}}
            Path("stack.yaml").write_text(document(stack, ("functions", "a", field, *inner), value))
            if problem := run("import", "stack.yaml", "--no-build").problem:
                problems.append(f"{inner} {case}: {problem}")
    assert_none(problems)


@pytest.mark.parametrize(
    ("file", "command"),
    [
        ("funker.yaml", "deploy"),
        ("src/funker.yaml", "deploy"),
        (".env", "deploy"),
        ("variables.env", "deploy"),
        ("token", "deploy"),
        ("environment.yaml", "import stack.yaml --no-build"),
    ],
)
def test_a_bad_file_of_a_project_is_accepted_or_gets_a_clear_error(
    run: CommandLine, huge_file: Path, file: str, command: str
) -> None:
    Path("funker.yaml").write_text(
        "secrets: {token: {file: token}}\n"
        "functions:\n"
        "  a:\n"
        "    {source: src, isolation: none, secrets: [token], env_file: variables.env,\n"
        '     env: {B: "${A:-}"}}\n'
    )
    Path("stack.yaml").write_text(
        "functions: {a: {image: a, environment_file: [environment.yaml]}}"
    )
    Path("variables.env").touch()
    Path("token").write_text("s3cret")
    problems = {}
    for case in CASES_BY_FILE.get(file, CONTENTS):
        Path(file).write_bytes(CONTENTS[case])
        problems[case] = run(*command.split()).problem
    Path(file).unlink()
    Path(file).symlink_to(huge_file)
    problems["huge file"] = run(*command.split()).problem
    assert_none(problems)
