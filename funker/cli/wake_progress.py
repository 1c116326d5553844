"""Decides from the router's status whether `funker wake` can return. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple

from funker.protocol.conditions import OBSTACLES, message_of, summary
from funker.protocol.status import FunctionStatus
from funker.telemetry.function_conditions import one_line, start_failure


class Pending(NamedTuple):
    """Why a function or an adopted service isn't known to be ready, and to stay awake."""

    #: `unconfirmed`: the reconciler hasn't reported the hold. `failing`: its replicas can't start.
    kind: Literal["unconfirmed", "starting", "failing"]
    reason: str


def pending(name: str, functions: Mapping[str, FunctionStatus]) -> Pending | None:
    """Return None if the service is held awake and ready, and its companions are running."""
    status = functions.get(name)
    if status is None or status.wanted is None or not _is_held(status):
        return Pending("unconfirmed", "the reconciler hasn't confirmed the hold")
    for companion in (status.adopted or {}).get("needs", ()):
        if not _is_ready(state := functions.get(companion, FunctionStatus())):
            return _not_ready(state, prefix=f"it needs {companion}: ")
    return None if _is_ready(status) else _not_ready(status)


def _is_held(status: FunctionStatus) -> bool:
    """Whether the reconciler has reported a hold, or doesn't change the replica count anyway."""
    scaling = status.scaling
    if scaling is None or scaling.get("pinned") or status.routed is False:
        return True
    return bool(scaling.get("held_until"))


def _is_ready(status: FunctionStatus) -> bool:
    if not (status.wanted and status.running):
        return False
    if status.adopted and status.adopted.get("kind") == "companion":
        return status.running >= status.wanted
    has_replicas_at_router = status.http if status.adopted else status.routed
    return not has_replicas_at_router or (status.serving > 0 and not status.is_unhealthy)


def _not_ready(status: FunctionStatus, *, prefix: str = "") -> Pending:
    if failure := start_failure(status) or status.crash_loop:
        return Pending("failing", prefix + one_line(str(failure)))
    if not status.wanted and (obstacle := message_of(status.conditions, *OBSTACLES)):
        return Pending("failing", prefix + one_line(obstacle))
    default = "it is starting" if status.wanted else "it has no replicas"
    reason = status.unready or status.health_problem or summary(status.conditions) or default
    return Pending("starting", prefix + one_line(reason))
