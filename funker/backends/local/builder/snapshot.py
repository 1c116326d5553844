"""Snapshots: read-only copies of functions' files, the local equivalent of images.

Snapshots are content-addressed: the name is a hash of the files and the manifest, so the same
source yields the same snapshot. The manifest lists the interpreter and the linked directories. Both
can disappear when a cache or a Python installation is deleted; `restore` then reinstalls them from
the snapshot's files.
"""

from __future__ import annotations

import compileall
import hashlib
import json
import os
import py_compile
import re
import shutil
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from funker import __version__
from funker.backends.errors import ImageMissing, Unsupported
from funker.backends.local.builder import dockerfile_reader
from funker.backends.local.builder.build_command import run_build_command
from funker.backends.local.builder.dependencies import build_cached, copy, run, run_step
from funker.backends.local.builder.interpreters import Python, find_python
from funker.backends.local.builder.python_environment import python_with
from funker.backends.local.builder.runtime_files import installed_runtime, new_directory
from funker.backends.local.process import remove_tree
from funker.backends.local.state import NotUnderstood, StateDirectory
from funker.images.dockerfiles.stages import instructions_of_image
from funker.images.files.dockerignore import ignore_file_of
from funker.images.languages.requested_versions import (
    NODE_JS,
    PYTHON,
    RequestedVersion,
    image_request,
    version_warnings,
)
from funker.progress_log import report_progress, report_warning

if TYPE_CHECKING:
    from funker.images.source.reader import Source

#: How long `prune` keeps an unused snapshot, because a deploy may be about to use it.
UNUSED_SNAPSHOT_TTL_S = 3600.0

#: Python arguments that run a replica. A command may follow.
_REPLICA_ARGUMENTS = ("-m", "funker_runtime")
#: Format version of manifests. Up to release 0.1.0-2 they have none: `restore` upgrades them.
#: Version 3 added `inside`, the function's directory within the snapshot.
FORMAT = 3
#: Environments work with one version of Python only, because they contain compiled code.
_PYTHON_TAG = sys.implementation.cache_tag
#: Matches references to snapshots in function files.
_SNAPSHOT_REFERENCE = re.compile(rb"sha256:([0-9a-f]{64})")


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    directory: Path
    handler: str
    #: A Python interpreter with the function's requirements.
    interpreter: str
    command: list[str]
    #: The Node.js executable, for a JavaScript handler.
    node: str = ""
    #: Debian packages from `packages.txt`. The local backend doesn't install them.
    packages: tuple[str, ...] = ()
    #: Like `ENV` in an image. Missing up to release 0.3.0.
    variables: Mapping[str, str] = field(default_factory=dict)
    #: Whether the interpreter and linked directories exist. If not, `restore` reinstalls them.
    is_complete: bool = True
    #: The paths of the interpreters and linked directories, which point into the cache.
    dependencies: tuple[Path, ...] = ()

    @property
    def is_program(self) -> bool:
        """Whether replicas run a program, instead of a Python or JavaScript handler."""
        return self.command[-len(_REPLICA_ARGUMENTS) :] != [*_REPLICA_ARGUMENTS]


