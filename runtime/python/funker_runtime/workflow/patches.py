"""Decides the answers of `funker.patched`. Pure. node/patches.mjs has the same rules.

A job has passed a place if its journal goes on after it. An answer is recorded in the transaction
that records anything later, so a journal that goes on without one comes from code without the call.
"""

from __future__ import annotations

from collections.abc import Mapping

from funker.protocol.errors import FunkerError


class Patches:
    """The answers in one run of a handler. Not thread-safe."""

    def __init__(
        self, recorded: Mapping[str, bool] | None, required: Mapping[str, str] | None = None
    ) -> None:
        """The arguments are as in `jobs_api.Journal`. `recorded` is None for an old job service."""
        self._answers = None if recorded is None else dict(recorded)
        self._required = required or {}
        self._asked: set[str] = set()
        self._unrecorded: dict[str, bool] = {}

    def answer(self, name: str, *, is_live: bool) -> bool:
        """Return a patch's answer, given `Replay.is_live`. Raises `FunkerError`."""
        if self._answers is None:
            raise FunkerError(
                "`funker.patched` needs a later release of the controller. Upgrade it with "
                "`funker up`. Then run `funker jobs retry`"
            )
        # A true answer is sent again, because `jobs retry` may have erased which image got it.
        if name not in self._asked and self._answers.get(name, True):
            self._unrecorded[name] = self._answers.setdefault(name, is_live)
        self._asked.add(name)
        return self._answers[name]

    def unasked_error(self) -> str:
        """Return the error for a required patch that the handler hasn't asked for, or ""."""
        return next(
            (error for name, error in self._required.items() if name not in self._asked), ""
        )

    def take_unrecorded(self) -> dict[str, bool]:
        """Return the answers that the next request must record."""
        unrecorded, self._unrecorded = self._unrecorded, {}
        return unrecorded
