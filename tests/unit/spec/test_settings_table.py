"""Golden tests of the variables, labels, files and service that function options produce.

A replica restarts if its variables change, so an upgrade of Funker must not change them. To add a
case, write its options into `tests/vectors/function_settings.json`, and run
`python -m tests.unit.spec.test_settings_table`, which fills in the rest.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import shlex
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import typer

from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.cli.function_options import FunctionOptions, expand_options
from funker.spec import FunctionConfig
from funker.spec.export import export_settings, with_implied_defaults
from funker.spec.labels import write_policies
from funker.spec.replica_env import environment, settings_of
from funker.spec.settings_table import SETTINGS

FILE = Path(__file__).parents[2] / "vectors" / "function_settings.json"
CASES: list[dict[str, Any]] = json.loads(FILE.read_text("utf-8"))
SWARM = SwarmContext(
    networks={"funker": "network-0", "shop": "network-1"},
    secrets={"db": "secret-0"},
    configs={"sizes": "config-0"},
)


@functools.cache  # building the parser takes far longer than using it
def _parser() -> Any:
    def command(ctx: typer.Context, *, function_options: FunctionOptions) -> None:
        ctx.obj.append(function_options)

    app = typer.Typer()
    app.command()(expand_options(command))
    return typer.main.get_command(app)


def parsed(options: str) -> FunctionOptions:
    """Parse options like `deploy`, `run` and `dev`."""
    received: list[FunctionOptions] = []
    _parser()(shlex.split(options), standalone_mode=False, obj=received)
    return received[0]


def outcome(options: str) -> dict[str, Any]:
    unset = {row.envvar: "" for row in SETTINGS.values() if row.envvar}
    with contextlib.chdir(FILE.parent), mock.patch.dict(os.environ, unset):
        config = FunctionConfig(
            source=".", name="add", **with_implied_defaults(parsed(options).settings())
        )
    spec = config.with_image("sha256:" + "a" * 64, name="add", image_name="add:1")
    variables = environment(spec)
    return {
        "options": options,
        "fields": config.model_dump(mode="json", exclude_defaults=True),
        "written": export_settings(config),
        "variables": dict(sorted(variables.items())),
        "read back": dict(sorted(settings_of(variables, spec.mounts).items())),
        "labels": dict(sorted(write_policies(spec).items())),
        "service": service_spec(spec, SWARM),
    }


def lines(case: dict[str, Any]) -> list[str]:
    return [f'"{key}": {json.dumps(value, ensure_ascii=False)}' for key, value in case.items()]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["options"] or "none")
def test_options_become_the_recorded_variables_labels_and_service(case: dict[str, Any]) -> None:
    assert lines(outcome(case["options"])) == lines(case)


def test_every_option_is_in_the_record() -> None:
    assert {name for case in CASES for name in parsed(case["options"]).values} == SETTINGS.keys()


if __name__ == "__main__":
    cases = [",\n ".join(lines(outcome(case["options"]))) for case in CASES]
    FILE.write_text("[{" + "},\n\n{".join(cases) + "}]\n", "utf-8")
