"""Keeps a service from losing the data in its containers by scaling down. Pure.

Running containers are removed only after an inspection that has found no data, and that began after
their last request.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass

from funker.adoption.cautions import RESTART_ADVICE
from funker.adoption.labels import DISPOSABLE
from funker.backends.models import AdoptedService, InspectedContainer, Inspection, InspectionRequest
from funker.reconciler.adopted.drain import tasks_to_stop

#: After a failed inspection, the containers keep running for this many seconds before the next.
RETRY_DELAY_S = 60.0


@dataclass(slots=True)
class ContainerData:
    """The inspections of one service. Times are seconds on a monotonic clock."""

    _request: InspectionRequest | None = None
    _is_request_sent: bool = False
    #: The last inspection, if it has found data or has failed, and its containers still run.
    _refusal: Inspection | None = None
    _retry_at: float = math.inf
    #: The lowest replica count at which the swarm keeps the containers of the refusal.
    _kept_replicas: int = 0

    def observe(self, service: AdoptedService, now: float) -> None:
        result = service.inspection
        if result is not None and result.request == self._request:
            if result.has_data or result.error:
                self._refusal = result
                self._request = None
                self._retry_at = math.inf if result.has_data else now + RETRY_DELAY_S
            elif now >= self._retry_at:
                self._refusal = None
        if self._refusal is not None:
            refused = self._refusal.request
            self._kept_replicas = _replicas_to_keep(service, refused.containers)
            settings = service.settings
            has_effect = settings.scale is not None and self._kept_replicas > settings.scale.min
            if not has_effect or refused.disposable_paths != settings.disposable_paths:
                self._refusal = None

    def min_replicas(self, now: float) -> int:
        """Return the lowest count that keeps the containers that have, or may have, data."""
        return self._kept_replicas if self._refusal is not None and now < self._retry_at else 0

    def may_remove(
        self,
        service: AdoptedService,
        containers: Sequence[InspectedContainer],
        used_at: float,
        now: float,
    ) -> bool:
        """Return whether the containers are known to have no data. May request an inspection."""
        disposable_paths = service.settings.disposable_paths
        if not containers or "/" in disposable_paths:
            return True
        request = self._request
        if (
            request is not None
            and request.requested_at > used_at
            and request.disposable_paths == disposable_paths
            and {each.id for each in containers} <= {each.id for each in request.containers}
        ):
            return service.inspection is not None and service.inspection.request == request
        self._request = InspectionRequest(
            containers=tuple(containers), disposable_paths=disposable_paths, requested_at=now
        )
        self._is_request_sent = False
        return False

    def take_request(self) -> InspectionRequest | None:
        """Return the inspection to start, once."""
        was_sent = self._is_request_sent
        self._is_request_sent = True
        return None if was_sent else self._request

    def cancel(self) -> None:
        """Record that the containers are in use, so that their removal needs a new inspection."""
        self._request = None

    @property
    def problem(self) -> str:
        if (refusal := self._refusal) is None:
            return ""
        if self._kept_replicas > 1:
            effect, removal = f"it keeps {self._kept_replicas} replicas", "a scale-down"
        else:
            effect, removal = "it stays awake", "sleep"
        keep = "Copy the data to a named volume, and mount that with a placement constraint"
        if refusal.volumes:
            return (
                f"{effect}: {removal} would delete its anonymous or in-memory volume at "
                f"{', '.join(refusal.volumes)}. {keep}. Or add the label "
                f"{DISPOSABLE}={','.join(refusal.volumes)}"
            )
        if refusal.files:
            if any(container.was_start_missed for container in refusal.request.containers):
                keep = f"{RESTART_ADVICE}. Otherwise, {keep[0].lower()}{keep[1:]}"
            return (
                f"{effect}: {removal} would delete {', '.join(refusal.files)}, which it has "
                f"written outside of a volume. {keep}. Or list paths without data in the label "
                f"{DISPOSABLE}"
            )
        if refusal.memory_store:
            return (
                f"{effect}: {refusal.memory_store} has no volume that it saves to, so {removal} "
                "would delete the data in its memory. Mount one at its `dir`, with `save` or "
                f"`appendonly` on. Or add the label {DISPOSABLE}=/data to a cache"
            )
        return (
            f"{effect}: Funker can't check its container for data ({refusal.error}). It tries "
            f"again each minute. If that keeps failing, and the service has no data "
            f"outside of named volumes, add the label {DISPOSABLE}=/"
        )


def _replicas_to_keep(service: AdoptedService, containers: Sequence[InspectedContainer]) -> int:
    """Return the lowest replica count at which the swarm stops none of the containers."""
    ids = {container.id for container in containers}
    tasks = {task.id for task in service.tasks if task.container_id in ids}
    return next(
        replicas
        for replicas in itertools.count()
        if tasks.isdisjoint(tasks_to_stop(service.tasks, replicas))
    )
