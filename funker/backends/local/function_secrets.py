"""The secrets of local functions, and the paths of functions' secrets and configs.

`funker secret create` writes `secrets/NAME`. The marker file `.NAME.of-deployers` exists if the
value was set with a key for `funker.fleet`. Projects' secrets have a numeric suffix: see `store`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from funker.backends.errors import DeployFailed, MissingResource, NameTaken
from funker.backends.local.state import Record, StateDirectory
from funker.backends.local.store import digest_file
from funker.spec import Config, FunctionSpec, Secret, SpecError
from funker.spec.content import Kind

#: Valid names of new secrets. Those with a number, like `token.1`, are reserved for projects.
_NAME = re.compile(r"(?!.+\.\d+$)[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


def paths(state: StateDirectory, spec: FunctionSpec) -> dict[str, str]:
    """Return the paths of a function's secrets and configs, by variable (`PAY_TOKEN_FILE`)."""
    files_by_kind: dict[Kind, Sequence[Secret | Config]] = {
        "secret": spec.secrets,
        "config": spec.configs,
    }
    return {
        _variable(file): str(state.contents(kind) / file.source)
        for kind, files in files_by_kind.items()
        for file in files
    }


def one_off_variables(state: StateDirectory, spec: FunctionSpec) -> dict[str, str]:
    """Return `paths` and the secret variables, for a process that no replica starts.

    Raises `DeployFailed` for a secret that no variable can hold.
    """
    from funker_runtime import secret_variables  # imports the whole runtime
    from funker_runtime.settings import SettingError

    variables = paths(state, spec)
    try:
        return variables | secret_variables.read(variables)
    except SettingError as error:
        raise DeployFailed(f"{spec.name}: {error}") from None


def require(state: StateDirectory, spec: FunctionSpec) -> None:
    """Raise `MissingResource` if a secret or config of the function doesn't exist.

    Raises `SpecError` if a secret would replace the variable with the path of another one.
    """
    variables = paths(state, spec)
    for secret in spec.secret_variables:
        if secret.target in variables:
            problem = f"{secret.target} has the path of another secret or config"
            raise SpecError("secret", problem, hint="Choose another `target`.")
    for path in map(Path, variables.values()):
        if not path.exists():
            kind = path.parent.name.removesuffix("s")
            hint = (
                f"Create it: `funker secret create {path.name} FILE`." if kind == "secret" else ""
            )
            raise MissingResource(f"there is no {kind} {path.name}", hint=hint)


def list_names(state: StateDirectory, *, deployer_owned: bool = False) -> list[str]:
    """Return the sorted names of the secrets: all, or only the deployer-owned ones."""
    with state.translate_errors():
        names = {path.name for path in state.contents("secret").glob("*")}
    return sorted(
        name
        for name in names
        if not name.startswith(".")
        and (not deployer_owned or _deployer_marker(state, name).name in names)
    )


def read(state: StateDirectory, name: str) -> bytes | None:
    """Return the value of a secret, or None if it doesn't exist."""
    if name not in list_names(state):
        return None
    with state.translate_errors():
        return (state.contents("secret") / name).read_bytes()


def functions_using(state: StateDirectory, name: str) -> list[Record]:
    """Return the functions that use the secret."""
    records = state.records().values()
    return [
        record for record in records if any(secret.source == name for secret in record.spec.secrets)
    ]


def put(
    state: StateDirectory, name: str, value: bytes, *, replace: bool, deployer_owned: bool = False
) -> None:
    """Store a secret. Raises `NameTaken` or `SpecError`."""
    if not (_NAME.fullmatch(name) or name in list_names(state)):
        hint = "Use letters, digits, -, _ and dots. Endings like .1 are reserved for projects."
        raise SpecError("secret", f'"{name}" isn\'t a valid name', hint=hint)
    file = state.contents("secret") / name
    if file.exists() and not replace:
        raise NameTaken(f"there is a secret {name} already", hint="`--replace` changes it.")
    with state.translate_errors():  # remove the marker first: the new value may be an operator's
        _deployer_marker(state, name).unlink(missing_ok=True)
    state.write(file, value)
    if deployer_owned:
        state.write(_deployer_marker(state, name), "")


def remove(state: StateDirectory, name: str) -> None:
    """Remove a secret. Raises `MissingResource`, or `NameTaken` if a function uses it."""
    if name not in list_names(state):
        raise MissingResource(f"there is no secret {name}")
    if records := functions_using(state, name):
        raise NameTaken(
            f"{records[0].spec.name} has the secret {name}",
            hint="Redeploy the function without the secret first.",
        )
    with state.translate_errors():
        secret = state.contents("secret") / name
        for file in (_deployer_marker(state, name), secret, digest_file(secret)):
            file.unlink(missing_ok=True)


def _deployer_marker(state: StateDirectory, name: str) -> Path:
    return state.contents("secret") / f".{name}.of-deployers"


def _variable(file: Secret | Config) -> str:
    """Return the name of the variable that holds a file's path, such as `PAY_TOKEN_FILE`."""
    if isinstance(file, Secret) and file.is_variable:
        return file.file_variable
    return re.sub(r"\W", "_", file.target.rpartition("/")[2]).upper() + "_FILE"
