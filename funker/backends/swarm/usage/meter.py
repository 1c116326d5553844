"""Polls the anchors for the CPU time and the memory of all replicas.

Docker's own statistics would need the engine's socket on every node. Listing tasks costs the engine
far more than a measurement, so the list is kept for as long as it matches what the anchors find.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial

from funker.backends.controllers import Action
from funker.backends.models import Measurement, ReplicaReading
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.images.error_log import ErrorLog
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.snapshot import SwarmSnapshot
from funker.backends.swarm.usage.sleep_memory import SleepMemory
from funker.backends.swarm.usage.targets import Target, find_targets
from funker.protocol.anchors.query import ask_anchors
from funker.protocol.anchors.usage import Sample, read_samples, usage_query
from funker.protocol.connection import new_context
from funker.protocol.errors import ProtocolError
from funker.protocol.key_files import RouterKeys

#: Seconds between two measurements.
INTERVAL_S = 5.0
#: An overloaded node replies slowly, and its figures matter most. A longer wait for a lost node
#: would make the figures of the others stale.
REPLY_TIMEOUT_S = 8.0
#: Seconds after which the tasks are listed again, even if nothing shows that they have changed.
RELIST_INTERVAL_S = 120.0

NO_ANCHOR = (
    "it runs no anchor. Anchors need a registry (`funker up --with-registry`), and run where "
    "FUNKER_ANCHOR_PLACEMENT allows, or else FUNKER_PLACEMENT. See `funker nodes`"
)
SILENT_ANCHOR = "its anchor doesn't respond. See `funker nodes`, and run `funker up`"
NO_CGROUP = "its anchor doesn't find the container in /sys/fs/cgroup"


class Meter:
    def __init__(self, engine: Engine, read_keys: Callable[[], RouterKeys | None]) -> None:
        self.latest = Measurement()
        self._engine = engine
        self._read_keys = read_keys
        self._sleep_memory = SleepMemory(SwarmStore(engine))
        self._errors = ErrorLog(engine)
        self._targets: list[Target] = []
        #: What the services were like when their tasks were listed.
        self._listed: dict[str, tuple[float, ...]] = {}
        self._relist_at = -math.inf

    def reconcile(self, snapshot: SwarmSnapshot) -> Iterator[Action]:
        yield Action("measure the replicas", partial(self._measure, snapshot), INTERVAL_S)

    def _measure(self, snapshot: SwarmSnapshot) -> None:
        """Update `latest`. The anchor of a lost node blocks this for seconds."""
        self._list_targets(snapshot)
        samples, problems = self._ask_anchors()
        replicas = defaultdict(list)
        for target in self._targets:
            sample = samples.get(target.anchor, {}).get(target.container)
            since = target.running_since
            age_s = None if since is None else max(0.0, time.time() - since)
            problem = "" if sample else problems.get(target.anchor, NO_CGROUP)
            reading = ReplicaReading(target.task, target.node, age_s, sample, problem, target.slot)
            replicas[target.service].append(reading)
            if problem or since is None:
                self._relist_at = -math.inf
        with self._errors.attempt("store the memory of sleeping services"):
            self._sleep_memory.update(snapshot.deployed, replicas)
        self.latest = Measurement(time.monotonic(), dict(replicas), self._sleep_memory.saved)

    def _list_targets(self, snapshot: SwarmSnapshot) -> None:
        awake = {id: each for id, each in snapshot.deployed.items() if each.wanted}
        states = {id: (each.updated, each.wanted, each.running) for id, each in awake.items()}
        if states == self._listed and time.monotonic() < self._relist_at:
            return
        # A restart is `ready` during its delay.
        filters = {"desired-state": ["running", "ready"]}
        tasks = self._engine.api.tasks(filters=filters) if awake else []
        names = {id: service.name for id, service in awake.items()}
        self._targets = find_targets(names, tasks, snapshot.nodes)
        self._listed = {**states}
        self._relist_at = time.monotonic() + RELIST_INTERVAL_S

    def _ask_anchors(self) -> tuple[dict[str, dict[str, Sample]], dict[str, str]]:
        """Return by endpoint the samples of the anchors, and why the others have none."""
        containers = defaultdict(list)
        for target in self._targets:
            if target.anchor and target.container:
                containers[target.anchor].append(target.container)
        queries = {anchor: usage_query(ids) for anchor, ids in containers.items()}
        samples = {}
        problems = {"": NO_ANCHOR, **dict.fromkeys(queries, SILENT_ANCHOR)}
        keys = self._read_keys() if queries else None
        with new_context() as context:
            replies = [*ask_anchors(context, queries, keys, REPLY_TIMEOUT_S)]
        for anchor, reply in replies:
            try:
                samples[anchor] = read_samples(reply)
                del problems[anchor]
            except ProtocolError as error:
                problems[anchor] = error.message
        return samples, problems
