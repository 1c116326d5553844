"""Generates the reference page for `funker` and `funker.testing`: signatures and docstrings."""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Iterator, Sequence
from types import ModuleType
from typing import Any

from annotationlib import Format

import funker
from funker import testing
from reference_pages import markdown, sources

#: Characters of a signature on one line.
_WIDTH = 88


def page() -> str:
    names = [name for name in funker.__all__ if not _is_error(getattr(funker, name))]
    names.sort(key=lambda name: (name.lower(), name[0].isupper()))
    inside = [name for name in names if _home(getattr(funker, name)).startswith("funker_runtime")]
    return markdown.page(
        "Python",
        "The API for [calling functions](#calling-functions), for the code [in a "
        "function](#in-a-function), and for [tests](#tests). `import funker` costs nothing: each "
        "name is loaded when it is first used. Your editor shows the types of the parameters.",
        "## Calling functions",
        *_sections(funker, [name for name in names if name not in inside]),
        "## In a function",
        *_sections(funker, inside),
        "## Errors",
        *_errors(),
        "## Tests",
        _documented(testing),
        *_sections(testing, sources.TESTING),
    )


def _sections(module: ModuleType, names: Sequence[str]) -> Iterator[str]:
    for name in names:
        full_name = f"{module.__name__}.{name}"
        # Anchors ignore case, and renderers number equal ones in different ways.
        has_namesake = name[0].isupper() and name.lower() in names
        yield f"### {full_name} (class)" if has_namesake else f"### {full_name}"
        yield from _described(full_name, getattr(module, name))


def _described(name: str, value: Any) -> Iterator[str]:
    """Yield the signature, the docstring, and the members."""
    if isinstance(value, ModuleType):
        yield _documented(value)
        for inner, each in vars(value).items():
            if _home(each) == value.__name__ and not inner.startswith("_"):
                yield from _entry(f"{name}.{inner}", each)
        return
    yield from _entry(name, value)


def _entry(name: str, value: Any) -> Iterator[str]:
    short = name.removeprefix("funker.")
    if short not in sources.NO_CONSTRUCTOR:
        yield markdown.code(_signature(name, value))
    yield _documented(value)
    if not inspect.isclass(value):
        return
    if short in sources.NO_CONSTRUCTOR:
        yield _attributes(value)
    for method, function in vars(value).items():
        if method.startswith("_") or f"{short}.{method}" in sources.INTERNAL:
            continue
        if inspect.isfunction(function):
            yield markdown.code(_signature(f"{value.__name__}.{method}", function))
            yield _documented(function)


def _errors() -> Iterator[str]:
    root = sources.call_errors.FunkerError
    public = [getattr(funker, name) for name in funker.__all__]
    yield markdown.code("\n".join(_tree(root, public)), "")
    for kind in (root, sources.call_errors.CallError):
        yield f"### funker.{kind.__name__}"
        yield _documented(kind)
        yield _attributes(kind)
    yield "The [list of errors](errors.md) says when each is raised, and what helps."


def _tree(kind: type[Any], public: list[Any], depth: int = 0) -> Iterator[str]:
    yield "    " * depth + kind.__name__
    for below in kind.__subclasses__():
        if below in public:
            yield from _tree(below, public, depth + 1)


def _attributes(kind: type) -> str:
    """Return a table of an instance's attributes with their comments, or ""."""
    lines = inspect.getsource(kind).splitlines()
    rows = []
    for node in ast.walk(ast.parse("\n".join(lines))):
        match node:
            case (
                ast.AnnAssign(target=ast.Name(name))
                | ast.AnnAssign(target=ast.Attribute(ast.Name("self"), name))
            ):
                pass
            case ast.Assign(targets=[ast.Attribute(ast.Name("self"), name)]):
                pass
            case _:
                continue
        if name.startswith("_"):
            continue
        comment: list[str] = []
        for line in reversed(lines[: node.lineno - 1]):
            if not line.strip().startswith("#:"):
                break
            comment.insert(0, line.strip().removeprefix("#:"))
        rows.append((node.lineno, f"`{name}`", markdown.prose(" ".join(comment).strip())))
    if not any(meaning for *_, meaning in rows):
        return ""  # the docstring describes them
    return markdown.table(("Attribute", "Meaning"), (row[1:] for row in sorted(rows)))


def _signature(name: str, value: Any) -> str:
    """Return the signature as code, with the type of the result, but not of the parameters."""
    signature = inspect.signature(value, annotation_format=Format.STRING)
    parameters = [
        parameter.replace(annotation=parameter.empty)
        for parameter in signature.parameters.values()
        if parameter.name not in {"self", *sources.INTERNAL_PARAMETERS}
    ]
    signature = signature.replace(parameters=parameters)
    if inspect.isclass(value) or signature.return_annotation in ("None", "Any"):
        signature = signature.replace(return_annotation=signature.empty)
    keyword = "async def " if inspect.iscoroutinefunction(value) else ""
    start = f"class {name}" if inspect.isclass(value) else keyword + name
    text = signature.format(max_width=_WIDTH - len(start), quote_annotation_strings=False)
    return start + re.sub(r"=<[^>]*>", "=...", text).replace("'", '"')


def _documented(value: Any) -> str:
    """Return the docstring as Markdown. Indented text is code."""
    blocks = []
    for block in _text(value).split("\n\n"):
        if block.startswith("    "):
            lines = "\n".join(line[4:] for line in block.splitlines())
            blocks.append(markdown.code(lines))
        else:
            blocks.append(markdown.prose(block))
    return "\n\n".join(blocks)


def _text(value: Any) -> str:
    if isinstance(value, ModuleType):  # the first line has no indentation of its own
        return (ast.get_docstring(ast.parse(inspect.getsource(value)), clean=False) or "").strip()
    return inspect.getdoc(value) or ""


def _home(value: Any) -> str:
    return str(getattr(value, "__module__", getattr(value, "__name__", "")))


def _is_error(value: Any) -> bool:
    return inspect.isclass(value) and issubclass(value, Exception)
