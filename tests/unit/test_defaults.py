"""Docstrings and help texts name the same defaults as the code."""

from __future__ import annotations

import re
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.backends.swarm.services.network import DEFAULT_SUBNET
from funker.client import caller_settings
from funker.images import unused_images
from funker.jobs import retention
from funker.router import settings as router_settings
from funker.spec import FunctionConfig, ScalePolicy, parse_duration
from funker.spec.parse.values import parse_size
from funker.spec.settings_table import SETTINGS, field_of
from funker_runtime import settings

COMPOSE = (Path(__file__).parents[2] / "compose.yaml").read_text()
REPLICA = settings.read_settings({})
ROUTER = router_settings.settings({"FUNKER_INSECURE": "1"}).limits
RETENTION = retention.Retention.read({})
#: The module that documents a variable, the variable, and the default in the code.
VARIABLES: list[tuple[ModuleType, str, float]] = [
    (settings, "FUNKER_TIMEOUT", REPLICA.timeout),
    (settings, "FUNKER_LOAD_TIMEOUT", REPLICA.load_timeout),
    (settings, "FUNKER_MAX_BODY", REPLICA.max_body),
    (settings, "FUNKER_LOG_LIMIT", REPLICA.log_limit),
    (caller_settings, "FUNKER_MAX_BODY", caller_settings.max_body({})),
    (router_settings, "FUNKER_MAX_BODY", ROUTER.body),
    (router_settings, "FUNKER_QUEUE_LIMIT", ROUTER.queue),
    (router_settings, "FUNKER_QUEUE_BYTES", ROUTER.queued_bytes),
    (retention, "FUNKER_JOBS_KEEP", RETENTION.done_s),
    (retention, "FUNKER_JOBS_KEEP_SIZE", RETENTION.done_bytes),
    (retention, "FUNKER_JOBS_KEEP_DEAD", RETENTION.dead_s),
    (unused_images, "FUNKER_IMAGES_KEEP", unused_images.retention_s({})),
]


def value(text: str, name: str) -> float:
    """Parse a number, a duration or a size. The name decides what 5m means."""
    try:
        return float(text)
    except ValueError:
        is_size = name.lower().endswith(("body", "size"))
        return parse_size(text) if is_size else parse_duration(text)


@pytest.mark.parametrize(("module", "variable", "used"), VARIABLES)
def test_a_variables_documented_default_is_the_one_that_holds(
    module: ModuleType, variable: str, used: float
) -> None:
    # An entry may continue in indented lines. The last parentheses have the default.
    entry = re.search(rf"^ *{variable} .*(?:\n {{16,}}.*)*", module.__doc__ or "", re.MULTILINE)
    assert entry is not None
    assert value(re.findall(r"\(([^()]*)\)", entry[0])[0], variable) == used
    row = CONTROLLER_SETTINGS.get(variable)
    if row and row.default:
        assert value(row.default, variable) == used


def options() -> dict[str, str]:
    """Return the options of `deploy` with a default in their help texts."""
    matches = {
        name: re.search(r"\(default: ([\d.]+\w*)\)", setting.help)
        for name, setting in SETTINGS.items()
    }
    return {name: match[1] for name, match in matches.items() if match}


@pytest.mark.parametrize("option", sorted(options()))
def test_the_help_of_an_option_has_the_specs_default(option: str) -> None:
    default: Any = FunctionConfig(name="f", source=".", scale=ScalePolicy())
    for attribute in field_of(option).split("."):
        default = getattr(default, attribute)
    # The replica decides settings without a value in the spec.
    used = getattr(REPLICA, option) if default is None else default
    assert value(options()[option], option) == used


def test_compose_yaml_leaves_defaults_to_the_processes_that_read_the_variables() -> None:
    passed_on = re.findall(r"^ +(FUNKER_\w+): \$\{\1:-(.*)\}$", COMPOSE, re.MULTILINE)
    assert len(passed_on) > 10
    assert [name for name, default in passed_on if default] == []


def test_compose_yaml_has_the_same_default_subnet_as_the_code() -> None:
    assert f"${{FUNKER_SUBNET:-{DEFAULT_SUBNET}}}" in COMPOSE
