"""Gives functions and adopted services a floor during their awake hours and their holds. Pure.

A running function also gets one while only its replica protects a volume from a prune, and it
keeps all its replicas while they have a database that is on no volume.
A floor counts as use, so the idle time begins when it ends. Times are Unix times in seconds.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.backends.models import DeployedFunction
from funker.protocol.status import FunctionStatus, ReplicaStatus
from funker.reconciler.autoscaling.recommender import NO_FLOOR, Floor
from funker.spec.parse.values import rfc3339, utc_datetime
from funker.spec.policies.awake_hours import is_within
from funker.spec.unsaved_databases import unsaved_databases


class KeepAwake:
    def __init__(self) -> None:
        #: When each hold of `funker wake` ends, by name.
        self.holds: Mapping[str, float] = {}
        self._functions: dict[str, DeployedFunction] = {}
        self._may_have_floor: set[str] = set()
        #: The replicas that have reported databases, by function.
        self._with_databases: dict[str, list[ReplicaStatus]] = {}

    def on_status(self, functions: Mapping[str, FunctionStatus]) -> None:
        self._with_databases = {
            name: replicas
            for name, status in functions.items()
            if (replicas := [replica for replica in status.replicas if replica.databases])
        }

    def observe(self, function: DeployedFunction) -> None:
        self._functions[function.name] = function
        if function.spec.awake_hours or function.has("unprotected"):
            self._may_have_floor.add(function.name)
        else:
            self._may_have_floor.discard(function.name)

    def forget(self, name: str) -> None:
        del self._functions[name]
        self._may_have_floor.discard(name)

    def floors(self, unix: float) -> dict[str, Floor]:
        names = {*self._may_have_floor, *self.holds, *self._with_databases} & self._functions.keys()
        return {name: max(self._floor(name, unix), self._database_floor(name)) for name in names}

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

    def _database_floor(self, name: str) -> Floor:
        function = self._functions[name]
        databases = unsaved_databases(function.spec, self._with_databases.get(name, ()))
        if not (databases and function.wanted) or function.spec.isolation == "container":
            return NO_FLOOR
        return Floor(function.wanted, f"its database {databases[0].path} is on no volume")

    def _floor(self, name: str, unix: float) -> Floor:
        function = self._functions[name]
        if not (fields := self.report(name, unix)):
            must_stay = function.has("unprotected") and function.wanted
            return Floor(1, "its volumes aren't safe during sleep") if must_stay else NO_FLOOR
        replicas = function.adopted.settings.awake_replicas if function.adopted else 1
        if until := fields.get("held_until"):
            end = rfc3339(utc_datetime(until), "seconds")
            return Floor(replicas, f"`funker wake` keeps it awake until {end}")
        return Floor(replicas, f"its awake hours are {fields['awake_hours']}")
