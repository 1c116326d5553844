"""Conditions in the forms that tests need most."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.protocol.conditions import OBSTACLES, Condition, causes, message_of, summary
from funker.protocol.status import conditions_from_json


def reported(**messages: str) -> dict[str, Any]:
    """Return the field `conditions` of a function's entry, given the messages by kind."""
    found = (cause for kind, message in messages.items() for cause in causes(kind, message))
    return {"conditions": [cause.to_json() for cause in found]}


def problem_of(entry: Mapping[str, Any]) -> str:
    """Return the `problem` that commands would show for a function's entry in a snapshot."""
    return summary(conditions_from_json(entry))


def obstacle_of(entry: Mapping[str, Any]) -> str:
    return message_of(conditions_from_json(entry), *OBSTACLES)


def failure(kind: str, message: str = "", subject: str = "", age_s: float = 60.0) -> Condition:
    """Return a condition as the reconciler or the job service reports it."""
    return Condition("bad", kind, message or f"the {kind} fails", "repair it", subject, age_s)
