"""Only a few modules refer to each setting: its table row, its field and its implementation."""

from __future__ import annotations

import ast
from functools import cache
from pathlib import Path

import pytest

import funker
import funker_runtime
from funker.spec.settings_table import SETTINGS, Setting

MAX_MODULES = 5
#: Words that mean other things, too. Only the setting's option, variable and label count.
OTHER_MEANINGS = {
    "cap_add": "Compose's files have this key",
    "env_file": "Compose's files have this key",
    "max_body": "a field of messages, which every process on the way obeys",
    "may_call": "a method of keys",
    "read_only": "an attribute of mounts",
}


@cache
def words() -> dict[str, set[str]]:
    """By module, the names and the string literals in its code."""
    by_module: dict[str, set[str]] = {}
    for package in (funker, funker_runtime):
        for file in Path(str(package.__file__)).parent.rglob("*.py"):
            if file.name == "controller_settings.py":
                continue  # the controller has settings of its own with some of these names
            nodes = [*ast.walk(ast.parse(file.read_text("utf-8")))]
            by_module[str(file)] = {
                str(getattr(node, attribute))
                for node in nodes
                for attribute in ("id", "attr", "arg", "name", "value")
                if isinstance(getattr(node, attribute, None), str)
            }
    return by_module


def names(setting: Setting) -> set[str]:
    field = setting.field.rpartition(".")[2]
    ordinary = {word for word in (setting.option, field) if "_" not in word}
    own = {setting.option, field} - ordinary if setting.option not in OTHER_MEANINGS else set()
    return own | {setting.flag, setting.variable, setting.label} - {""}


@pytest.mark.parametrize("option", SETTINGS)
def test_few_modules_name_a_setting(option: str) -> None:
    own = names(SETTINGS[option])
    assert (
        len([module for module, module_words in words().items() if own & module_words])
        <= MAX_MODULES
    )
