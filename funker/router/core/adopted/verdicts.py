"""Combines the gateways' verdicts on adopted services into one for each service. Pure.

A service may sleep only if every Traefik that has asked for its routes lets it.
"""

from __future__ import annotations

import json
from typing import NamedTuple

from funker.protocol.messages import Judged
from funker.protocol.upstreams import CLEARED, IGNORED, OBJECTED, PROVIDER_TIMEOUT_S, Verdict


class _Repeated(NamedTuple):
    """A verdict, with the times of its first and its latest report."""

    verdict: Verdict
    first_at: float
    last_at: float

    @property
    def counts(self) -> bool:
        return self.last_at - self.first_at >= self.verdict.delay_s

    @property
    def severity(self) -> tuple[bool, bool, bool]:
        is_refusal = self.verdict.kind != CLEARED
        return is_refusal, self.counts, self.verdict.kind == OBJECTED


class Verdicts:
    def __init__(self) -> None:
        #: By the service's name and Traefik's address.
        self._latest: dict[tuple[str, str], _Repeated] = {}

    def on_report(self, report: Judged, now: float) -> None:
        try:
            by_service = json.loads(report.body or b"{}")
            verdicts = {name: Verdict.from_json(fields) for name, fields in by_service.items()}
        except ValueError, TypeError, AttributeError, RecursionError:
            return  # without verdicts, no service falls asleep
        for name, verdict in verdicts.items():
            previous = self._latest.get((name, report.proxy))
            first_at = now
            if previous is not None and previous.verdict.kind == verdict.kind:
                # One that already counts must not start over, because it is reported differently.
                first_at = now - verdict.delay_s if previous.counts else previous.first_at
            self._latest[name, report.proxy] = _Repeated(verdict, first_at, now)

    def current(self, now: float) -> dict[str, Verdict]:
        """Return each service's worst verdict. Omits a service if that one doesn't count yet."""
        self._expire(now)
        by_severity = sorted(self._latest.items(), key=lambda item: item[1].severity)
        worst = {
            name: repeated
            for (name, _), repeated in by_severity
            if repeated.verdict.kind != IGNORED
        }
        return {name: repeated.verdict for name, repeated in worst.items() if repeated.counts}

    def judged_by(self, now: float) -> dict[str, list[str]]:
        """Return the addresses of the Traefiks that have a verdict on each service."""
        self._expire(now)
        addresses: dict[str, list[str]] = {}
        for name, address in self._latest:
            addresses.setdefault(name, []).append(address.removeprefix("::ffff:"))
        return addresses

    def _expire(self, now: float) -> None:
        self._latest = {
            key: repeated
            for key, repeated in self._latest.items()
            if now < repeated.last_at + PROVIDER_TIMEOUT_S
        }
