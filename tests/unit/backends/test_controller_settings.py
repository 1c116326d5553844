"""Golden tests of the controller configuration that `funker up` produces on both backends.

The processes restart if their variables change, and users rely on the settings that an earlier `up`
stored. To add a case, write its commands into `tests/vectors/controller_settings.txt`, and run
`python -m tests.unit.backends.test_controller_settings`, which fills in the rest.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from funker.backends.controller_settings import CONTROLLER_SETTINGS
from tests.unit.backends.controllers import CONTROLLERS, Details, controller_of

FILE = Path(__file__).parents[2] / "vectors" / "controller_settings.txt"
CASES = FILE.read_text("utf-8").removesuffix("\n").split("\n\n")


def commands(case: str) -> list[str]:
    return [line.removeprefix("$ ") for line in case.splitlines() if line.startswith("$ ")]


def transcript(lines: Sequence[str]) -> str:
    """Return the commands with the changes against a plain `funker up`, by backend."""
    outcomes: list[list[str]] = [[f"$ {line}"] for line in lines]
    for backend in CONTROLLERS:
        before: list[str] | None = None
        with controller_of(backend) as controller:
            for line, outcome in zip(lines, outcomes, strict=True):
                details = controller.run(line)
                if line == "down":
                    continue
                changes = list(_changes(backend, details))
                summary = ["as before"] if changes == before else changes or ["plain"]
                outcome += [f"{backend}: {change}" for change in summary]
                before = changes
    return "\n".join(line for outcome in outcomes for line in outcome)


@functools.cache
def _plain(backend: str, command: str = "up") -> Details:
    with controller_of(backend) as controller:
        return controller.run(command)


def _changes(backend: str, details: Details) -> Iterator[str]:
    """Yield each changed detail once, with the processes that have it."""
    if "error" in details:
        yield details["error"]
        return
    plain = _plain(backend)
    if any(name.startswith("caddy ") for name in details):
        yield "with caddy"
        plain = _plain(backend, "up --https")
    changes: dict[str, list[str]] = {}
    for name in {**plain, **details}:
        if plain.get(name) != details.get(name):
            process, _, detail = name.partition(" ")
            value = f"={details[name]}" if name in details else " is gone"
            changes.setdefault(detail + value, []).append(process)
    for change, processes in sorted(changes.items()):
        yield f"{change} ({' '.join(processes)})".removesuffix(" ()")


@pytest.mark.parametrize("case", CASES, ids=lambda case: commands(case)[0])
def test_options_and_variables_become_the_recorded_controller(case: str) -> None:
    assert transcript(commands(case)) == case


def test_every_setting_is_in_the_record() -> None:
    all_commands = " ".join(line for case in CASES for line in commands(case))
    unknown = [
        name
        for name, row in CONTROLLER_SETTINGS.items()
        if f"{name}=" not in all_commands and not (row.option and row.flag in all_commands)
    ]
    assert unknown == []


@pytest.mark.parametrize("backend", CONTROLLERS)
def test_options_that_release_0_2_0_has_stored_still_hold(backend: str) -> None:
    case = json.loads((FILE.parent / "stored_settings.json").read_text("utf-8"))[backend]
    with controller_of(backend) as controller:
        controller.open(case["stored"])
        assert controller.run("up") == _plain(backend, case["up"])


if __name__ == "__main__":
    text = "\n\n".join(transcript(commands(case)) for case in CASES)
    FILE.write_text(f"{text}\n", "utf-8")
