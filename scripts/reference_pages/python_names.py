"""Generates the reference page for `funker` and `funker.testing`: signatures and docstrings."""

from __future__ import annotations

import ast
import inspect
import re
from collections.abc import Iterator
from types import ModuleType
from typing import Any, NamedTuple

import funker
from funker import testing
from reference_pages import markdown, sources

#: Characters of a signature on one line.
_WIDTH = 88


class Name(NamedTuple):
    name: str
    value: Any
    anchor: str

    @property
    def summary(self) -> str:
        return markdown.prose(" ".join(_text(self.value).split("\n\n")[0].split()).rstrip(":"))


def page() -> str:
    errors = {name for name in funker.__all__ if _is_error(getattr(funker, name))}
    names = list(_names(funker, [name for name in funker.__all__ if name not in errors]))
    inside = [each for each in names if _home(each.value).startswith("funker_runtime")]
    outside = [each for each in names if each not in inside]
    return markdown.page(
        "Python",
        "`import funker` costs nothing: each name is loaded when it is first used.",
        markdown.table(
            ("Name", "What it is"),
            ((f"[`{each.name}`]({each.anchor})", each.summary) for each in [*outside, *inside]),
        ),
        "## Calling functions",
        *(part for each in outside for part in _described(each.name, each.value)),
        "## In a function",
        *(part for each in inside for part in _described(each.name, each.value)),
        "## Errors",
        *_errors(),
        "## Tests",
        _documented(testing),
        *(
            part
            for name in sources.TESTING
            for part in _described(f"funker.testing.{name}", getattr(testing, name))
        ),
    )


def _names(module: ModuleType, names: list[str]) -> Iterator[Name]:
    """Sort by name, `function` before `Function`, so that the anchors fit."""
    taken: dict[str, int] = {}
    for name in sorted(names, key=lambda name: (name.lower(), name[0].isupper())):
        full = f"{module.__name__}.{name}"
        anchor = markdown.anchor(full)
        count = taken[anchor] = taken.get(anchor, -1) + 1
        yield Name(full, getattr(module, name), f"{anchor}-{count}" if count else anchor)


def _described(name: str, value: Any) -> Iterator[str]:
    """Return a section: signature, docstring, and members."""
    yield f"### {name}"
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
    """Return the signature as code, on several lines if it is long."""
    text = re.sub(r"ForwardRef\(('[^']*')\)", r"\1", str(inspect.signature(value)))
    text = re.sub(r"(: |-> )'([^']*)'", r"\1\2", text).replace("''", '""')
    text = re.sub(r"\(self(, )?", "(", re.sub(r" = <[^>]*>", " = ...", text), count=1)
    word = "async def " if inspect.iscoroutinefunction(value) else ""
    word = "class " if inspect.isclass(value) else word
    if inspect.isclass(value):
        text = text.removesuffix(" -> None")
    if len(word + name + text) <= _WIDTH:
        return word + name + text
    inner, _, after = text[1:].rpartition(")")
    parameters = re.split(r", (?![^\[(]*[\])])", inner)
    return "\n".join([f"{word}{name}(", *(f"    {each}," for each in parameters), f"){after}"])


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
