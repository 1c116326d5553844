"""Measures the engine's container start rate, with services that exit by themselves.

The services have the image and the settings of a function. The rate at which the engine starts them
is the floor.
"""

from __future__ import annotations

import time

from benchmarks.rig.controller import Router
from benchmarks.rig.events import event_rate
from benchmarks.rig.swarm import Rig

SLEEP = "sleep"
IMPORTS = "imports"
#: Seconds that the sleeping service lives.
LIFETIME_S = 0.2
ONE_SHOTS = {
    SLEEP: ["sleep", f"{LIFETIME_S}"],
    IMPORTS: ["python3", "/app/imports.py"],
}
DESCRIPTIONS = {
    SLEEP: "starts of a one-shot that sleeps",
    IMPORTS: "starts of a one-shot that imports zmq and json",
}
#: Targets: ratios to the floor's rate.
MIN_RATIOS = {SLEEP: 0.85, IMPORTS: 0.95}
#: Seconds at the start of a turn that don't count, because the first replicas all start at once.
RAMP_S = 3.0


def create(rig: Rig, *, router: Router | None = None) -> None:
    """Create the services, without replicas.

    They need the function's router, because mounting the router's secret costs the engine time at
    each start.
    """
    for name, command in ONE_SHOTS.items():
        rig.one_shot(name, command, router=router)


def starts_per_second(rig: Rig, name: str, *, replicas: int, seconds: float) -> float:
    """Return the starts per second of a service over so many seconds, after the ramp."""
    rig.scale(name, replicas)
    time.sleep(RAMP_S + seconds)
    ended = time.time()
    rig.scale(name, 0)
    return event_rate([at for at in rig.events.starts(name) if ended - seconds <= at < ended])
