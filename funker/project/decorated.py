"""Reads the functions that `@funker.function` defines in a source, without running it.

The options of a decorator become a `Document`, so they are validated and merged like the settings
of a file, and errors name their line.
"""

from __future__ import annotations

import ast
import warnings
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from funker.images.source.entrypoint import DEFAULT_HANDLER, subscriptions
from funker.images.source.function_decorator import Use, uses_in
from funker.project.copy_entries import DEV
from funker.project.yaml_document import Document, FileError, Position, Written
from funker.spec.attachments import suggest_setting
from funker.spec.parse.text_files import TextError, read_bytes
from funker.spec.parse.values import SpecError, check_name
from funker.spec.settings_table import SETTINGS, field_of

#: The settings that say what a source runs, if not a Python handler.
_OTHER_ENTRIES = ("command", "static", "worker")
_OPTIONS = {*SETTINGS, "name", DEV} - {*_OTHER_ENTRIES, "handler", "runtime", "static_fallback"}
_DEFAULT_MODULE = DEFAULT_HANDLER.partition(":")[0]


class Decorated(NamedTuple):
    name: str
    #: `MODULE:CALLABLE`.
    handler: str
    #: Has the decorator's options, and the handler.
    document: Document


def functions_in(settings: Mapping[str, Any]) -> list[Decorated]:
    """Return the decorated functions of the `source` in these settings. Raises `FileError`.

    There are none if the settings or a plain `handler.py` say what the source runs.
    """
    if "source" not in settings or any(map(settings.get, _OTHER_ENTRIES)):
        return []
    source = Path(settings["source"])
    modules = dict(_modules(source))
    if handler := settings.get("handler"):
        module, _, name = str(handler).rpartition(":")  # the settings are validated later
        module = module or source.stem
        found = _read(module, modules[module]) if module in modules else ()
        return [each for each in found if each.handler == f"{module}:{name}"]
    if _DEFAULT_MODULE in modules and not any(_read(_DEFAULT_MODULE, modules[_DEFAULT_MODULE])):
        return []
    functions: dict[str, Decorated] = {}
    for function in (each for item in modules.items() for each in _read(*item)):
        if (other := functions.setdefault(function.name, function)) is not function:
            problem = f"{other.handler} has the name {function.name}, too"
            raise function.document.error_at((), problem, hint="Give one of them `name=`.")
    if functions and "__init__" in modules:
        hint = f"Give the directory that contains it: {source.resolve().parent}"
        raise FileError(f"{source} is a package, so it can't be imported from within", hint=hint)
    return [*functions.values()]


def _modules(source: Path) -> Iterator[tuple[str, Path]]:
    """Yield the name and the file of each module that a replica can import from the source."""
    if source.suffix == ".py" and source.is_file():
        yield source.stem, source
    for root in (source / "src", source):
        yield from _modules_in(root, "")


def _modules_in(directory: Path, prefix: str) -> Iterator[tuple[str, Path]]:
    for file in sorted(directory.glob("*.py")):
        if file.stem.isidentifier() and file.is_file():
            yield f"{prefix}{file.stem}".removesuffix(".__init__"), file
    for package in sorted(file.parent for file in directory.glob("*/__init__.py")):
        if package.name.isidentifier() and not package.is_symlink():
            yield from _modules_in(package, f"{prefix}{package.name}.")


def _read(module_name: str, file: Path) -> Iterator[Decorated]:
    """Yield a module's functions. The build reports a file that can't be read."""
    try:
        text = read_bytes(file)
    except TextError:
        return
    if not (b"funker" in text and b"function" in text and b"@" in text):  # spares the parser
        return
    try:
        with warnings.catch_warnings(action="ignore"):  # such as invalid escapes in strings
            module = ast.parse(text)
    except SyntaxError as error:
        if b"@funker.function" in text:
            raise FileError(f"{file}:{error.lineno or 1}: {error.msg}") from None
        return
    for use in uses_in(module):
        _require_usable(file, use, module, has_subscribers=bool(subscriptions(text)))
        yield _decorated(file, use, f"{module_name}:{use.definition.name}")


def _require_usable(file: Path, use: Use, module: ast.Module, *, has_subscribers: bool) -> None:
    definition, decorator = use
    if definition not in module.body:
        problem = "`@funker.function` works only at the top level of a module"
        raise _error(file, decorator, problem, hint="Move the definition there.")
    if decorator is not definition.decorator_list[0]:
        problem = "a decorator above `@funker.function` would run in the caller"
        raise _error(file, definition.decorator_list[0], problem, hint="Move it below that line.")
    if isinstance(decorator, ast.Call) and decorator.args:
        problem = "`@funker.function` takes only options by name"
        raise _error(file, decorator.args[0], problem, hint='Write `name="add"`, for example.')
    if has_subscribers:
        problem = "`@funker.subscriber` would subscribe each function of this module"
        hint = 'Replace it with `@funker.function(subscribe=["PATTERN"])`.'
        raise _error(file, decorator, problem, hint=hint)


def _decorated(file: Path, use: Use, handler: str) -> Decorated:
    definition, decorator = use
    options = {"name": Written(definition.name, _position(definition))}
    for keyword in decorator.keywords if isinstance(decorator, ast.Call) else ():
        value = _literal(file, keyword)
        if keyword.arg not in _OPTIONS:
            hint = suggest_setting(keyword.arg or "", _OPTIONS)
            raise _error(file, keyword, f"{keyword.arg}: no such option", hint=hint)
        options[keyword.arg] = Written(value, _position(keyword))
    name, position = options.pop("name")
    try:
        check_name(str(name))
    except SpecError as error:
        hint = f"{error.hint} `name=` sets another one than that of the definition."
        raise FileError(f"{file}:{position.line}: {error.problem}", hint=hint) from None
    settings: dict[str, Any] = {"handler": handler}
    for option, written in options.items():
        section, _, field = field_of(option).rpartition(".")
        (settings.setdefault(section, {}) if section else settings)[field] = written
    return Decorated(name, handler, Document.of(file, Written(settings, _position(decorator))))


def _literal(file: Path, keyword: ast.keyword) -> Any:
    try:
        if keyword.arg:
            return ast.literal_eval(keyword.value)
    except ValueError, TypeError:
        pass
    problem = f"`{ast.unparse(keyword)}` isn't a literal, and a deploy doesn't run the module"
    raise _error(file, keyword, problem, hint="Write the value itself, or set it in funker.yaml.")


def _position(node: ast.expr | ast.keyword | ast.stmt) -> Position:
    return Position(node.lineno, node.col_offset + 1)


def _error(file: Path, node: ast.expr | ast.keyword, problem: str, *, hint: str) -> FileError:
    line, column = _position(node)
    return FileError(f"{file}:{line}:{column}: {problem}", hint=hint)
