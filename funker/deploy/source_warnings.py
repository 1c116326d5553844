"""Warnings about a function that can be deployed, but won't work as its author expects."""

from __future__ import annotations

from collections.abc import Iterator

from funker.images.source.handler_arguments import missing_without_a_body
from funker.images.source.reader import Source
from funker.images.source.unconverted_parameters import unconverted_parameters
from funker.mcp.tool_schema import provider_warnings
from funker.spec import FunctionConfig, FunctionSpec
from funker.spec.policies.schedule import schedule_warnings
from funker.spec.signature import Signature
from funker.spec.signature import read as read_signature


def warnings_of(
    config: FunctionConfig, source: Source | None, built: FunctionConfig | FunctionSpec
) -> tuple[str, ...]:
    """Return the warnings. `built` is the function with its image, and the labels of the build."""
    name = config.name or (source.name if source else "")
    warnings = [f"{name}: {text}" for text in schedule_warnings(config.triggers.schedule)]
    if source is None:
        if unused := [field for field in ("runtime", "command") if getattr(config, field)]:
            warnings.append(
                f"{name}: `{unused[0]}` has no effect with an image, which has its own command. "
                "Remove it, or build an image with that command"
            )
        return tuple(warnings)
    signature = read_signature(built.labels)
    warnings += [*_annotation_warnings(name, source), *provider_warnings(name, signature)]
    if config.triggers.schedule:
        warnings += _missing_argument_warnings(name, source, signature)
    if signature.is_typed and not signature.schema and not config.parameters:
        warnings.append(
            f"{name} validates its arguments, but its tool has only an approximate schema: "
            "pydantic's is too large, or needs a module that can't be imported without the "
            "function's secrets and network. Keep the models in a module of their own"
        )
    return tuple(warnings)


def _missing_argument_warnings(name: str, source: Source, signature: Signature) -> Iterator[str]:
    missing = missing_without_a_body(source)
    if signature.schema and not signature.takes_body:  # a `Field(…)` may be required
        missing = signature.schema.get("required", [])
    if arguments := " and ".join(missing):
        problem = f"{name} needs {arguments}, and its schedule calls it without arguments"
        yield f"{problem}: each run will fail. Give {arguments} a default"


def _annotation_warnings(name: str, source: Source) -> Iterator[str]:
    by_function: dict[str, list[str]] = {}
    for parameter in unconverted_parameters(source):
        described = f"`{parameter.name}: {parameter.declared}`"
        by_function.setdefault(parameter.function, []).append(described)
    for function, parameters in by_function.items():
        yield (
            f"{name}: {function} declares {', '.join(parameters)}, but gets plain JSON values. "
            "Add `@funker.typed` to validate and convert its arguments"
        )
