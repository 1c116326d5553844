"""Refuses an image's `VOLUME` that would be a new, empty volume in each replica. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable

from funker.spec import FunctionSpec, disposable
from funker.spec.environments import temporary_owner
from funker.spec.parse.values import SpecError


def unmounted(spec: FunctionSpec, volumes: Iterable[str]) -> list[str]:
    """Return those of the image's volumes whose data would be lost without the user's consent.

    A mount above or below the path doesn't count: Docker still creates an anonymous volume there.
    """
    mounted = {
        disposable.normalized(mount.target)
        for mount in spec.mounts
        if mount.source or mount.type == "tmpfs" or mount.read_only
    }
    without_data = (*disposable.TRANSIENT_PATHS, *disposable.paths_of(spec.labels))
    paths = {*map(disposable.normalized, volumes)} - mounted
    return sorted(path for path in paths if not disposable.is_below(path, without_data))


def require_mounts(
    spec: FunctionSpec, volumes: Iterable[str], *, is_deployed: bool, is_in_file: bool
) -> None:
    """Raise `SpecError` for unmounted volumes. Those of `dev` and `run` needn't last."""
    paths = unmounted(spec, volumes)
    if not paths or temporary_owner(spec.labels):
        return
    mounts = [f"source={_volume_name(spec, path)},target={path}" for path in paths]
    if is_in_file:
        keep = f"mounts: {json.dumps(mounts)}"
    else:
        keep = " ".join(f"--mount {mount}" for mount in mounts)
    discard = disposable.setting(spec.labels, paths, is_in_file=is_in_file)
    hint = f"To keep the data, add `{keep}`. If it may be lost, add `{discard}`."
    if is_deployed:
        hint += " A new volume is empty, so first copy the running replica's data with `docker cp`."
    problem = (
        f"the image of {spec.name} has VOLUME {' '.join(paths)} without a named volume, so each "
        "restart or deploy would delete the data there"
    )
    raise SpecError("mount", problem, hint=hint)


def _volume_name(spec: FunctionSpec, path: str) -> str:
    return re.sub(r"[^\w.-]", "-", spec.name + path, flags=re.ASCII)
