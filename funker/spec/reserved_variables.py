"""The environment variables that only a deploy may set. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from funker.protocol.defaults import LOOPBACK_ONLY_VARIABLE, SECRET_VARIABLE_PREFIX
from funker.spec.parse.values import SpecError
from funker.spec.settings_table import SETTINGS

#: Not reserved: users may set it directly, to avoid the other defaults that `--port` implies.
PORT_VARIABLE = "FUNKER_SERVER_PORT"
#: Holds the seed that the backend has given to the function. See `backends.hash_seed`.
HASH_SEED_VARIABLE = "FUNKER_HASH_SEED"
#: Variables that pass settings to replicas, each with a hint that names the setting's flag.
SETTING_VARIABLES = {
    setting.variable: f"use `{setting.flag}`" for setting in SETTINGS.values() if setting.variable
}
#: Variables that only a deploy may set, each with the hint for users who try.
RESERVED_VARIABLES = {
    "FUNKER_FUNCTION": "the function's name is the name of its service",
    "FUNKER_FUNCTION_IMAGE": "each deploy sets it to the function's image",
    HASH_SEED_VARIABLE: "set PYTHONHASHSEED instead",
    LOOPBACK_ONLY_VARIABLE: "a deploy sets it for a private app without a separate network",
    "FUNKER_EXEC": "only release commands and other one-off commands have it",
    "FUNKER_SECRET_FILES": "each deploy sets it from the targets of `--secret`",
    "FUNKER_NODE": "each replica gets the name of its node",
    "FUNKER_REPLICA": "each replica gets its own name",
    "FUNKER_OWN_NAMES": "use an environment with a `suffix` in funker.yaml",
    "FUNKER_ALIASES": "use `--network name=NETWORK,alias=NAME`",
    **{name: hint for name, hint in SETTING_VARIABLES.items() if name != PORT_VARIABLE},
}


def check_variables(variables: Mapping[str, str], from_secrets: Sequence[str] = ()) -> None:
    """Raise `SpecError` for a reserved or invalid environment variable, or one that is set twice.

    `from_secrets` names the variables that secrets set.
    """
    for name in from_secrets:
        if name in variables:
            hint = f"Remove {name} from `env` and the env files."
            raise SpecError("secret", f"both a secret and `env` set {name}", hint=hint)
        if from_secrets.count(name) > 1:
            raise SpecError("secret", f"two secrets set {name}", hint="Leave one out.")
    for name, value in variables.items():
        if name.startswith(SECRET_VARIABLE_PREFIX):
            hint = "use `--secret source=NAME,type=env,target=VARIABLE`"
            raise SpecError("env", f"{name} is reserved", hint=hint)
        if name in RESERVED_VARIABLES:
            raise SpecError("env", f"{name} is reserved", hint=RESERVED_VARIABLES[name])
        if "\0" in value:
            hint = "Remove it, or encode the value, for example in base64."
            raise SpecError("env", f"the value of {name} has a NUL character", hint=hint)
        if not name or "=" in name or "\0" in name:
            raise SpecError("env", f"{name!r} can't be the name of a variable")
