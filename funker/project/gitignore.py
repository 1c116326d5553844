"""Keeps `.env` out of git."""

from __future__ import annotations

import os
from pathlib import Path

from funker.images.files.git_ignored import matcher, run_git
from funker.spec.parse.text_files import read_bytes

_NAME = ".gitignore"
_DEFAULT = """\
# Secrets
.env
.env.*
!.env.example
*.env
*.key

# Installed and generated files
.venv/
venv/
__pycache__/
node_modules/
"""


def write_default(directory: Path) -> Path | None:
    """Write a .gitignore, or return None if the directory has one. Raises `OSError`."""
    path = directory / _NAME
    if os.path.lexists(path):
        return None
    with path.open("x", encoding="utf-8") as file:
        file.write(_DEFAULT)
    return path


def dotenv_problem(directory: Path) -> str:
    """Return a warning if git would commit the directory's `.env`, or "". Raises `TextError`."""
    path = directory / _NAME
    if _git_says(directory, "ls-files", "--error-unmatch"):
        dotenv = directory / ".env"
        return f"git tracks {dotenv}. Before you put secrets there, run `git rm --cached {dotenv}`"
    is_ignored = _git_says(directory, "check-ignore", "--quiet")
    if is_ignored is None and path.is_file():
        # Not `read_text`: git knows neither UTF-16 nor lines that end with CR.
        is_ignored = matcher(read_bytes(path).decode("utf-8-sig", errors="replace"))(".env")
    if is_ignored:
        return ""
    return f"{path} doesn't exclude .env, so git would commit its secrets. Add the line `.env`"


def _git_says(directory: Path, *arguments: str) -> bool | None:
    """Ask git about `.env`. Return None without git, or outside of a repository."""
    result = run_git(directory, *arguments, "--", ".env")
    return None if result is None else result.returncode == 0
