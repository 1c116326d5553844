"""The environment variables that only a deploy may set. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from funker.spec.parse.values import SpecError
from funker.spec.settings_table import SETTINGS

#: Users may also set this variable themselves, without the other defaults that `--port` brings.
PORT_VARIABLE = "FUNKER_SERVER_PORT"
SETTING_VARIABLES = {
    each.variable: f"use `{each.flag}`" for each in SETTINGS.values() if each.variable
}
#: Variables that only a deploy sets, and what to do instead.
RESERVED = {
    "FUNKER_FUNCTION": "the function's name is the name of its service",
    "FUNKER_FUNCTION_IMAGE": "each deploy sets it to the function's image",
    "FUNKER_NODE": "each replica gets the name of its node",
    "FUNKER_REPLICA": "each replica gets its own name",
    "FUNKER_OWN_NAMES": "use an environment with a `suffix` in funker.yaml",
    "FUNKER_ALIASES": "use `--network name=NETWORK,alias=NAME`",
    **{name: instead for name, instead in SETTING_VARIABLES.items() if name != PORT_VARIABLE},
}


def check_variables(variables: Mapping[str, str]) -> None:
    """Raises `SpecError` for reserved variables and impossible names."""
    for name, value in variables.items():
        if name in RESERVED:
            raise SpecError("env", f"{name} is reserved", hint=RESERVED[name])
        if not name or "=" in name or "\0" in name + value:
            raise SpecError("env", f"{name!r} can't be the name of a variable")
