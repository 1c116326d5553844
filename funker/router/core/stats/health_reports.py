"""Health reports from job service processes, which also serve as their heartbeats. Pure."""

from __future__ import annotations

import json

from funker.protocol.conditions import Condition
from funker.protocol.errors import ProtocolError

#: A process's report is dropped when another process reports and it is older than this.
REPORT_TTL_S = 30.0


class JobServiceHealth:
    def __init__(self) -> None:
        # The time and contents of each process's last report.
        self._reports: dict[bytes, tuple[float, list[Condition]]] = {}

    def update(self, peer: bytes, text: str, now: float) -> None:
        """Parse and store a report. Raises `ProtocolError` if it is malformed."""
        try:
            # A job service up to release 0.4.0 sends no messages. It still runs during `funker up`.
            reports = [Condition.from_json(each) for each in json.loads(text) if "why" not in each]
        except (ValueError, TypeError, AttributeError, RecursionError) as error:
            raise ProtocolError(f"QUERY: not a list of health reports: {error!r}") from None
        # A pause applies to all processes, so only the latest report says whether it has ended.
        recent = {
            sender: (at, [report for report in earlier if report.kind != "paused"])
            for sender, (at, earlier) in self._reports.items()
            if now < at + REPORT_TTL_S
        }
        self._reports = {**recent, peer: (now, reports)}

    def age_s(self, now: float) -> float | None:
        """Return the seconds since the last report, or None if there has been none."""
        ages = [now - at for at, _ in self._reports.values()]
        return round(min(ages), 1) if ages else None

    def conditions(self) -> list[Condition]:
        """Return the reports with the ages that their senders have observed.

        They don't age here: a killed process can't report that its problem has ended.
        """
        return [report for _, reports in self._reports.values() for report in reports]
