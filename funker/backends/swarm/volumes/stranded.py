"""Restarts a service that the swarm no longer tries to schedule, although its node has returned.

That happens to a pending task if its service is written while it waits, even just to scale it.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Sequence

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node, Service, ServiceSpec, Task
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.tasks import error_of, is_wanted, state_of

log = logging.getLogger(__name__)

#: The swarm assigns any other task to a returned node within a second or two.
GRACE_S = 10.0


def is_stranded(service: Service, tasks: Sequence[Task], nodes: Sequence[Node]) -> bool:
    """Whether all its tasks are pending, and none was tried since a suitable node changed. Pure."""
    wanted = [task for task in tasks if task["ServiceID"] == service["ID"] and is_wanted(task)]
    if not (wanted and all(state_of(task) == "pending" and error_of(task) for task in wanted)):
        return False
    tried_at = max(task["UpdatedAt"] for task in wanted)
    suitable = eligible_nodes(service["Spec"]["TaskTemplate"], nodes)
    is_rewritten = all(task["CreatedAt"] < service["UpdatedAt"] for task in wanted)
    return is_rewritten and any(node["UpdatedAt"] > tried_at for node in suitable)


class StrandedServices:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: By service ID, on the monotonic clock.
        self._since: dict[str, float] = {}

    def restart(
        self, services: Iterable[Service], tasks: Sequence[Task], nodes: Sequence[Node]
    ) -> None:
        """Replace the tasks of the services that have been stranded in all recent calls."""
        now = time.monotonic()
        stranded = {each["ID"]: each for each in services if is_stranded(each, tasks, nodes)}
        self._since = {id: self._since.get(id, now) for id in stranded}
        for id, service in stranded.items():
            if now >= self._since[id] + GRACE_S:
                del self._since[id]
                log.info("replacing the pending tasks of %s", service["Spec"]["Name"])
                Services(self._engine).change_spec(service, _forced)


def _forced(spec: ServiceSpec) -> ServiceSpec:
    spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
    return spec
