"""Reads stack files and their `env_file`s, as `docker stack deploy -c` does."""

from __future__ import annotations

import re
import warnings
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

from ruamel.yaml.error import ReusedAnchorWarning

from funker.adoption.inventory import Inventory, LabelLayout
from funker.adoption.stack_file import describe_stack
from funker.adoption.stack_syntax import Fields, StackSyntaxError, merge, normalize
from funker.adoption.stack_variables import StackVariables
from funker.project.yaml_document import Document, FileError, Path_
from funker.spec.parse.text_files import (
    MAX_SETTINGS_BYTES,
    TextError,
    decoded,
    read_bytes,
    read_stdin,
    read_text,
)

STDIN = "-"

#: Matches a Jinja statement, or an expression where YAML takes its braces for a mapping.
_is_template_line = re.compile(r"\s*\{[%#]|\s*(?:- +|[\w.-]+: +)?\{\{").match
#: Matches a key whose value is an anchor, an alias, or in brackets.
_is_indirect_or_inline = re.compile(r"[^#]*?:\s+[&*\[{]").match


class StackFiles(NamedTuple):
    inventory: Inventory
    unset_variables: list[str]
    warnings: list[str]


def read_stack_files(names: Sequence[str], environ: Mapping[str, str]) -> StackFiles:
    """Read and merge the files. `-` is standard input. Raises `FileError`, `TextError`."""
    variables = StackVariables(environ)
    problems: list[str] = []
    stack: Fields = {}
    layouts: dict[str, LabelLayout] = {}
    for name in names:
        document, lines = _load(name, variables)
        try:
            fields = normalize(document.content)
        except StackSyntaxError as error:
            raise document.error_at(error.path, error.problem, hint=error.hint) from None
        stack = merge(stack, fields)
        for service, service_fields in fields["services"].items():
            if service not in layouts or service_fields["labels"]:
                layouts[service] = _label_layout(document, lines, service)
        problems += [
            document.with_position(path, "Docker takes `$` for a variable; write `$$` to keep it")
            for path, text in document.templates.items()
            if text in variables.unescaped
        ]
    if not stack["services"]:
        raise FileError(
            f"{', '.join(str(_path(name)) for name in names)}: there are no services",
            hint="Give a file for `docker stack deploy`, which has `services:`.",
        )

    @cache
    def read_env_file(name: str) -> str:
        try:
            # Docker resolves the paths in all files from the directory of the first.
            return read_text(_path(names[0]).parent / name)
        except TextError as error:
            problems.append(f"{error.message}. It may name other services that this one uses")
            return ""

    inventory = describe_stack(stack, environ=environ, read_env_file=read_env_file, layouts=layouts)
    if middlewares := ", ".join(inventory.assumed_middlewares):
        problems.append(f"assuming that another stack defines these middlewares: {middlewares}")
    return StackFiles(inventory, sorted(variables.unset), problems)


def _path(name: str) -> Path:
    return Path("stdin" if name == STDIN else name)


def _load(name: str, variables: StackVariables) -> tuple[Document, list[str]]:
    """Return a parsed file and its lines."""
    path = _path(name)
    limit = MAX_SETTINGS_BYTES
    content = read_stdin(limit=limit) if name == STDIN else read_bytes(path, limit=limit)
    lines = [*map(_without_inner_tabs, re.split(r"\r\n|\r|\n", decoded(content, path)))]
    try:
        with warnings.catch_warnings(action="ignore", category=ReusedAnchorWarning):
            return Document(path, text="\n".join(lines), transform=variables.interpolate), lines
    except FileError as error:
        raise _explained(error, path, lines) from None


def _without_inner_tabs(line: str) -> str:
    """Replace the tabs that aren't indentation. Docker accepts them, but `ruamel.yaml` doesn't."""
    text = line.lstrip(" \t")
    return line.removesuffix(text) + text.replace("\t", " ") if text else ""


def _explained(error: FileError, path: Path, lines: list[str]) -> FileError:
    for number, line in enumerate(lines, 1):
        if _is_template_line(line):
            return FileError(
                f"{path}:{number}: this is a template, and not yet YAML",
                hint="Render it first, or give the name of the deployed stack.",
            )
    # What looks like an alias may be an unquoted password.
    start, is_alias, _ = error.message.partition("found undefined alias")
    if is_alias:
        return FileError(
            f"{start}found an alias without an anchor",
            hint="Define the anchor earlier in the same file, or quote a value that begins with *.",
        )
    return error


def _label_layout(document: Document, lines: list[str], service: str) -> LabelLayout:
    """Return how the service's labels are written, or would be."""
    service_path: Path_ = ("services", service)
    paths = [service_path, (*service_path, "deploy"), (*service_path, "deploy", "labels")]
    keys = [key for path in paths if (key := document.key_position(path))]
    fields = document.content["services"][service] or {}
    labels = (fields.get("deploy") or {}).get("labels")
    is_mapping = isinstance(labels, dict)
    # A key that a merge has copied has the position of its anchor, further up.
    if keys != sorted(keys) or any(_is_indirect_or_inline(lines[key.line - 1]) for key in keys):
        return LabelLayout(is_mapping=is_mapping, needs_rewrite=True)
    indents = [key.column - 1 for key in keys]
    # Whatever is missing lines up with the first line below the last key.
    below = (line for line in lines[keys[-1].line :] if line.strip()[:1] not in ("", "#"))
    next_line = next(below, "")
    next_indent = len(next_line) - len(next_line.lstrip())
    if next_indent > indents[-1] or (labels and not is_mapping):
        indents.append(next_indent)
    while len(indents) <= len(paths):
        indents.append(indents[-1] + max(indents[0], 1))
    return LabelLayout(is_mapping, (indents[0], indents[1], indents[2], indents[3]))
