"""Builds images with BuildKit, by running `docker buildx build`.

The engine's API can't do that alone: BuildKit asks its client for logins and secrets over gRPC.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import time
import weakref
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from funker.images.buildx_log import BUILDX_HINT, BuildxLog
from funker.images.errors import BuildError
from funker.images.files.selection import SourceFile
from funker.images.files.temporary_directory import temporary_directory
from funker.images.languages.failure_hints import hint_for
from funker.images.locked_cache import locked_cache
from funker.images.source.build_inputs import read_secret
from funker.images.source.reader import Source
from funker.progress_log import report_progress
from funker.spec.parse.build_options import BuildSecret

#: The variable that forces a builder.
BUILDER_VARIABLE = "FUNKER_BUILDER"
_PLUGIN = ("docker", "buildx")
_STANDALONE = ("docker-buildx",)
_PROBE_TIMEOUT_S = 30.0
#: How long buildx gets to cancel a build before it is killed.
_CANCEL_TIMEOUT_S = 5.0
_VARIABLES = {
    # An attestation would give each cached build a new ID in containerd's image store. Older
    # versions of buildx ignore this variable, but would reject `--provenance=false`.
    "BUILDX_NO_DEFAULT_ATTESTATIONS": "1",
    "BUILDX_GIT_INFO": "0",  # the context is a copy
    "BUILDX_EXPERIMENTAL": "0",  # would run the build in a server process
}


class BuildxUnusable(BuildError):
    """Raised when buildx fails before the first step of a generated Dockerfile."""


@dataclass(frozen=True)
class Buildx:
    """The buildx of this machine, directed at one engine."""

    command: tuple[str, ...]
    #: The process's variables, with those that select the engine.
    environ: Mapping[str, str]

    @property
    def is_forced(self) -> bool:
        """Whether the user has ruled out the classic builder."""
        return bool(self.environ.get(BUILDER_VARIABLE, "").strip())

    def build(self, source: Source, *, args: Mapping[str, str], tag: str) -> None:
        """Build the source's Dockerfile, and store the image in the engine as `tag`.

        Raises `BuildError`, `OSError`, or `SourceError` for a missing secret.
        """
        secrets = {secret: read_secret(secret) for secret in source.options.secrets}
        environ = {**self.environ}
        options = [f"--tag={tag}", *_argument_options(args, environ)]
        if source.options.target:
            options.append(f"--target={source.options.target}")
        for number, (secret, content) in enumerate(secrets.items()):
            options.append(f"--secret={_offer(secret, content, number, environ)}")
        log = BuildxLog(secrets.values())
        files = ((file.path, file) for file in source.context_files())
        if self._build(source.dockerfile().encode(), files, options, environ, log):
            where = f"{source.dockerfile_path}:{log.line}" if log.line else source.dockerfile_path
            raise BuildError(f"{where}: {log.failure()}", hint=log.hint())

    def build_generated(
        self,
        dockerfile: str,
        files: Iterable[tuple[str, SourceFile]],
        *,
        args: Mapping[str, str],
        tag: str,
        platform: str,
    ) -> None:
        """Build one of Funker's Dockerfiles. `files` have their paths in the context.

        `platform` is that of the parent image: for any other, BuildKit would ask a registry. Raises
        `BuildError`.
        """
        environ = {**self.environ}
        # It would set the image's date, by which unused images expire.
        environ.pop("SOURCE_DATE_EPOCH", None)
        options = [f"--tag={tag}", f"--platform={platform}", *_argument_options(args, environ)]
        log = BuildxLog()
        try:
            exit_code = self._build(dockerfile.encode(), files, options, environ, log)
        except OSError as error:  # the reconciler, for one, has no disk for the context
            raise BuildxUnusable(str(error), hint=BUILDX_HINT) from error
        if exit_code and not log.has_begun:
            raise BuildxUnusable(log.failure(), hint=BUILDX_HINT)
        if exit_code:
            raise BuildError(log.failure(), hint=hint_for(log.failure()))

    def _build(
        self,
        dockerfile: bytes,
        files: Iterable[tuple[str, SourceFile]],
        options: Sequence[str],
        environ: Mapping[str, str],
        log: BuildxLog,
    ) -> int:
        """Run a build, and return the exit code of buildx."""
        # Another builder, as after `docker buildx use`, wouldn't see the engine's images.
        common = [f"--builder={environ['DOCKER_CONTEXT']}", "--load", "--progress=plain"]
        with temporary_directory("funker-build-") as directory:
            path, context = _write_inputs(directory, dockerfile, files)
            arguments = ["build", *common, *options, f"--file={path}", str(context)]
            return _run([*self.command, *arguments], {**environ, **_VARIABLES}, log)


def find_buildx(environ: Mapping[str, str]) -> Buildx | None:
    """Return buildx, or None to use the classic builder. Raises `BuildError`.

    `environ` selects the engine, and names its context in DOCKER_CONTEXT.
    """
    choice = environ.get(BUILDER_VARIABLE, "").strip().lower()
    if choice not in ("", "buildkit", "classic"):
        raise BuildError(
            f'{BUILDER_VARIABLE}: there is no builder "{choice}"',
            hint="Set it to `buildkit` or `classic`, or unset it.",
        )
    if choice == "classic":
        return None
    command = _installed_command(environ.get("PATH", ""), environ.get("DOCKER_CONFIG", ""))
    if command == _STANDALONE and (environ.get("DOCKER_TLS") or environ.get("DOCKER_TLS_VERIFY")):
        command = None  # some versions ignore these variables, and would connect without TLS
    if command is None and choice:
        raise BuildError(
            f"{BUILDER_VARIABLE} is buildkit, but `docker buildx version` fails",
            hint="Install Docker's buildx plugin on this machine.",
        )
    return None if command is None else Buildx(command, environ)


@locked_cache
def _installed_command(path: str, docker_config: str) -> tuple[str, ...] | None:
    environ = {**os.environ, "PATH": path, "DOCKER_CONFIG": docker_config}
    for command in (_PLUGIN, _STANDALONE):
        with contextlib.suppress(OSError, subprocess.SubprocessError):
            version = subprocess.run(
                [*command, "version"],
                env=environ,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_PROBE_TIMEOUT_S,
                check=True,
            )
            if b"buildx" in version.stdout:  # Podman's `docker` answers with Buildah's version
                return command
    return None


def _argument_options(args: Mapping[str, str], environ: Mapping[str, str]) -> list[str]:
    """Return the `--build-arg` options. A value from the shell stays off the command line."""
    return [
        f"--build-arg={name}" if environ.get(name) == value else f"--build-arg={name}={value}"
        for name, value in args.items()
    ]


def _offer(secret: BuildSecret, content: bytes, number: int, environ: dict[str, str]) -> str:
    """Return the value of `--secret`. Unless it names the user's file, add a variable for it."""
    if secret.src and Path(secret.src).is_file():  # a pipe can't be read again
        return str(BuildSecret(secret.id, src=os.path.realpath(secret.src)))
    if b"\0" in content:
        hint = "Save it in a regular file."
        raise BuildError(f"the build secret {secret.id} contains a NUL character", hint=hint)
    variable = f"BUILD_SECRET_{number}"
    environ[variable] = os.fsdecode(content)
    return str(BuildSecret(secret.id, env=variable))


