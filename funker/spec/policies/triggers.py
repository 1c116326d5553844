"""What calls a function without a caller: schedules and events."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator

from funker.spec.attachments import Value
from funker.spec.policies.schedule import Schedule
from funker.spec.settings_table import Missed


def _check_schedule(text: str) -> str:
    if text:
        Schedule(text)
    return text


def _split(texts: str | Iterable[str]) -> tuple[str, ...]:
    """Split `orders.*,users.created`, or several such texts."""
    texts = [texts] if isinstance(texts, str) else texts
    words = (word.strip() for text in texts for word in text.split(","))
    return tuple(dict.fromkeys(filter(None, words)))


class Triggers(Value):
    """Schedules and events that call a function. Raises `SpecError`."""

    #: See `funker.spec.policies.schedule`. Empty: never.
    schedule: Annotated[str, AfterValidator(_check_schedule)] = ""
    #: Whether a run may start before the previous one has ended. Otherwise the run waits, and
    #: counts as missed.
    overlap: bool = False
    #: How to catch up after missed runs: with one run, all of them, or none.
    missed: Missed = "one"
    #: Patterns of event types.
    subscribe: Annotated[tuple[str, ...], BeforeValidator(_split)] = ()

    def subscribed(self, patterns: Iterable[str]) -> Triggers:
        """Return a copy with more patterns."""
        return Triggers(**{**dict(self), "subscribe": (*self.subscribe, *patterns)})
