"""Something that limits what Funker does with an adopted service. Pure."""

from __future__ import annotations

from typing import NamedTuple


class Finding(NamedTuple):
    #: A clause about the service, without its name or a full stop: "it publishes port 80".
    problem: str
    #: What to do, as a sentence without a full stop. Empty if nothing helps.
    fix: str = ""

    def __str__(self) -> str:
        return f"{self.problem}. {self.fix}" if self.fix else self.problem
