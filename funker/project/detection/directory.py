"""Detects the app in a directory, whose files are read on demand."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from funker.project.detection.app import App
from funker.project.detection.procfile import ProcfileError
from funker.spec.parse.text_files import decoded, decoded_leniently, read_bytes

#: The top level, and the modules of Python packages that may define an app.
_LISTED = ("*", "*/__init__.py", "*/wsgi.py", "src/*/*.py")


def detect_in(
    directory: Path,
    detect: Callable[..., App | None],
    *,
    dockerfile: Path | None = None,
    target: str = "",
) -> App | None:
    """Apply a function of `apps` to a directory. Raises `ProcfileError` or `TextError`."""
    try:
        return detect(_Files(directory, dockerfile), target=target)
    except ProcfileError as error:
        raise ProcfileError(str(directory / error.message), hint=error.hint) from None


class _Files(Mapping[str, str]):
    """A directory as `Files`. `dockerfile` takes the place of its own Dockerfile."""

    def __init__(self, directory: Path, dockerfile: Path | None) -> None:
        self._directory = directory
        self._dockerfile = dockerfile

    def __getitem__(self, path: str) -> str:
        if path not in self:
            raise KeyError(path)
        file = self._locate(path)
        content = read_bytes(file)
        # Other files are only searched for ASCII, but a Procfile's text is run.
        text = decoded(content, file) if path == "Procfile" else decoded_leniently(content)
        return re.sub(r"\r+\n?", "\n", text)

    def __contains__(self, path: object) -> bool:
        return os.path.isfile(self._locate(str(path)))  # noqa: PTH113  # never raises

    def __iter__(self) -> Iterator[str]:
        entries = (entry for pattern in _LISTED for entry in self._directory.glob(pattern))
        names = (str(entry.relative_to(self._directory)) for entry in entries)
        return (name for name in names if name in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def _locate(self, path: str) -> Path:
        return (self._dockerfile if path == "Dockerfile" else None) or self._directory / path