def without_build_options(source: Source) -> Source:
    """Return the source to copy. Raises `Unsupported` for an option that only a build uses.

    `dev` and `run` only warn, because they stand in for a swarm that has the same settings.
    """
    from funker.images.source.copied_files import check_copied_files

    flags = source.options.flags()
    # The Dockerfile still gives the command and the port.
    if not source.is_for_development and (unused := [f for f in flags if f != "--dockerfile"]):
        hint = "It builds no images. Leave the option out, or deploy to a swarm."
        raise Unsupported("local", unused[0].removeprefix("--"), hint=hint)
    # With a command, a Dockerfile is neither built nor refused.
    if source.has_custom_dockerfile and not source.is_for_development:
        ignore_file = ignore_file_of(source.location, source.dockerfile_path)
        if lines := dockerfile_reader.exclude_lines(source.dockerfile()):
            raise dockerfile_reader.DockerfileTooMuch(
                f"{source.dockerfile_path}:{lines[0]}: the local backend can't apply `--exclude`, "
                "and would deploy these files",
                hint=f"List them in {ignore_file} instead.",
            )
    if source.without_dockerfile:
        if source.dockerfile_path != source.location / "Dockerfile":
            flags.insert(0, "--dockerfile")
        plain = source.without_dockerfile()
        # Unlike the Dockerfile, a snapshot copies all files.
        copy_warnings = check_copied_files(plain, is_committed=bool(source.commit))
        for warning in (*plain.warnings, *copy_warnings):
            if warning not in source.warnings:
                report_warning(warning)
        source = replace(
            plain,
            requested_versions=_with_image_version(plain.requested_versions, source),
            port=source.port,
            is_background_worker=source.is_background_worker,
            is_for_development=source.is_for_development,
            commit=source.commit,
            subject=source.subject,
        )
    if flags:
        ignored = ", ".join(flags)
        report_warning(f"the local backend builds no images, so this is ignored: {ignored}")
    return source


def _with_image_version(
    requests: tuple[RequestedVersion, ...], source: Source
) -> tuple[RequestedVersion, ...]:
    """Ask for the Python of the Dockerfile's base image, on which a swarm would run the app."""
    instructions = instructions_of_image(source.dockerfile(), target=source.options.target)
    image = "".join(instructions[0].arguments()[:1]) if instructions else ""
    if (request := image_request(image, str(source.dockerfile_path))) is None:
        return requests
    return (request, *(each for each in requests if each.language != PYTHON))


def create_snapshot(state: StateDirectory, source: Source, *, environ: Mapping[str, str]) -> str:
    """Create the source's snapshot unless it exists, and return the hash.

    Raises a `BackendError` such as `RequirementsFailed`.
    """
    installed = _install(source, environ)
    files = source.hashed_files()
    build = {"build": source.build_command.script()} if source.build_command else {}
    text = json.dumps({"files": files, **build, **installed.manifest}, sort_keys=True)
    name = hashlib.sha256(text.encode()).hexdigest()
    with state.translate_errors():
        if not (state.code / name).exists():
            report_progress(f"copying {source.name}")
            with new_directory(state.code, name) as directory:
                copy(directory, source.files)
                _build(directory, source, installed.environ)
                _link(directory, installed.directories)
                run_build_command(
                    directory,
                    source,
                    installed.environ,
                    interpreter=installed.manifest["interpreter"],
                    python=installed.python,
                    runtime=str(installed_runtime(state) or ""),
                )
                _check(directory / source.function_dir, source, installed.environ)
                _make_read_only(directory)
        _write(state, name, installed.manifest)
    return name


def restore(state: StateDirectory, name: str, *, environ: Mapping[str, str]) -> None:
    """Reinstall the interpreter and packages of a snapshot. Raises like `create_snapshot`."""
    from funker.images.source.reader import read_source

    directory = state.code / name
    manifest = _manifest(state, name)
    leading_arguments = manifest["arguments"][: len(_REPLICA_ARGUMENTS)]
    command = manifest["arguments"][len(_REPLICA_ARGUMENTS) :]
    # Up to release 0.1.0-1, JavaScript ran without Python.
    is_node = manifest.get("node") or Path(manifest["interpreter"]).name == "node"
    source = read_source(
        directory / manifest.get("inside", ""),
        name="function",  # any valid name
        within=directory,
        handler=manifest["handler"],
        runtime="node" if is_node else None,
        command=json.dumps(command)
        if command and leading_arguments == [*_REPLICA_ARGUMENTS]
        else None,
    )
    if source.without_dockerfile:
        source = source.without_dockerfile()
    if manifest.get("linked") == []:  # the snapshot contains its packages, if it has any
        source = replace(source, build=None)
    installed = _install(source, environ)
    installed.manifest["variables"] = manifest.get("variables", {})
    if not installed.directories and "linked" in manifest:  # intact links look like own packages
        installed.manifest["linked"] = manifest["linked"]
    with state.translate_errors(), state.write_lock():
        _link(directory, installed.directories)
        _write(state, name, installed.manifest)


