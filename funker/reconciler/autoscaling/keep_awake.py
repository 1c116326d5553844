"""Gives functions and adopted services a floor during their awake hours and their holds. Pure.

A floor counts as use, so the idle time begins when it ends. Times are Unix times in seconds.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from funker.backends.models import DeployedFunction
from funker.reconciler.autoscaling.recommender import NO_FLOOR, Floor
from funker.spec.parse.values import rfc3339, utc_datetime
from funker.spec.policies.awake_hours import is_within


class KeepAwake:
    def __init__(self) -> None:
        #: When each hold of `funker wake` ends, by name.
        self.holds: Mapping[str, float] = {}
        self._functions: dict[str, DeployedFunction] = {}
        self._with_hours: set[str] = set()
        #: The names whose latest floor came from here. The autoscaler keeps it until it is reset.
        self._raised: set[str] = set()

    def observe(self, function: DeployedFunction) -> None:
        self._functions[function.name] = function
        if function.spec.awake_hours:
            self._with_hours.add(function.name)
        else:
            self._with_hours.discard(function.name)

    def forget(self, name: str) -> None:
        del self._functions[name]
        self._with_hours.discard(name)

    def floors(
        self, others: Iterable[tuple[str, Floor]], unix: float
    ) -> Iterator[tuple[str, Floor]]:
        """Yield the other floors, raised where needed, and then those of the remaining functions.

        `others` is consumed one at a time, because a companion's floor depends on the decisions for
        the services before it.
        """
        names = {*self._with_hours, *self.holds, *self._raised} & self._functions.keys()
        own = {name: self._floor(name, unix) for name in sorted(names)}
        self._raised = {name for name, floor in own.items() if floor.replicas}
        for name, floor in others:
            yield name, max(floor, own.pop(name, NO_FLOOR))
        yield from own.items()

    def report(self, name: str, unix: float) -> dict[str, Any]:
        """Return the fields of `scaling` that say what keeps the function awake now."""
        function = self._functions[name]
        fields: dict[str, Any] = {}
        if function.spec.scale is None or function.pinned or not function.routed:
            return fields
        if (until := self.holds.get(name, 0.0)) > unix:
            fields["held_until"] = until
        if (hours := function.spec.awake_hours) and is_within(hours, unix):
            fields["awake_hours"] = hours
        return fields

    def _floor(self, name: str, unix: float) -> Floor:
        if not (fields := self.report(name, unix)):
            return NO_FLOOR
        function = self._functions[name]
        assert function.spec.scale is not None
        # A companion has no load by which it could scale up.
        is_companion = function.adopted and function.adopted.settings.kind == "companion"
        replicas = function.spec.scale.max if is_companion else 1
        if until := fields.get("held_until"):
            end = rfc3339(utc_datetime(until), "seconds")
            return Floor(replicas, f"`funker wake` keeps it awake until {end}")
        return Floor(replicas, f"its awake hours are {fields['awake_hours']}")