def _write_inputs(
    directory: Path, dockerfile: bytes, files: Iterable[tuple[str, SourceFile]]
) -> tuple[Path, Path]:
    """Write the Dockerfile and a copy of the selected files. Return the paths of both.

    A tar archive on stdin would have to contain the Dockerfile, which `COPY . .` would then copy.
    """
    path = directory / "Dockerfile"
    path.write_bytes(dockerfile)
    # Takes precedence over a .dockerignore in the context.
    (directory / "Dockerfile.dockerignore").write_text("# The files are already selected.\n")
    _copy_files(files, directory / "context")
    return path, directory / "context"


def _copy_files(files: Iterable[tuple[str, SourceFile]], root: Path) -> None:
    """Copy files, with the modes of `write_context`, but with the current time.

    With a fixed time, BuildKit would miss an edit that keeps a file's size. So would tools like
    Cargo and make, whose output a cache mount keeps.
    """
    root.mkdir()
    directories = {root}
    for name, file in files:
        path = root / name
        directories.update(root / parent for parent in Path(name).parents)
        path.parent.mkdir(parents=True, exist_ok=True)
        if file.kind == "directory":
            path.mkdir(exist_ok=True)
            directories.add(path)
        elif file.kind == "link":
            path.symlink_to(file.digest)
        else:
            with file.open() as content, path.open("xb") as copy:
                shutil.copyfileobj(content, copy)
            path.chmod(0o755 if file.executable else 0o644)
            # The kernel's file times advance in ticks, which parallel builds could share.
            now = time.time_ns()
            os.utime(path, ns=(now, now))
    for directory in directories:
        directory.chmod(0o755)


def _run(command: Sequence[str], environ: Mapping[str, str], log: BuildxLog) -> int:
    """Run buildx, report its progress, and return its exit code."""
    with subprocess.Popen(
        command,
        env=environ,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,  # the Docker CLI may not pass signals on to its plugin
    ) as process:
        # Also runs at exit, because Ctrl-C raises nothing in the threads of a project's deploy.
        cancel = weakref.finalize(log, _cancel, process)
        try:
            assert process.stdout is not None
            for line in process.stdout:
                for message in log.feed(line.decode(errors="replace")):
                    report_progress(message, is_step=True)
            return process.wait()
        finally:
            cancel()


def _cancel(process: subprocess.Popen[bytes]) -> None:
    for number in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
            if process.poll() is None:
                os.killpg(process.pid, number)
                process.wait(_CANCEL_TIMEOUT_S)
