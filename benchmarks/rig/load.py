"""Runs many concurrent callers, and collects the results of their calls."""

from __future__ import annotations

import math
from dataclasses import dataclass

from benchmarks.rig.controller import Router
from benchmarks.rig.swarm import Rig


@dataclass(frozen=True)
class Load:
    """Times are Unix times. No call started after `ended`."""

    began: float
    ended: float
    #: The arrival of each correct result.
    results: list[float]
    #: Calls without the correct result, by reason.
    failed: dict[str, int]
    #: Callers whose last call never returned.
    stuck: int
    #: CPU time of the callers' process.
    cpu_seconds: float

    @property
    def errors(self) -> int:
        return sum(self.failed.values()) + self.stuck

    @property
    def success_percent(self) -> float:
        """The percentage of calls that succeeded."""
        return 100 * len(self.results) / (len(self.results) + self.errors)

    @property
    def results_per_second(self) -> float:
        """Results before `ended`, divided by the whole time."""
        return len(self.between(self.began, self.ended)) / (self.ended - self.began)

    def between(self, begin: float, end: float) -> list[float]:
        """Return the results in this period."""
        return [at for at in self.results if begin <= at < end]


def offer(
    rig: Rig,
    name: str,
    *,
    callers: int,
    seconds: float,
    calls: float = math.inf,
    router: Router | None = None,
    original: str = "",
) -> Load:
    """Let many callers call the function for so many seconds.

    `calls` limits the total.
    """
    limits = (callers, seconds, calls)
    result = rig.run("load.py", rig.full_name(name), *limits, router=router, original=original)
    return Load(**result)


def offer_to_original(rig: Rig, *, callers: int, replicas: int, seconds: float, delay: int) -> Load:
    """Offer the same load to the original funker: a program of a few lines.

    The swarm restarts the program `delay` seconds after each end, as users of the original did.
    """
    name = f"original-{delay}"
    image = rig.original_image()
    rig.one_shot(
        name,
        ["python3", "/app/original.py"],
        replicas=replicas,
        image=image,
        env=["PYTHONPATH=/original"],
        delay=delay,
    )
    load = offer(rig, name, callers=callers, seconds=seconds, original=image)
    rig.scale(name, 0)
    return load
