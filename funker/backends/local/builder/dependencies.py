"""Runs build tools and package managers for functions, and caches their results.

The cache is $XDG_CACHE_HOME/funker/envs. Users may delete it: `restore` reinstalls what is needed.
Tools write absolute paths, so each directory is built in place, under a lock, and marked when
complete.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from funker.backends.errors import BackendError, SourceChanged
from funker.backends.local.paths import xdg_home
from funker.images.languages.failure_hints import hint_for
from funker.progress_log import report_progress
from funker.util.elision import elide_middle

if TYPE_CHECKING:
    from funker.images.files.selection import SourceFile
    from funker.images.languages.build_step import Step
    from funker.images.source.reader import Source

#: An error includes this many lines from the start of a tool's output, and as many from the end.
_ERROR_EXCERPT_LINES = 10
#: The file that marks a cached directory as fully built.
_COMPLETE_MARKER = ".complete"
_COPY_CHUNK_BYTES = 1024 * 1024


class RequirementsFailed(BackendError):
    """A function can't be built, or its requirements can't be installed.

    `output` is the build tool's output.
    """

    exit_code = 1

    def __init__(self, message: str, *, hint: str = "", output: str = "") -> None:
        super().__init__(message, hint=hint)
        self.output = output


class ToolMissing(BackendError):
    """A build tool or package manager isn't on PATH."""


def cached(
    cache_key: str, make: Callable[[Path], None], environ: Mapping[str, str], *, expected_path: str
) -> Path:
    """Return the cache directory for `cache_key`, calling `make` to build it unless it is complete.

    A complete directory contains `expected_path`. Raises `RequirementsFailed`, or whatever `make`
    raises.
    """
    digest = hashlib.sha256(cache_key.encode()).hexdigest()[:20]
    home = os.path.abspath(xdg_home(environ, "XDG_CACHE_HOME", ".cache"))  # noqa: PTH100
    directory = Path(home, "funker", "envs", digest)
    try:
        directory.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with directory.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not (
                (directory / _COMPLETE_MARKER).exists() and (directory / expected_path).exists()
            ):
                if directory.exists():  # incomplete
                    shutil.rmtree(directory)
                make(directory)
                (directory / _COMPLETE_MARKER).touch()
    except OSError as error:
        raise RequirementsFailed(
            f"the cache of environments can't be used: {error}",
            hint="Make it writable, free space, or choose another with XDG_CACHE_HOME.",
        ) from error
    return directory


def build_cached(source: Source, step: Step, environ: Mapping[str, str]) -> dict[str, Path]:
    """Run a build step that reads only some files, and cache its output.

    Returns the output directories by their path relative to the source. Raises `ToolMissing` or
    `RequirementsFailed`.
    """

    def make(directory: Path) -> None:
        report_progress("installing its packages")
        directory.mkdir()
        copy(directory, step.files(source.files))
        run_step(step, directory, environ)

    # Some packages contain native code for the interpreter that comes first on PATH.
    cache_key = (
        f"{step_cache_key(source, step)}\0{environ.get('PATH', '').partition(os.pathsep)[0]}"
    )
    cache_directory = cached(
        cache_key, make, environ, expected_path=f"./{step.directory}/{step.output_dir}"
    )
    return {
        str(output.relative_to(cache_directory)): output
        for output in _find_directories(step.output_dir, cache_directory)
    }


def _find_directories(name: str, root: Path) -> Iterator[Path]:
    """Yield the directories with this name, excluding those nested in another match."""
    for directory, names, _ in os.walk(root):
        for child in [*names]:
            if f"/{Path(directory, child).relative_to(root)}".endswith(f"/{name}"):
                names.remove(child)
                yield Path(directory, child)


def run_step(step: Step, tree: Path, environ: Mapping[str, str]) -> None:
    """Run a build step in a directory with the step's files.

    Raises `ToolMissing` or `RequirementsFailed`.
    """
    for program, packages in step.programs.items():
        if packages and shutil.which(program, path=environ.get("PATH")) is None:
            raise ToolMissing(
                f"there is no `{program}` on PATH: {step.failure}",
                hint=f"Install it (Debian: apt install {packages}); or deploy to a swarm, where "
                "the image has it.",
            )
    command = ["/bin/sh", "-c", step.command]
    run(command, tree / step.directory, environ, step.failure, f"Try it: {step.manual_command}")


def run(
    command: list[str], directory: Path, environ: Mapping[str, str], failure: str, hint: str
) -> None:
    """Run a command. Raises `RequirementsFailed` with the output."""
    result = subprocess.run(
        command,
        cwd=directory,
        env=environ,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )
    if result.returncode:
        lines = result.stdout.splitlines()
        if len(lines) > 2 * _ERROR_EXCERPT_LINES:  # some tools print the cause first, others last
            lines = [*lines[:_ERROR_EXCERPT_LINES], "...", *lines[-_ERROR_EXCERPT_LINES:]]
        output = "\n".join(map(elide_middle, lines))
        raise RequirementsFailed(
            f"{failure}:\n{output}", hint=hint_for(result.stdout) or hint, output=output
        )


def step_cache_key(source: Source, step: Step) -> str:
    """Return a cache key that changes with the step's command or files."""
    files = [(file.path, file.digest) for file in step.files(source.files)]
    return json.dumps([step.command, step.directory, files])


def copy(directory: Path, files: Iterable[SourceFile]) -> None:
    """Copy a source's files into a directory. Raises `SourceChanged`."""
    for file in files:
        target = directory / file.path
        target.parent.mkdir(parents=True, exist_ok=True)
        match file.kind:
            case "directory":
                target.mkdir(exist_ok=True)
            case "link":
                target.symlink_to(file.digest)
            case _:
                digest = hashlib.sha256()
                with file.open() as content, target.open("wb") as copied:
                    while chunk := content.read(_COPY_CHUNK_BYTES):
                        digest.update(chunk)
                        copied.write(chunk)
                if digest.hexdigest() != file.digest:
                    raise SourceChanged(f"{file.location} has just changed", hint="Deploy again.")
                target.chmod(0o755 if file.executable else 0o644)
