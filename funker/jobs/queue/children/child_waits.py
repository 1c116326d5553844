"""Decides when the end of a child job resumes its suspended parent. Pure.

When a handler suspends its job, it puts each open child into a *group*, which says how it waits:

    (empty)             this child's end may end a wait. The default, and always safe
    none                no branch waits for it
    all:N               a wait ends once all children of the group have ended
    all_or_failure:N    the same, or as soon as one of them has failed

Invariants:
- Each suspension sets the groups of all open children anew.
- A group only postpones a resumption. The next call gets all outcomes, in the order of their times.
"""

from __future__ import annotations

import json
import re

UNAWAITED = "none"
#: A replay costs time for each child. So while other children are open, a single child resumes
#: the parent no sooner than this long after its last call began, and their ends share a replay.
DELAY_PER_OPEN_CHILD_S = 0.005
MAX_DELAY_S = 30.0

_is_group = re.compile(r"|none|(all|all_or_failure):\d{1,9}").fullmatch


def read_groups(body: bytes) -> dict[str, str]:
    """Return the groups in a pause's body, by step name. Invalid ones count as the default.

    The body has a line for each name. It may end with a tab and `{"version": 1, "groups": […]}`,
    which has an item for each of these lines.
    """
    names, _, extension = body.decode(errors="replace").partition("\n\t")
    try:
        fields = json.loads(extension)
        if fields["version"] == 1 and all(map(_is_group, fields["groups"])):
            return dict(zip(names.split("\n"), fields["groups"], strict=True))
    except ValueError, LookupError, TypeError, RecursionError:
        pass
    return {}


def resume_at(
    group: str,
    now: float,
    *,
    has_succeeded: bool,
    is_group_open: bool,
    open_children: int,
    started_at: float | None,
) -> float | None:
    """Return when a parent resumes because a child in this group has ended, or None if it doesn't.

    `is_group_open` is whether another child of the group is unfinished. `started_at` is when the
    parent's last call began.
    """
    if group == UNAWAITED:
        return None
    if group:
        if not is_group_open:
            return now
        if has_succeeded or not group.startswith("all_or_failure"):
            return None
    delay_s = min(DELAY_PER_OPEN_CHILD_S * open_children, MAX_DELAY_S)
    return max(now, min(started_at or now, now) + delay_s)
