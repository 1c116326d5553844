"""Every option and argument of every command, with bad values, bad files and bad standard input.

A command may accept the input, or reject it with an error that names the flag.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.cli import exit_codes
from funker.client import jobs_api
from tests import command_tree
from tests.command_tree import arguments_of, flag_of, options_of
from tests.integration.input.bad_values import CONTENTS, TEXTS
from tests.integration.input.conftest import CommandLine, Outcome, assert_none
from tests.integration.local.conftest import Machine

COMMANDS = command_tree.commands()
#: Valid values of arguments, by metavar. Those of other required arguments are `add`.
ARGUMENTS = {"SRC": "src", "NAME|PATH": "src", "NAME=N": "add=1", "FILE": "stack.yaml"}
#: The optional arguments without which commands stop early.
USUAL = ("SRC", "ID", "PATTERN")
#: What commands need besides their required arguments, to get as far as possible.
MORE_OPTIONS = {
    "deploy": ["--isolation=none"],
    "import": ["--no-build"],
    "keys create": ["--call=add", "--replace"],
    "restore": ["--key=secret"],
    "push": ["--registry=registry.invalid"],
    "rebuild": ["--all"],
    "rm": ["--environment=shop/preview/1"],
    "secret create": ["--replace"],
}
#: A valid request that would take too long.
ENDLESS = ("call", "--repeat", "large number")


@pytest.fixture
def job_id(controller: Machine) -> str:
    request = jobs_api.submit("add", b"{}", "application/json")
    with controller.backend.transport() as transport:
        return request.result(transport.run(request.call()))["id"]


class Sweep:
    """Runs a command with one parameter changed, and collects what is wrong with the outcomes."""

    def __init__(self, name: str, run: CommandLine, job_id: str) -> None:
        self.problems: list[str] = []
        self._name = name
        self._command = COMMANDS[name]
        self._run = run
        self._arguments = ARGUMENTS | {"ID": job_id}

    def parameters(self) -> list[Any]:
        options = [option for option in options_of(self._command) if not option.is_flag]
        return [*arguments_of(self._command), *options]

    def run(self, parameter, value: str, case: str, **stdin: Path) -> None:
        is_option = parameter.param_type_name == "option"
        label = flag_of(parameter) if is_option else parameter.metavar
        if (self._name, label, case) == ENDLESS:
            return
        outcome = self._run(*self._words(parameter, value), **stdin)
        problem = outcome.problem
        is_unexplained = is_option and not _names_its_cause(outcome, label, value)
        # The command may fail in the same way without the option.
        if not problem and is_unexplained and outcome.error != self._run(*self._words()).error:
            problem = f"the error doesn't name the flag: {outcome.error[:150]!r}"
        if problem:
            self.problems.append(f"{label} {value[:12]!r} ({case}): {problem}")

    def _words(self, parameter=None, value: str = "") -> list[str]:
        options = [*MORE_OPTIONS.get(self._name, ())]
        arguments = arguments_of(self._command)
        # Optional arguments are left out, unless the changed one follows them.
        count = max(
            (
                position
                for position, argument in enumerate(arguments, 1)
                if argument.required or argument is parameter or argument.metavar in USUAL
            ),
            default=0,
        )
        values = [
            value if argument is parameter else self._valid(argument)
            for argument in arguments[:count]
        ]
        if parameter is not None and parameter not in arguments:
            options += [flag_of(parameter), value]
        if hasattr(self._command, "commands"):
            values = ["ls"]
        return [*self._name.split(), *options, *values]

    def _valid(self, argument) -> str:
        return "1" if argument.metavar == "V1" else self._arguments.get(argument.metavar, "add")


def _names_its_cause(outcome: Outcome, flag: str, value: str) -> bool:
    """Whether a usage error names the flag, or the file that the flag names."""
    if outcome.code != exit_codes.USAGE or outcome.error.startswith("error: payload_too_large"):
        return True
    file = value.rpartition("@")[2]
    return flag in outcome.error or (file.endswith(".input") and file in outcome.error)


def _templates(parameter) -> Iterator[str]:
    """Yield the places in a parameter's value where users write their own text."""
    yield "{}"
    metavar = parameter.metavar or ""
    if "=" in metavar:
        yield from ("{}=1", "add={}")
    if "HOST:PORT" in metavar:
        yield "127.0.0.1:{}"
    yield from (template for template in _file_templates(parameter) if template != "{}")


def _file_templates(parameter) -> Iterator[str]:
    """Yield the ways in which a parameter names a file."""
    documentation = f"{parameter.metavar} {parameter.help}"
    if "X=@FILE" in documentation:
        yield "x=@{}"
    elif "@FILE" in documentation:
        yield "@{}"
    elif "FILE" in (parameter.metavar or "") and parameter.name != "out":
        yield "{}"


@pytest.fixture
def sweep(name: str, run: CommandLine, job_id: str) -> Sweep:
    Path("stack.yaml").write_text("functions: {add: {image: add}}")
    Path("secret").write_text('{"x": 1, "y": 2}' if name == "map" else "s3cret")  # also stdin
    if name == "config":
        Path("funker.yaml").write_text("functions: {add: {source: src}}")
    return Sweep(name, run, job_id)


@pytest.mark.parametrize("name", COMMANDS, ids=lambda name: name or "funker")
def test_a_bad_value_is_accepted_or_gets_a_clear_error(sweep: Sweep) -> None:
    for parameter in sweep.parameters():
        for template in _templates(parameter):
            for case, text in TEXTS.items():
                sweep.run(parameter, template.format(text), case, stdin=Path("secret"))
    assert_none(sweep.problems)


@pytest.mark.parametrize(
    "name",
    [
        name
        for name, command in COMMANDS.items()
        if any([*_file_templates(parameter)] for parameter in command.params)
    ],
)
def test_a_bad_file_or_stdin_is_accepted_or_gets_a_clear_error(
    sweep: Sweep, huge_file: Path
) -> None:
    files = {"huge file": Path("huge.input"), "directory": Path("directory.input")}
    files["huge file"].symlink_to(huge_file)
    files["directory"].mkdir()
    for number, (case, content) in enumerate(CONTENTS.items()):
        files[case] = Path(f"{number}.input")
        files[case].write_bytes(content)
    for parameter in sweep.parameters():
        for case, file in files.items():
            for template in _file_templates(parameter):
                sweep.run(parameter, template.format(file), case)
            if "-" in (parameter.metavar or "").split("|") and file.is_file():
                sweep.run(parameter, "-", f"{case} on stdin", stdin=file)
    assert_none(sweep.problems)


def test_a_bad_variable_of_the_controller_is_accepted_or_gets_a_clear_error(
    run: CommandLine,
) -> None:
    problems = []
    for variable in CONTROLLER_SETTINGS:
        for case, text in TEXTS.items():
            with pytest.MonkeyPatch.context() as patch:
                patch.setenv(variable, text)
                problem = run("up").problem
            if problem:
                problems.append(f"{variable} ({case}): {problem}")
    assert_none(problems)