class _Installed(NamedTuple):
    manifest: dict[str, Any]
    #: The environment for the source's own build tools.
    environ: Mapping[str, str]
    #: Directories like `node_modules`, by the path at which the snapshot links to them.
    directories: Mapping[str, Path]
    python: Python


def _install(source: Source, environ: Mapping[str, str]) -> _Installed:
    node = ""
    directories = dict[str, Path]()
    programs = dict[str, str]()
    python = find_python(source.requested_versions, environ)
    versions: dict[str, Sequence[int]] = {PYTHON: python.version}
    if source.runtime == "node" and source.has_custom_dockerfile:
        raise dockerfile_reader.DockerfileTooMuch(
            f"{source.dockerfile_path}: no engine is here to build it",
            hint="Deploy it to a swarm; or take the Dockerfile away: a handler needs none.",
        )
    if source.needs_node:
        from funker.backends.local.builder import node_environment  # most functions need none

        is_typescript = str(source.handler_file).endswith("ts")
        node = node_environment.find_node(environ, is_typescript=is_typescript)
        versions[NODE_JS] = node_environment.version_of(node)
        environ = node_environment.with_npm(environ, node)
        if source.runtime != "node":
            programs, node = node_environment.find_programs(environ), ""
    for warning in version_warnings(source.requested_versions, versions):
        report_warning(warning, source=source.location)
    if source.build is not None and source.build.inputs is not None:
        directories = build_cached(source, source.build, environ)
    manifest: dict[str, Any] = {
        "handler": source.handler,
        "inside": source.function_dir,
        "linked": sorted(directories),
        "interpreter": python_with(source, environ=environ, programs=programs, python=python),
        "arguments": _arguments(source),
        "node": node,
        "packages": list(source.packages),
    }
    if variables := source.default_variables():
        manifest["variables"] = variables
    return _Installed(manifest, environ, directories, python)


def _build(directory: Path, source: Source, environ: Mapping[str, str]) -> None:
    """Run a build step that reads the whole source, such as a compiler."""
    step = source.build
    if step is None or step.inputs is not None:
        return
    report_progress(f"building {source.name}")
    originals = [
        file
        for file in source.files
        if file.path in {substitute.path for substitute in step.overrides}
    ]
    copy(directory, step.overrides)
    run_step(step, directory, environ)
    copy(directory, originals)


def _check(directory: Path, source: Source, environ: Mapping[str, str]) -> None:
    """Raise `RequirementsFailed` for a script with a syntax error."""
    # If the interpreter is missing, the replica reports that.
    if source.check and shutil.which(source.check.partition(" ")[0], path=environ.get("PATH")):
        command = ["/bin/sh", "-c", source.check]
        run(
            command,
            directory,
            environ,
            "the program failed its syntax check",
            f"Try it: {source.check}",
        )


def _link(directory: Path, targets: Mapping[str, Path]) -> None:
    for path, target in targets.items():
        link = directory / path
        link.parent.mkdir(parents=True, exist_ok=True)
        mode = link.parent.stat().st_mode
        link.parent.chmod(0o755)
        link.unlink(missing_ok=True)
        link.symlink_to(target)
        link.parent.chmod(mode)


def _write(state: StateDirectory, name: str, manifest: Mapping[str, Any]) -> None:
    fields = {"format": FORMAT, "funker": __version__, "python": _PYTHON_TAG, **manifest}
    state.write(state.code / f"{name}.json", json.dumps(fields), mode=0o400)


def _manifest(state: StateDirectory, name: str) -> dict[str, Any]:
    """Read a manifest. Raises `ImageMissing`, or `NotUnderstood` for a newer format."""
    try:
        manifest: dict[str, Any] = json.loads((state.code / f"{name}.json").read_text("utf-8"))
        if (format_version := manifest.get("format", 1)) not in range(1, FORMAT + 1):
            raise NotUnderstood(
                "its code", str(manifest.get("funker", "")), f"format {format_version}"
            )
        if not {"handler", "interpreter", "arguments", "packages"} <= manifest.keys():
            raise ValueError
    except OSError, ValueError, AttributeError:  # edited by hand
        raise _missing(state.code / name) from None
    return manifest


