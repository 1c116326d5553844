"""Triggers that call a function automatically: cron schedules and event subscriptions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator

from funker.spec.attachments import Value
from funker.spec.parse.values import as_texts
from funker.spec.policies.schedule import Schedule
from funker.spec.settings_table import Missed


def _check_schedule(text: str) -> str:
    if text:
        Schedule(text)
    return text


def _split(texts: str | Iterable[str]) -> tuple[str, ...]:
    """Split comma-separated patterns, such as `orders.*,users.created`, and drop duplicates."""
    texts = as_texts(texts, field="subscribe")
    words = (word.strip() for text in texts for word in text.split(","))
    return tuple(dict.fromkeys(filter(None, words)))


class Triggers(Value):
    """Schedules and events that call a function. Raises `SpecError`."""

    #: See `funker.spec.policies.schedule` for the syntax. Empty for no schedule.
    schedule: Annotated[str, AfterValidator(_check_schedule)] = ""
    #: Whether a run may start before the previous one has finished. Otherwise the run waits, and
    #: counts as missed.
    overlap: bool = False
    #: How to catch up after missed runs: with one run, all of them, or none.
    missed: Missed = "one"
    #: Patterns of the event types that the function subscribes to.
    subscribe: Annotated[tuple[str, ...], BeforeValidator(_split)] = ()

    def with_subscriptions(self, patterns: Iterable[str]) -> Triggers:
        """Return a copy that also subscribes to these patterns."""
        return Triggers(**{**dict(self), "subscribe": (*self.subscribe, *patterns)})
