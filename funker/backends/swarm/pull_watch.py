"""Reports which nodes a command is waiting for to pull an image, and why a pull may hang."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Sequence

from funker.backends.errors import BackendError
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Task
from funker.backends.swarm.mtu.findings import lost_packets_problem
from funker.backends.swarm.mtu.probe import probe
from funker.backends.swarm.services.components import BUILTIN_REGISTRY
from funker.backends.swarm.services.placement import hostname
from funker.backends.swarm.services.tasks import is_wanted, state_of
from funker.progress_log import report_progress, report_warning

#: The states of a task that has a node, but not yet its image.
_PULLING_STATES = ("assigned", "accepted", "preparing")
#: A task passes through these states within this time if its node has the image.
_REPORT_AFTER_S = 2.0
#: How long a pull may take before the links between the nodes are tested.
_PROBE_AFTER_S = 10.0


class PullWatch:
    """Follows the tasks of one service during one wait."""

    def __init__(self, engine: Engine, name: str = "") -> None:
        """`name` is the prefix of the progress messages."""
        self._engine = engine
        self._prefix = f"{name}: " if name else ""
        self._pulling_since: float | None = None
        self._reported = ""
        self._has_probed = False

    def observe(self, tasks: Sequence[Task]) -> str:
        """Record a poll of the tasks, and return the names of the nodes that are pulling."""
        pulling = [task for task in tasks if is_wanted(task) and state_of(task) in _PULLING_STATES]
        if not pulling:
            return ""
        if self._pulling_since is None:
            self._pulling_since = time.monotonic()
        elapsed_s = time.monotonic() - self._pulling_since
        ids = {task["NodeID"] for task in pulling}
        names = ", ".join(sorted(hostname(n) for n in self._engine.api.nodes() if n["ID"] in ids))
        if elapsed_s >= _REPORT_AFTER_S and names != self._reported:
            self._reported = names
            report_progress(f"{self._prefix}waiting for the image on {names}")
        if elapsed_s >= _PROBE_AFTER_S and not self._has_probed:
            self._has_probed = True
            # Only pulls from the built-in registry cross one of Funker's networks.
            if pulling[0]["Spec"]["ContainerSpec"]["Image"].startswith(f"{BUILTIN_REGISTRY}/"):
                self._warn_of_lost_packets()
        return names

    def _warn_of_lost_packets(self) -> None:
        api = self._engine.api
        with contextlib.suppress(BackendError), self._engine.errors():  # the wait must go on
            info = api.info()
            results = probe(self._engine, info, api.nodes(), api.tasks())
            if problem := lost_packets_problem(results, local_node=info["Name"]):
                report_warning(problem)
