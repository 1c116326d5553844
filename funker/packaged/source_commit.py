"""Finds the commit that this copy of Funker was made from.

In a clone, git knows it. Every other copy has it in `commit.txt`, which `git archive`, the build
hook, the Dockerfile and `scripts/release` fill in. Imports only the standard library, because the
build hook runs this file before Funker's dependencies are installed.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

#: The file with the commit, relative to the directory that contains the package `funker`.
FILE = "funker/packaged/commit.txt"

_ROOT = Path(__file__).resolve().parents[2]
#: The file's content in a clone. `git archive` replaces it, because of `.gitattributes`.
_PLACEHOLDER = "$Format:"
_COMMIT = re.compile(r"([0-9a-f]{7,64})(-dirty)?")
_SHORT_DIGITS = 12
_GIT_TIMEOUT_S = 10


def find(root: Path = _ROOT) -> str:
    """Return the commit's hash, with `-dirty` after uncommitted changes. Empty if it is unknown."""
    try:
        recorded = (root / FILE).read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""
    commit = _ask_git(root) if recorded.startswith(_PLACEHOLDER) else recorded
    match = _COMMIT.fullmatch(commit)
    return f"{match[1][:_SHORT_DIGITS]}{match[2] or ''}" if match else ""


def _ask_git(root: Path) -> str:
    if not (root / ".git").exists():  # git would describe a repository that contains this copy
        return ""
    command = ["git", "--no-optional-locks", "status", "--porcelain=v2", "--branch", "-uno"]
    # In a git hook, variables such as GIT_DIR select another repository. GIT_CONFIG_* stay, because
    # they may allow a clone that belongs to another user.
    environ = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("GIT_") or name.startswith("GIT_CONFIG")
    }
    try:
        done = subprocess.run(
            command, cwd=root, env=environ, capture_output=True, timeout=_GIT_TIMEOUT_S, check=True
        )
    except OSError, subprocess.SubprocessError:
        return ""
    lines = done.stdout.decode(errors="replace").splitlines()
    commit = next((line.split()[-1] for line in lines if line.startswith("# branch.oid ")), "")
    is_dirty = any(not line.startswith("#") for line in lines)
    return f"{commit}-dirty" if is_dirty else commit
