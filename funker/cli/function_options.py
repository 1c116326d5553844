"""The options for function settings, shared by `deploy`, `run` and `dev`.

A command declares one parameter of type `FunctionOptions`, and `expand_options` replaces it with an
option for each row of `funker.spec.settings_table`. `funker up` uses `ControllerOptions` likewise.
"""

from __future__ import annotations

import functools
import inspect
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, get_args

from funker.cli.exit_codes import UsageError
from funker.cli.foreground.decisions import DECISIONS, Decision
from funker.cli.options import setting_option
from funker.spec.settings_table import SETTINGS, field_of

if TYPE_CHECKING:
    from funker.project.kept_options import Removals

#: The Python type of an option, by the `unit` of its setting.
_TYPES = {
    "text": str,
    "texts": list[str],
    "files": list[Path],
    "switch": bool,
    "count": int,
    "number": float,
    "duration": str,
    "size": str,
}
#: The names of the types that stand for a group of options.
_GROUP_TYPES = (
    "FunctionOptions",
    "BuildOptions",
    "UpdateOptions",
    "TemporaryOptions",
    "ControllerOptions",
)


class FunctionOptions:
    """The function settings given on the command line."""

    @staticmethod
    def parameters() -> list[inspect.Parameter]:
        return [
            option_parameter(
                row.option,
                Literal[row.choices] if row.choices else _TYPES[row.unit],
                setting_option(row.option),
            )
            for row in SETTINGS.values()
        ]

    def __init__(self, **values: Any) -> None:
        self.values = {name: value for name, value in values.items() if value is not None}

    @functools.cached_property
    def variables(self) -> dict[str, str]:
        """The environment variables from `--env-file`, then `--env`. Later ones win, as in Docker.

        Each file is read only once, since it may be a pipe. Raises `SpecError`.
        """
        from funker.spec.parse.masking import exported_values_in, hidden_values
        from funker.spec.parse.templates import with_values_as_text
        from funker.spec.parse.unset_variables import defect_of
        from funker.spec.parse.values import SpecError
        from funker.spec.replica_env import parse_env, parse_env_file

        variables: dict[str, str] = {}
        for file in self.values.get("env_file", ()):
            variables |= parse_env_file(file)
        for name, value in parse_env(self.values.get("env", ())).items():
            variables[name] = with_values_as_text(value, exported_values_in(value, os.environ))
        if defect := defect_of(hidden_values(variables)):
            raise SpecError("env-file", defect.problem, hint=defect.hint)
        return variables

    def removals(self, unset: Sequence[str] | None) -> Removals:
        """Return what these options and those of `--unset` remove. Raises `SpecError`."""
        from funker.project.kept_options import Removals
        from funker.project.setting_items import parse_unset

        typed = {item.partition("=")[0] for item in self.values.get("env", ())}
        from_files = sorted(self.variables.keys() - typed) if self.env_files else None
        return Removals([parse_unset(text) for text in unset or ()], from_files)

    @property
    def env_files(self) -> list[Path]:
        return [file.absolute() for file in self.values.get("env_file", ())]

    def reread_env_files(self) -> None:
        """Make `variables` read the files again, unless one of them is a pipe."""
        if not any(file.is_fifo() for file in self.env_files):
            self.__dict__.pop("variables", None)

    @property
    def bare_variables(self) -> list[str]:
        """The arguments of `--env` that have no value."""
        return [text for text in self.values.get("env", ()) if "=" not in text]

    def settings(self) -> dict[str, Any]:
        """Return the options, nested like the fields of a function config.

        Raises `UsageError` or `SpecError`.
        """
        from funker.spec import parse_pair
        from funker.spec.policies.schedule import join_schedules

        fields: dict[str, Any] = {}
        for name, value in self.values.items():
            if name not in ("env", "env_file"):
                policy, _, field = field_of(name).rpartition(".")
                (fields.setdefault(policy, {}) if policy else fields)[field] = value
        if "replicas" in fields and "scale" in fields:
            given = (name for name in self.values if field_of(name).startswith("scale."))
            flags = " and ".join(SETTINGS[name].flag for name in given)
            hint = (
                f"Leave --replicas out, or use --min {fields['replicas']} to keep at "
                "least that many."
            )
            raise UsageError(f"--replicas and {flags} exclude each other", hint=hint)
        if "env" in self.values or self.variables:
            fields["env"] = self.variables
        if "schedule" in self.values:
            fields["triggers"]["schedule"] = join_schedules(self.values["schedule"])
        if "labels" in fields:
            fields["labels"] = dict(parse_pair(text, field="label") for text in fields["labels"])
        return fields


class BuildOptions(FunctionOptions):
    """The function settings that affect its image, for `funker build`."""

    @staticmethod
    def parameters() -> list[inspect.Parameter]:
        options = {row.option for row in SETTINGS.values() if row.group == "Source and build"}
        options = (options | {"port"}) - {"registry"}
        return [
            parameter for parameter in FunctionOptions.parameters() if parameter.name in options
        ]


class UpdateOptions(FunctionOptions):
    """The function settings that need no build, for `funker update`."""

    @staticmethod
    def parameters() -> list[inspect.Parameter]:
        return [
            parameter
            for parameter in FunctionOptions.parameters()
            if SETTINGS[parameter.name].group != "Source and build"
        ]


class TemporaryOptions(FunctionOptions):
    """The function settings of `funker dev` and `funker run`.

    Those that are always off there aren't listed. They are still accepted, so that one script can
    pass the same options to `deploy`.
    """

    @staticmethod
    def parameters() -> list[inspect.Parameter]:
        parameters = FunctionOptions.parameters()
        for parameter in parameters:
            _, option = get_args(parameter.annotation)
            option.hidden = Decision.OFF in DECISIONS[parameter.name]
        return parameters


def expand_options(command: Callable[..., None]) -> Callable[..., None]:
    """Replace a command's `FunctionOptions` or `ControllerOptions` parameter with its options."""
    # Compare the annotations as strings: evaluating them would slow down every command.
    annotations = inspect.get_annotations(command)
    group_name = next((name for name, hint in annotations.items() if hint in _GROUP_TYPES), None)
    if group_name is None:
        return command
    signature = inspect.signature(command, eval_str=True)
    group_type = signature.parameters[group_name].annotation
    options: list[inspect.Parameter] = group_type.parameters()
    parameters: list[inspect.Parameter] = []
    for name, parameter in signature.parameters.items():
        if name == group_name:
            parameters += options
        else:
            parameters.append(parameter.replace(kind=inspect.Parameter.KEYWORD_ONLY))

    @functools.wraps(command)
    def run(**arguments: Any) -> None:
        group = group_type(**{option.name: arguments.pop(option.name) for option in options})
        command(**arguments, **{group_name: group})

    run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    return run


def option_parameter(name: str, value_type: Any, option_info: Any) -> inspect.Parameter:
    """Return a keyword-only parameter for an option. `option_info` is a `typer.Option`."""
    return inspect.Parameter(
        name,
        inspect.Parameter.KEYWORD_ONLY,
        default=None,
        annotation=Annotated[value_type | None, option_info],
    )
