"""Finds where a function's source won't work with its settings as its author expects."""

from __future__ import annotations

import re
from collections.abc import Iterator

from funker.deploy.lambda_warnings import tmp_warnings
from funker.images.source.handler_arguments import (
    has_hidden_definition,
    missing_without_a_body,
    signature_of,
    unreadable_decorator,
)
from funker.images.source.reader import Source
from funker.images.source.unconverted_parameters import unconverted_parameters
from funker.mcp.tool_schema import omitted_keywords, provider_warnings
from funker.spec import FunctionConfig, FunctionSpec
from funker.spec.parse.values import SpecError
from funker.spec.signature import LABEL as SIGNATURE
from funker.spec.signature import MAX_LABEL_CHARS, Signature
from funker.spec.signature import read as read_signature

#: Matches the usual words in the command of a background worker.
_suggests_worker = re.compile(r"(?<![a-z])(worker|celery|sidekiq|consumer|daemon)(?![a-z])").search


def require_schedulable(
    config: FunctionConfig, source: Source | None, built: FunctionConfig | FunctionSpec
) -> None:
    """Raise `SpecError` if the function has a schedule, and its handler requires arguments."""
    if source is None or not config.triggers.schedule or unreadable_decorator(source):
        return  # a decorator may provide the arguments
    signature = read_signature(built.labels)
    missing = missing_without_a_body(source)
    if signature.schema and not signature.takes_body:  # a `Field(…)` may be required
        missing = signature.schema.get("required", [])
    if arguments := " and ".join(missing):
        raise SpecError(
            "schedule",
            f"{built.name} needs {arguments}, and a schedule calls it without arguments",
            hint=f"Give {arguments} a default.",
        )


def warnings_of(
    config: FunctionConfig,
    source: Source | None,
    built: FunctionConfig | FunctionSpec,
    *,
    has_containers: bool = True,
) -> tuple[str, ...]:
    """Return the warnings. `built` is the function with its image, and the labels of the build."""
    name = config.name or (source.name if source else "")
    signature = read_signature(built.labels)
    warnings = [*_document_warnings(name, signature_of(source, config), signature)]
    if source is None:
        return tuple(warnings)
    warnings += [*_annotation_warnings(name, source), *provider_warnings(name, signature)]
    warnings += tmp_warnings(name, config, source, is_local=not has_containers)
    is_per_call = not (built.is_server or built.worker or config.triggers.non_defaults())
    if is_per_call and _suggests_worker(config.command or ""):
        warnings.append(
            f"{name} runs its command once for each call, and never without one. If the command "
            "should keep running, add `--worker`"
        )
    go_files = (
        file for file in source.files if file.path.endswith("main.go") and file.kind == "file"
    )
    is_go_function = is_per_call and source.build and "go" in source.build.programs
    if is_go_function and any(b"ListenAndServe(" in file.read() for file in go_files):
        warnings.append(
            f"{name} seems to be a web server, but is started for each call, so calls would time "
            "out. Add `--port` with the port on which it listens"
        )
    if SIGNATURE not in built.labels and has_hidden_definition(source):
        warnings.append(
            f"{name} is missing from /openapi.json and the MCP tools: {source.handler} isn't a "
            "top-level `def` that this Python can read. Make it one, or add `--description` or "
            "`--parameter`"
        )
    if not config.parameters and (decorator := unreadable_decorator(source)):
        warnings.append(
            f"{name}: `@{decorator}` may change the parameters of {source.handler}, but "
            "/openapi.json and its MCP tool show those of its `def`. Declare what callers pass "
            "with `--parameter`"
        )
    if signature.is_typed and not signature.schema and not config.parameters:
        warnings.append(
            f"{name} validates its arguments, but its tool has only an approximate schema: "
            "pydantic's is too large, or needs a module that can't be imported without the "
            "function's secrets and network. Keep the models in a module of their own"
        )
    return tuple(warnings)


def _document_warnings(name: str, declared: Signature, published: Signature) -> Iterator[str]:
    """Yield what `/openapi.json` and the MCP tools leave out of the handler's signature."""
    fitted = read_signature(declared.label())
    limit = f"don't fit into {MAX_LABEL_CHARS} characters"
    if declared.parameters and fitted.parameters is None:
        consequence = "" if fitted.doc else ", and it is no MCP tool without a docstring"
        yield (
            f"{name}: its parameters {limit}, so they aren't published{consequence}. Shorten their "
            "defaults and annotations"
        )
    elif declared.types and not fitted.types and not declared.is_typed:
        yield (
            f"{name}: the classes in its annotations {limit}, so /openapi.json and its MCP tool "
            "allow any value for them. Use smaller ones"
        )
    if omitted := omitted_keywords(published):
        yield (
            f"{name}: /openapi.json and its MCP tool leave out what isn't valid in its JSON "
            f"schema: {', '.join(omitted)}. Correct its annotations"
        )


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
