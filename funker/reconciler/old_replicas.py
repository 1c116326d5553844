"""Limits each function to the access of its old replicas that can still get a call. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from operator import attrgetter

from funker.backends.models import DeployedFunction, OldReplica
from funker.protocol.status import FunctionStatus


class OldReplicas:
    """Combines what the fleet and the router know about the replicas of replaced versions."""

    def __init__(self) -> None:
        #: The old replicas of the last observation, by function.
        self._observed: dict[str, Sequence[OldReplica]] = {}
        #: Those that the router has reported as draining. They stay here after they have left it.
        self._drained: set[str] = set()
        #: Those that the router's last status doesn't list.
        self._absent: set[str] = set()

    @property
    def withhold_access(self) -> bool:
        return any(any(map(self._can_get_calls, each)) for each in self._observed.values())

    def limit(self, functions: Sequence[DeployedFunction]) -> Sequence[DeployedFunction]:
        """Add the limits of old replicas to an observation of all functions."""
        updating = filter(attrgetter("old_replicas"), functions)  # no Python code runs for the rest
        self._observed = {each.name: each.old_replicas for each in updating}
        self._drained &= {replica.name for each in self._observed.values() for replica in each}
        if not self._observed:
            return functions
        return [self._limited(each) if each.old_replicas else each for each in functions]

    def on_status(self, statuses: Mapping[str, FunctionStatus]) -> None:
        self._absent = set()
        for name, replicas in self._observed.items():
            listed = statuses.get(name, FunctionStatus()).replicas
            self._drained |= {each.replica for each in listed if each.leaving}
            self._absent |= {each.name for each in replicas} - {each.replica for each in listed}

    def _limited(self, function: DeployedFunction) -> DeployedFunction:
        limits = (each.access for each in function.old_replicas if self._can_get_calls(each))
        return replace(function, access_limits=(*function.access_limits, *dict.fromkeys(limits)))

    def _can_get_calls(self, replica: OldReplica) -> bool:
        # A replica that the router doesn't list may be about to join, unless its node is down.
        is_lost = replica.is_unreachable and replica.name in self._absent
        return not (is_lost or replica.name in self._drained)
