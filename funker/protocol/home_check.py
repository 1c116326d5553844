"""Whether a replica that mounts data may load its code on its node. Pure.

Funker's constraints keep its own functions with their data. A stack deploy can start a replica
anywhere, so that replica asks the router first, with its function and its node's name.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal

from funker.protocol.conditions import message_of

HOME_QUERY = "home"


def reply(
    report: Mapping[str, Any] | None, node: str, report_age_s: float | None
) -> dict[str, Any]:
    """Return the router's reply. `report` is the reconciler's latest one about the function."""
    problem = message_of(report["conditions"], "volume") if report else ""
    if report and not problem and node in report["nodes_without_data"]:
        problem = f"its data isn't on {node}"
    return {"problem": problem, "is_checked": bool(report and node), "report_age_s": report_age_s}


def verdict(reply: Mapping[str, Any], *, uptime_s: float) -> Literal["load", "exit", "ask again"]:
    """Decide for a replica that had run for `uptime_s` when it asked.

    A report from before the replica's start may be about the previous spec, so it counts only if it
    confirms the very node. A refused replica exits, because a later report may be about the next.
    """
    is_current = reply["report_age_s"] is not None and reply["report_age_s"] < uptime_s
    if reply["problem"]:
        return "exit" if is_current else "ask again"
    return "load" if is_current or reply["is_checked"] else "ask again"
