"""Hints for a function's errors that the files around the current directory explain."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path

_MAX_DOTENV_BYTES = 1024 * 1024


def variable_hint(text: str, source: Path) -> str:
    """Return a hint if the text has a `KeyError` for a name in a `.env` file."""
    if not (match := re.search(r"KeyError: '(\w+)'", text)):
        return ""
    name = match[1]
    for directory in _directories(source):
        with contextlib.suppress(OSError):
            file = directory / ".env"
            is_small = file.is_file() and file.stat().st_size <= _MAX_DOTENV_BYTES
            content = file.read_text("utf-8-sig", errors="replace") if is_small else ""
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


def _directories(source: Path) -> list[Path]:
    return [source, source.parent, Path(), Path("..")]
