"""The periodic health check of a web server that is ready (FUNKER_HEALTH_INTERVAL)."""

from __future__ import annotations

import threading
from collections.abc import Callable

from funker.protocol.defaults import UNHEALTHY_AFTER_FAILURES
from funker_runtime.handlers.web.readiness import ReadinessProbe

#: The longest interval while the server is unhealthy, so that it isn't replaced after a recovery.
RECOVERY_INTERVAL_S = 2.0


def run(
    probe: ReadinessProbe,
    port: int,
    *,
    interval_s: float,
    stopping: threading.Event,
    report: Callable[[int, str], None],
) -> None:
    """Check the server until it is `stopping`.

    `report` gets the number of consecutive failures and the problem: after each failed check, after
    the next passed one, and at the start, since this replica's previous server may have failed.
    """
    report(0, "")
    failures = 0
    recovery_interval_s = min(interval_s, RECOVERY_INTERVAL_S)
    while not stopping.wait(
        interval_s if failures < UNHEALTHY_AFTER_FAILURES else recovery_interval_s
    ):
        result = probe.send(port)
        if not probe.passes(result):
            failures += 1
            problem = f"returns status {result.status}" if result.status else "doesn't respond"
            report(failures, f"{probe.path} {problem}")
        elif failures:
            failures = 0
            report(0, "")
