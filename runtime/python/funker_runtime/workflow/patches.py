"""Decides the answers of `funker.patched`. Pure. node/patches.mjs has the same rules.

A job has passed a place if its journal goes on after it. An answer is recorded in the transaction
that records anything later, so a journal that goes on without one comes from code without the call.
"""

from __future__ import annotations

from collections.abc import Mapping

from funker.protocol.errors import FunkerError


class Patches:
    """The answers in one run of a handler. Not thread-safe."""

    def __init__(self, recorded: Mapping[str, bool] | None) -> None:
        """`recorded` is None if the job service can't store patches."""
        self._answers = None if recorded is None else dict(recorded)
        self._unrecorded: dict[str, bool] = {}

    def answer(self, name: str, *, is_live: bool) -> bool:
        """Return a patch's answer, given `Replay.is_live`. Raises `FunkerError`."""
        if self._answers is None:
            raise FunkerError(
                "`funker.patched` needs a later release of the controller. Upgrade it with "
                "`funker up`. Then run `funker jobs retry`"
            )
        if name not in self._answers:
            self._answers[name] = self._unrecorded[name] = is_live
        return self._answers[name]

    def take_unrecorded(self) -> dict[str, bool]:
        """Return the answers that the next request must record."""
        unrecorded, self._unrecorded = self._unrecorded, {}
        return unrecorded
