"""Finds Node.js for JavaScript functions, and provides an `npm` that uses it.

`images/languages/language_versions.py` decides which versions of Node.js can run functions.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

from funker.backends.local.builder.dependencies import RequirementsFailed, cached
from funker.images.languages.language_versions import (
    DEFAULT_NODE,
    OLDEST_NODE,
    OLDEST_NODE_FOR_TYPESCRIPT,
)
from funker.images.locked_cache import locked_cache


def find_node(environ: Mapping[str, str], *, is_typescript: bool) -> str:
    """Return the Node.js on PATH. Raises `RequirementsFailed` if it is missing or too old."""
    oldest = OLDEST_NODE_FOR_TYPESCRIPT if is_typescript else (OLDEST_NODE,)
    node = shutil.which("node", path=environ.get("PATH"))
    if node is None or version_of(node) < oldest:
        raise RequirementsFailed(
            f"PATH has no Node.js {'.'.join(map(str, oldest))} or later",
            hint=f"Install Node.js {DEFAULT_NODE} from https://nodejs.org/en/download.",
        )
    return node


def version_of(node: str) -> tuple[int, ...]:
    """Return the major and minor version."""
    return _version(node, os.stat(node).st_mtime_ns)  # noqa: PTH116


@locked_cache
def _version(program: str, _mtime_ns: int) -> tuple[int, ...]:
    """`_mtime_ns` invalidates the cache after an upgrade."""
    result = subprocess.run([program, "--version"], capture_output=True, text=True, check=False)
    return tuple(int(number) for number in re.findall(r"\d+", result.stdout)[:2])


def find_programs(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the paths of `node`, `npm` and `npx` by name, as far as they are on PATH."""
    paths = {name: shutil.which(name, path=environ["PATH"]) for name in ("node", "npm", "npx")}
    return {name: path for name, path in paths.items() if path}


def with_npm(environ: Mapping[str, str], node: str) -> dict[str, str]:
    """Return an environment with this `node`, and the `npm` that came with it, first on PATH."""
    npm = Path(node).resolve().parents[1] / "lib/node_modules/npm/bin/npm-cli.js"

    def make(directory: Path) -> None:
        directory.mkdir()
        (directory / "node").symlink_to(node)
        for name in ("npm", "npx"):
            start = shlex.join([node, str(npm.with_name(f"{name}-cli.js"))])
            (directory / name).write_text(f'#!/bin/sh\nexec {start} "$@"\n')
            (directory / name).chmod(0o755)

    programs = Path(node).parent
    if npm.exists():
        programs = cached(f"npx\0{node}\0{npm}", make, environ, expected_path="npx")
    return {**environ, "PATH": os.pathsep.join([str(programs), environ.get("PATH", "")])}
