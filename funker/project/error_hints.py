"""Hints for a function's errors that the files around the current directory explain."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from funker.protocol.errors import FunkerError
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, read_text

#: Matches how programs and their libraries say that a file is missing.
_reports_missing_file = re.compile(
    r"ENOENT|NotFound|not found|(?i:no such file|no module named|not exist|n't exist|is missing"
    r"|(?:cannot|can't|could not|couldn't|unable to|failed to) "
    r"(?:find|import|load|open|read|resolve|run|stat))"
).search
#: Matches the part of a file's name that an import omits.
_MODULE_SUFFIX = re.compile(r"(?<=.)\.(?:py|[cm]?[jt]sx?)$")


def variable_hint(text: str, source: Path) -> str:
    """Return a hint if the text has a `KeyError` for a name in a `.env` file."""
    if not (match := re.search(r"KeyError: '(\w+)'", text)):
        return ""
    name = match[1]
    for directory in _directories(source):
        with contextlib.suppress(FunkerError, OSError):
            file = directory / ".env"
            content = read_text(file, limit=MAX_SETTINGS_BYTES) if file.is_file() else ""
            if re.search(rf"(?m)^[ \t]*(export +)?{name}[ \t]*[=:]", content):
                return (
                    f"{name} is in {file}, but a function gets only the variables that its "
                    f"settings name, as in `env: [{name}]`. See "
                    "docs/guides/configuration.md#what-reaches-a-function"
                )
    return ""


def module_hint(text: str, source: Path) -> str:
    """Return a hint if the text reports a missing module that is the user's own code."""
    if not (match := re.search(r"No module named '(\w+)[\w.]*'", text)):
        return ""
    for directory in _directories(source):
        for path in (directory / f"{match[1]}.py", directory / match[1]):
            with contextlib.suppress(OSError):
                is_code = path.is_file() if path.suffix else any(path.glob("*.py"))
                # A function may be named after the package that it uses.
                if is_code and path.stem != source.stem and not (path / "handler.py").exists():
                    return (
                        f"{path} is your own code. Put it, or a symbolic link to it, into the "
                        "function's directory, and check that .dockerignore doesn't exclude it."
                    )
    return ""


def left_out_hint(text: str, sources: Iterable[Path]) -> str:
    """Return a hint if the text reports a missing file that builds of these sources leave out."""
    if not (lines := "\n".join(filter(_reports_missing_file, text.splitlines()))):
        return ""
    from funker.images.files.selection import left_out_paths

    for source in sources:
        with contextlib.suppress(FunkerError, OSError):
            for path, reason in sorted(left_out_paths(source).items()):
                if _mentions(lines, Path(path).name):
                    has_dockerfile = (source / "Dockerfile").exists()
                    where = " of any build without the Dockerfile" if has_dockerfile else ""
                    return (
                        f"{source / path} was left out{where}, because {reason}. If it has no "
                        f"secrets, add the line `!{path}` to {source / '.dockerignore'}."
                    )
    return ""


def _mentions(text: str, name: str) -> bool:
    """Whether the text names a file or directory, or imports it."""
    if name == "node_modules":  # the build installs the packages itself
        return False
    module = re.escape(_MODULE_SUFFIX.sub("", name))
    return bool(re.search(rf"(?<![\w-])(?:{re.escape(name)}(?![\w-])|{module}(?![\w/-]))", text))


def sources_of(function: str) -> Iterator[Path]:
    """Yield the directories from which a function was probably deployed."""
    from funker.project import reader

    with contextlib.suppress(FunkerError, OSError):
        if function:
            yield Path() if Path.cwd().name == function else Path(function)
        if file := reader.find(Path()):
            declared = reader.read_project(file, os.environ).functions
            yield from (Path(str(each.config.source)) for each in declared if each.name == function)


def _directories(source: Path) -> list[Path]:
    return [source, source.parent, Path(), Path("..")]
