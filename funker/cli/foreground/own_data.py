"""Gives the functions of `dev` and `run` local volumes, which outlast the command."""

from __future__ import annotations

import contextlib
import hashlib
import os
from pathlib import Path

from funker.backends.errors import BackendError
from funker.cli import output
from funker.cli.selection import Selection
from funker.project.reader import DesiredFunction
from funker.spec import Mount
from funker_runtime.storage import kept_copies


class OwnData:
    """The data of one command, `dev` or `run`, separately for each project."""

    def __init__(self, command: str, state_directory: str) -> None:
        self._command = command
        self._root = Path(state_directory)
        self._announced: set[str] = set()
        self._kept_copies: set[Path] = set()

    def on_this_machine(self, function: DesiredFunction, selection: Selection) -> DesiredFunction:
        """Return the function with its own directories. Raises `BackendError`."""
        config = function.config
        project = self._directory_of(function, selection)
        mounts = [
            self._in_directory(mount, project / "volumes" / mount.source)
            if mount.has_plain_name
            else mount
            for mount in config.mounts
        ]
        config = config.changed(mounts=mounts) if mounts else config
        if self._command == "dev" and not config.read_only and config.isolation != "process":
            self._create(self._root)
            self._kept_copies.add(kept := project / "copies" / function.key)
            config = config.changed(env=config.env | {kept_copies.VARIABLE: str(kept)})
        return function._replace(config=config)

    def close(self) -> None:
        """Remove the copies of the apps' files, except for their databases."""
        for kept in self._kept_copies:
            with contextlib.suppress(OSError):  # the directories aren't empty
                kept_copies.prune(kept)
                for directory in (kept, *kept.parents[:3]):
                    directory.rmdir()

    def _directory_of(self, function: DesiredFunction, selection: Selection) -> Path:
        config, project = function.config, selection.project
        origin = project.path.parent if project else Path(config.source or config.name)
        origin = origin.resolve()
        path_hash = hashlib.sha256(os.fsencode(origin)).hexdigest()[:8]
        return self._root / f"{self._command}-data" / f"{origin.name[:64]}-{path_hash}"

    def _in_directory(self, mount: Mount, directory: Path) -> Mount:
        self._create(directory)
        self._announce(mount, str(directory))
        return mount.in_directory(str(directory))

    def _create(self, directory: Path) -> None:
        try:
            self._root.mkdir(parents=True, exist_ok=True, mode=0o700)
            directory.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise BackendError(
                f"can't create {directory} for the function's data: {error.strerror}",
                hint="Choose another directory with FUNKER_STATE_DIR.",
            ) from error

    def _announce(self, mount: Mount, location: str) -> None:
        if location not in self._announced:
            self._announced.add(location)
            output.note(f"`{self._command}` has its own volume {mount.source}: {location}")
