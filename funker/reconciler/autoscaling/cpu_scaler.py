"""Follows what all services use, and gives floors to those with a CPU target. Pure."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any

from funker.backends.models import DeployedFunction, Measurement
from funker.protocol.status import FunctionStatus
from funker.reconciler.autoscaling.cpu_rule import CpuRule
from funker.reconciler.autoscaling.recommender import Floor
from funker.reconciler.autoscaling.saturation import describe_saturation
from funker.reconciler.autoscaling.usage import STALE_AFTER_S, Load, Usage, Windows


class CpuScaler:
    """Times are seconds on a monotonic clock."""

    def __init__(self, windows: Windows) -> None:
        self._windows = windows
        self._measured_at = -math.inf
        self._sleep_memory: Mapping[str, int] = {}
        #: Only of the services that have replicas.
        self._usages: dict[str, Usage] = {}
        self._rules: dict[str, CpuRule] = {}

    def observe(self, function: DeployedFunction) -> None:
        name, target = function.name, function.spec.cpu_target
        if target is None or function.pinned:
            self.forget(name)
        else:
            rule = self._rules.setdefault(name, CpuRule(target, self._windows))
            rule.target, rule.limit = target, function.spec.limit_cpu

    def forget(self, name: str) -> None:
        self._rules.pop(name, None)

    def on_measurement(self, measurement: Measurement, now: float) -> set[str]:
        """Return the services whose status has changed, although they may be asleep."""
        is_new = measurement.at != self._measured_at
        changed = set()
        if is_new:
            changed = self._usages.keys() - measurement.replicas.keys()
            changed |= measurement.sleep_memory.keys() - self._sleep_memory.keys()
            self._measured_at = measurement.at
            self._sleep_memory = measurement.sleep_memory
            self._usages = {
                name: self._usages.get(name) or Usage(self._windows)
                for name in measurement.replicas
            }
            for name, readings in measurement.replicas.items():
                self._usages[name].add(readings, measurement.at)
        if is_new or now - measurement.at > STALE_AFTER_S:
            for usage in self._usages.values():
                usage.evaluate(now)
        return changed

    def floors(self, count_of: Callable[[str], int | None], now: float) -> dict[str, Floor]:
        """`count_of` returns the replica count that the autoscaler has set."""
        return {
            name: rule.floor(self._load(name), count_of(name) or 0, now)
            for name, rule in self._rules.items()
        }

    def snapshot_fields(self, function: DeployedFunction, status: FunctionStatus) -> dict[str, Any]:
        if function.is_asleep and (size := self._sleep_memory.get(function.name)):
            return {"sleep_memory": size}
        if not function.wanted or (usage := self._usages.get(function.name)) is None:
            return {}
        report = usage.report
        if function.spec.isolation == "container" and status.arrivals_fast:
            # Most of its containers end between two samples, but they report their calls' CPU time.
            cores = status.arrivals_fast * status.cpu_share * (status.uncontended_s or 0.0)
            report = {**report, "cores": max(round(cores, 3), report["cores"] or 0.0)}
        return {"usage": report, "saturation": describe_saturation(function, status, usage.load)}

    def _load(self, name: str) -> Load:
        return self._usages[name].load if name in self._usages else Load()