def find(state: StateDirectory, reference: str) -> str | None:
    """Return the hash of the snapshot `NAME:HASH` or `sha256:HASH`, or None.

    A hash may be shortened as in `funker ls`.
    """
    digits = reference.rpartition(":")[2]
    if not re.fullmatch(r"[0-9a-f]{12,64}", digits):
        return None
    for manifest in state.code.glob(f"{digits}*.json"):
        manifest.touch()  # keeps `prune` from removing the snapshot before it is used
        return manifest.stem
    return None


def load(state: StateDirectory, name: str) -> Snapshot:
    """Return the snapshot with this hash. Raises `ImageMissing` or `NotUnderstood`."""
    directory = state.code / name
    manifest = _manifest(state, name)
    if not directory.exists():
        raise _missing(directory)
    interpreter = str(manifest["interpreter"])
    node = str(manifest.get("node", ""))
    linked = manifest.get("linked", ["node_modules"])  # missing up to release 0.1.0-2
    links = [link for path in linked if (link := directory / path).is_symlink()]
    needed = [Path(interpreter), Path(node), *links]
    # -P: the replica must not import a function's `json.py`.
    isolated = (
        ["-P"]
        if [*manifest["arguments"][: len(_REPLICA_ARGUMENTS)]] == [*_REPLICA_ARGUMENTS]
        else []
    )
    return Snapshot(
        directory=directory / str(manifest.get("inside", "")),
        handler=str(manifest["handler"]),
        interpreter=interpreter,
        command=[interpreter, *isolated, *manifest["arguments"]],
        node=node,
        packages=tuple(manifest["packages"]),
        variables=manifest.get("variables", {}),
        is_complete=manifest.get("python") == _PYTHON_TAG and all(path.exists() for path in needed),
        dependencies=tuple(needed),
    )


def _missing(path: Path) -> ImageMissing:
    return ImageMissing(f"the function's files are missing: {path}", hint="Deploy it again.")


def prune(state: StateDirectory, used: set[str]) -> None:
    """Remove old snapshots, except those in use and those that function files reference."""
    expired = [
        manifest
        for manifest in state.code.glob("*.json")
        if manifest.stem not in used
        and time.time() - manifest.stat().st_mtime > UNUSED_SNAPSHOT_TTL_S
    ]
    if not expired:
        return
    referenced = referenced_snapshots(state)
    for manifest in expired:
        if manifest.stem not in referenced:
            manifest.unlink(missing_ok=True)
            remove_tree(state.code / manifest.stem)


def referenced_snapshots(state: StateDirectory) -> set[str]:
    """Return the hashes of the snapshots that functions and their versions reference.

    References are found by a text search, which also covers files in a newer release's format.
    """
    return {
        digest.decode()
        for file in state.functions.iterdir()
        if file.is_file()
        for digest in _SNAPSHOT_REFERENCE.findall(file.read_bytes())
    }


def _arguments(source: Source) -> list[str]:
    if source.command or not source.has_custom_dockerfile:
        return [*_REPLICA_ARGUMENTS, *source.command]
    location = str(source.dockerfile_path)
    entrypoint, command = dockerfile_reader.command(source.dockerfile(), location=location)
    return entrypoint or [*_REPLICA_ARGUMENTS, *command]


def _make_read_only(directory: Path) -> None:
    # Precompile: replicas can't write bytecode here, so each would recompile all its modules.
    compileall.compile_dir(
        directory, quiet=2, invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH
    )
    for parent, _, files in os.walk(directory, topdown=False):
        for path in (Path(parent, name) for name in files):
            if not path.is_symlink():
                path.chmod(path.stat().st_mode & 0o555)
        Path(parent).chmod(0o555)
