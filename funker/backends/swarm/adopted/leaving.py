"""Follows services that are no longer adopted, until they run without Funker. Pure.

Such a service gets its owner's replica count back. Traefik keeps Funker's copy of its routes
until it has had time to find the service's own, and the gateway serves it until Traefik has had
time to drop the copy.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Mapping
from dataclasses import dataclass, field, replace

from funker.adoption.labels import ENABLE, is_enabled, own_labels
from funker.adoption.service import ServiceDescription
from funker.backends.models import DeployedFunction
from funker.backends.swarm.engine.objects import Service
from funker.protocol.upstreams import PROVIDER_TIMEOUT_S, TRAEFIK_DISCOVERY_S

#: A label of the gateway's service. While it is set, all services count as no longer adopted.
HAND_BACK_LABEL = "funker.release-adopted"
#: The routes of a service that doesn't start are withdrawn this long after it was woken.
START_TIMEOUT_S = 120.0


@dataclass(slots=True)
class _State:
    #: Funker's labels, as they were when it was last adopted.
    labels: Mapping[str, str] = field(default_factory=dict)
    running_since: float = math.inf
    #: When it had left and had its owner's count. None while it is adopted.
    left_at: float | None = None
    withdrawn_at: float = math.inf


class LeavingServices:
    """Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._states: dict[str, _State] = {}

    def update(
        self,
        services: Mapping[str, Service],
        descriptions: Collection[ServiceDescription],
        now: float,
        *,
        unrestored: Container[str],
        hands_back_all: bool,
    ) -> list[ServiceDescription]:
        """Record the adoptable services. Return them with their labels until they leave.

        The `unrestored` ones have a count that isn't their owner's.
        """
        previous = self._states
        self._states = {}
        for description in descriptions:
            name = description.name
            state = previous.get(name)
            is_adopted = is_enabled(description.labels)
            if state is None and name in unrestored:  # it has left while no reconciler ran
                labels = own_labels(services[name].get("PreviousSpec", {}).get("Labels") or {})
                state = _State(labels if is_enabled(labels) else {ENABLE: "true"})
            if is_adopted:
                state = state or _State()
                state.labels = own_labels(description.labels)
            if state is None:
                continue
            if is_adopted and not hands_back_all:
                state.left_at = None
                state.withdrawn_at = math.inf
            elif state.left_at is None:
                state.left_at = now
            if is_adopted or now < state.withdrawn_at + PROVIDER_TIMEOUT_S:
                self._states[name] = state
        return [
            replace(each, labels={**each.labels, **self._states[each.name].labels})
            if each.name in self._states
            else each
            for each in descriptions
        ]

    def apply(self, function: DeployedFunction, now: float) -> DeployedFunction:
        """Return the service with what its leaving, or a change of its labels, calls for."""
        if (state := self._states.get(function.name)) is None:
            return function
        adopted = function.adopted
        assert adopted is not None
        state.running_since = min(state.running_since, now) if function.running else math.inf
        count = owner_s_count(adopted.owner_replicas, function.wanted)
        is_adopted = state.left_at is None
        if is_adopted and function.spec.scale and not function.pinned:
            count = function.wanted
        elif is_adopted and adopted.settings.obstacles:  # a typo must not stop busy replicas
            count = count and max(count, function.wanted)
        adopted = replace(adopted, count_to_restore=None if count == function.wanted else count)
        if state.left_at is None:
            return replace(function, adopted=adopted)
        if count != function.wanted:
            state.left_at = now
        elif not function.wanted or now >= min(
            state.running_since + TRAEFIK_DISCOVERY_S, state.left_at + START_TIMEOUT_S
        ):
            state.withdrawn_at = min(state.withdrawn_at, now)
        return replace(
            function,
            spec=function.spec.changed(scale=None),
            adopted=replace(adopted, is_withdrawn=now >= state.withdrawn_at),
        )


def owner_s_count(known: int | None, current: int) -> int:
    """Return the count to hand back. If the owner's is unknown, it only has to be positive."""
    return max(1, current) if known is None else known
