"""Named volumes on this machine: directories that no command deletes.

`funker_runtime.storage.volumes` mounts them at their targets, where the machine allows that.
"""

from __future__ import annotations

import json
import socket
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from funker.backends.errors import DeployFailed, MissingResource, Unsupported
from funker.backends.local.builder import runtime_files
from funker.backends.local.builder.snapshot import Snapshot
from funker.backends.local.state import StateDirectory
from funker.backends.models import VolumeReport
from funker.spec import FunctionSpec, Mount
from funker.spec.attachments import volume_variables
from funker_runtime.storage import volumes


def directory_of(state: StateDirectory, mount: Mount) -> Path:
    return Path(mount.volume_options.get("device") or state.volumes / mount.source)


def require(state: StateDirectory, spec: FunctionSpec) -> None:
    """Raise `Unsupported` or `MissingResource` unless this machine can provide each mount."""
    for mount in spec.mounts:
        if not mount.works_without_docker:
            hint = (
                f"It has only named volumes without a driver, like `source=NAME,target="
                f"{mount.target}`. A local function sees this machine's files, and `--writable` "
                "lets calls write to them."
            )
            raise Unsupported("local", "mount", hint=hint)
        if mount.volume_options and not (directory := directory_of(state, mount)).is_dir():
            raise MissingResource(f"the volume {mount.source} needs the directory {directory}")


def variables(state: StateDirectory, spec: FunctionSpec) -> dict[str, str]:
    """Create missing volumes, and return the variables that override those of the spec.

    Raises `StateUnusable`.
    """
    if not spec.mounts:
        return {}
    mounted = _volumes(state, spec)
    with state.translate_errors():
        for mount in spec.mounts:
            if not mount.volume_options:
                directory_of(state, mount).mkdir(parents=True, exist_ok=True)
    writable = [*spec.writable, *(volume.directory for volume in mounted if not volume.read_only)]
    paths = {
        name: str(directory_of(state, mount))
        for name, mount in volume_variables(spec.mounts).items()
    }
    return {**paths, volumes.VARIABLE: json.dumps(mounted), "FUNKER_WRITABLE": ":".join(writable)}


def command(spec: FunctionSpec, image: Snapshot, arguments: Sequence[str]) -> list[str]:
    """Return the command that mounts the volumes, and then runs `arguments`. Needs `variables`."""
    launcher = [image.interpreter, "-P", "-B", "-m", volumes.__name__] if spec.mounts else []
    return [*launcher, *arguments]


def needs_copy(state: StateDirectory, spec: FunctionSpec) -> bool:
    """Whether a volume is inside the function's directory, which must then be a copy."""
    return any(volume.path_in_app for volume in _volumes(state, spec))


def check_targets(
    state: StateDirectory, spec: FunctionSpec, image: Snapshot, *, deployed: Sequence[Mount]
) -> list[str]:
    """Try the mounts, and return warnings about those that this machine doesn't allow.

    Raises `DeployFailed` if such a target exists, because writes would then miss the volume without
    an error. Mounts that are already `deployed` only warn, so that restarts and rollbacks work.
    """
    if not spec.mounts:
        return []
    try:
        output = subprocess.check_output(
            command(spec, image, []),
            cwd=image.directory,
            env=runtime_files.subprocess_environment(state, image.interpreter, image.directory)
            | variables(state, spec),
        )
    except (OSError, subprocess.CalledProcessError) as error:
        raise DeployFailed(f"can't try the mounts of {spec.name}: {error}") from error
    unmounted = [mount for mount in spec.mounts if mount.target in json.loads(output)]
    for mount in unmounted:
        if mount not in deployed and Path(mount.target).exists():
            raise DeployFailed(
                f"the volume {mount.source} can't be mounted at {mount.target}, so the function "
                "would use this machine's directory instead",
                hint="Choose a target that doesn't exist on this machine.",
            )
    names = {mount.target: name for name, mount in volume_variables(spec.mounts).items()}
    return [
        f"the volume {mount.source} isn't at {mount.target}"
        f"{', and not read-only' if mount.read_only else ''}: this machine allows no user "
        "namespaces, or the target would hide files that the function needs. Use the directory "
        f"in the variable {names.get(mount.target, volumes.VARIABLE)}"
        for mount in unmounted
    ]


def reports(state: StateDirectory, specs: Iterable[FunctionSpec]) -> list[VolumeReport]:
    """Return the volumes that functions mount, and those that removed functions have left."""
    users: dict[tuple[str, Path], set[str]] = {
        (path.name, path): set() for path in state.volumes.glob("*/")
    }
    for spec in specs:
        for mount in spec.mounts:
            users.setdefault((mount.source, directory_of(state, mount)), set()).add(spec.name)
    return [
        VolumeReport(
            name=name,
            homes=(socket.gethostname(),),
            users=tuple(sorted(names)),
            status="ok" if directory.is_dir() else "missing",
            directory=str(directory),
        )
        for (name, directory), names in sorted(users.items())
    ]


def _volumes(state: StateDirectory, spec: FunctionSpec) -> list[volumes.Volume]:
    return [
        volumes.Volume(str(directory_of(state, mount)), mount.target, mount.read_only)
        for mount in spec.mounts
    ]
