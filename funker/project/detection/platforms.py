"""Names the files of other hosting platforms, which Funker doesn't read."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

_FILES = (
    "Aptfile",
    "bin/post_compile",
    "bin/pre_compile",
    "fly.toml",
    "heroku.yml",
    "netlify.toml",
    "nixpacks.toml",
    "railpack.json",
    "railway.json",
    "railway.toml",
    "render.yaml",
    "vercel.json",
)


def platform_warnings(directory: Path) -> Iterator[str]:
    """Yield one warning if the directory has such files."""

    def has(name: str) -> bool:
        return os.path.isfile(directory / name)  # noqa: PTH113  # never raises

    names = [str(directory / name) for name in _FILES if has(name)]
    if has("app.json") and has("Procfile"):  # other tools have an app.json, too
        names.append(f"{directory / 'app.json'} (except for its `formation`)")
    if names:
        yield (
            f"these files of other platforms are ignored: {', '.join(names)}. Put their commands, "
            "workers, volumes and variables into funker.yaml"
        )
