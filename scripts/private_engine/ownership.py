"""Decides whether the scripts may start and remove a controller on an engine.

Tests run `funker up --reset` and `funker down`, and prune images. They get an engine only from
`require_disposable`, which fails closed: an engine that can't be inspected counts as in use.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from private_engine import api, surroundings
from private_engine.errors import LabError, NotAllowed

#: Begins the name, or the key of a label, of everything that Funker creates in an engine.
PREFIX = "funker"
#: The label of function images. Images without it, such as base images, are never pruned.
FUNCTION_IMAGE_LABEL = "funker.base"
#: Objects that an error names.
MAX_LISTED = 5


def require_disposable(address: str, *, is_named: bool = False) -> None:
    """Raise NotAllowed unless the scripts may change everything of Funker on this engine.

    A lab's engine qualifies unless a controller or function runs there. Any other engine qualifies
    only if the user has named it, and it has nothing of Funker.
    """
    if surroundings.is_lab(address):
        found = funker_objects(address, kinds=("service",))
        hint = "run `scripts/lab down`, or set FUNKER_LAB_DIR to the directory of another lab"
    elif is_named:
        found = funker_objects(address)
        hint = (
            "use an engine without Funker, or start a private one: scripts/lab up --private-engine"
        )
    else:
        raise NotAllowed(
            f"no lab's engine runs at {address}",
            hint='run scripts/test, or `scripts/lab up` and eval "$(scripts/lab env)"',
        )
    if found:
        more = f" and {len(found) - MAX_LISTED} more" if len(found) > MAX_LISTED else ""
        listed = ", ".join(found[:MAX_LISTED])
        raise NotAllowed(f"Funker is in use at {address}: it has {listed}{more}", hint=hint)


def is_disposable(address: str) -> bool:
    """Whether `require_disposable` accepts the engine if the user names it."""
    try:
        require_disposable(address, is_named=True)
    except NotAllowed:
        return False
    return True


def funker_objects(
    address: str,
    kinds: tuple[str, ...] = ("service", "secret", "config", "volume", "network", "image"),
) -> list[str]:
    """Describe each of Funker's objects in the engine, like "service funker_router".

    Raises NotAllowed if the engine can't be inspected.
    """
    if not address.startswith("unix://"):
        raise NotAllowed(
            f"{address} isn't an engine of this machine", hint="name a socket, like unix:///PATH"
        )
    socket = Path(address.removeprefix("unix://"))
    try:
        return [f"{kind} {name}" for kind in kinds for name in _names(socket, kind)]
    except (OSError, LabError) as error:
        raise NotAllowed(
            f"the engine at {address} can't be inspected: {error}",
            hint="name an engine that is running and manages a swarm",
        ) from error


def _names(socket: Path, kind: str) -> list[str]:
    if kind == "image":
        return [
            (image.get("RepoTags") or [image["Id"]])[0]
            for image in api.get(socket, "/images/json")
            if FUNCTION_IMAGE_LABEL in (image.get("Labels") or {})
        ]
    listed = api.get(socket, f"/{kind}s")
    if kind == "volume":
        listed = listed["Volumes"] or []
    specs = [item.get("Spec", item) for item in listed]
    return [spec["Name"] for spec in specs if _is_of_funker(spec)]


def _is_of_funker(spec: dict[str, Any]) -> bool:
    return any(word.startswith(PREFIX) for word in (spec["Name"], *(spec.get("Labels") or {})))
