"""A swarm with one service, its owner, and optionally Funker's reconciler, on a simulated clock.

The engine's client, the fleet and the planner are the reconciler's own. `Swarm` models how
swarmkit stores specs, replaces tasks and rolls back.
"""

from __future__ import annotations

import copy
import itertools
from datetime import UTC, datetime

from funker.backends.swarm.adopted import owners
from funker.backends.swarm.adopted.fleet import AdoptedFleet
from funker.backends.swarm.volumes.keeper import Keeper
from funker.protocol.errors import FunkerError
from funker.reconciler.adopted.prometheus import Reading
from funker.reconciler.commands import ActOnAdopted, SetReplicas
from funker.reconciler.planner import Planner
from tests.unit.backends.swarm.fake_swarm import FakeSwarm

#: A query stands for any load: its value is the number of replicas that are needed.
LABELS = {
    "funker.enable": "true",
    "funker.scale.query": "load",
    "funker.scale.target": "1",
    "funker.scale.idle": "20s",
    "funker.disposable": "/",
}
#: Seconds for which a task starts, and for which an update watches it afterwards.
START_S, MONITOR_S = 4, 6
#: The tasks of these versions end at once, or shortly after they have become healthy.
CRASHES, CRASHES_LATER = "crashes", "crashes-later"
STEP_S = 2


def spec_of(version, replicas, labels=LABELS, *, failure_action="rollback"):
    return {
        "Name": "web",
        "Labels": dict(labels),
        "TaskTemplate": {"ContainerSpec": {"Image": version}},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "UpdateConfig": {"FailureAction": failure_action, "Monitor": MONITOR_S * 10**9},
    }


def image_of(template):
    return template["ContainerSpec"]["Image"]


class Swarm(FakeSwarm):
    def __init__(self, spec):
        super().__init__()
        self.now = 1_800_000_000.0
        self.add(spec)
        (self.service,) = self.services.values()
        self.service["UpdatedAt"] = self.timestamp
        self.tasks = []
        #: A version that the API refuses, as if its secret had been removed.
        self.refused_version = ""
        #: The tasks that the current update has started.
        self._watched = []
        self._task_ids = itertools.count()

    @property
    def timestamp(self):
        return datetime.fromtimestamp(self.now, UTC).isoformat()

    @property
    def spec(self):
        return self.service["Spec"]

    @property
    def version(self):
        return image_of(self.spec["TaskTemplate"])

    @property
    def replicas(self):
        return self.spec["Mode"]["Replicated"]["Replicas"]

    @property
    def running(self):
        """The versions of the running tasks."""
        return [image_of(t["Spec"]) for t in self.tasks if t["Status"]["State"] == "running"]

    @property
    def event_count(self):
        return hash((self.service["Version"]["Index"], *self.configs))

    def handle_request(self, method, path, filters, body):
        if not (method == "POST" and path.endswith("/update")):
            return super().handle_request(method, path, filters, body)
        if filters["version"] != [str(self.service["Version"]["Index"])]:
            return ValueError("update out of sequence")
        if image_of(body["TaskTemplate"]) == self.refused_version:
            return ValueError("secret not found")
        if filters.get("rollback") == ["previous"]:
            self.roll_back()
        else:
            self.write(body)
        return {}

    def _tasks(self, _service):
        return self.tasks

    # The owner's commands

    def write(self, spec):
        self.service["PreviousSpec"], self.service["Spec"] = self.spec, copy.deepcopy(spec)
        self._watched = []
        self._set_status(None)

    def update(self, *, version=None, replicas=None, labels=None):
        """Like `docker service update`, which repeats what it doesn't change."""
        self.write(
            spec_of(
                version or self.version,
                self.replicas if replicas is None else replicas,
                self.spec["Labels"] if labels is None else labels,
                failure_action=self.spec["UpdateConfig"]["FailureAction"],
            )
        )

    def roll_back(self):
        if previous := self.service.get("PreviousSpec"):
            self.write(previous)
            self._set_status("rollback_started")

    # The orchestrator

    def step(self):
        self.now += STEP_S
        self.tasks = [task for task in self.tasks if task["Slot"] <= self.replicas]
        for task in self._wanted():
            self._advance(task)
        self._update()
        for slot in {*range(1, self.replicas + 1)} - {task["Slot"] for task in self._wanted()}:
            self._start(slot)

    def _wanted(self):
        return [task for task in self.tasks if task["DesiredState"] == "running"]

    def _start(self, slot):
        id = f"task{next(self._task_ids)}"
        task = {"ID": id, "ServiceID": self.service["ID"], "Slot": slot, "NodeID": "node-1"}
        task |= {"CreatedAt": self.timestamp, "Spec": self.spec["TaskTemplate"], "at": self.now}
        self._set_state(task, "starting")
        self.tasks.append(task)
        return task

    def _set_state(self, task, state):
        task["DesiredState"] = "running" if state in ("starting", "running") else "shutdown"
        task["Status"] = {"State": state, "Timestamp": self.timestamp}
        task["Status"] |= {"ContainerStatus": {"ContainerID": task["ID"]}}
        if state == "failed":
            task["Status"]["Err"] = "exit 1"

    def _advance(self, task):
        lifetimes_s = {CRASHES: STEP_S, CRASHES_LATER: START_S + 2 * STEP_S}
        age_s = self.now - task["at"]
        if age_s == lifetimes_s.get(image_of(task["Spec"])):
            self._set_state(task, "failed")
        elif age_s == START_S:
            self._set_state(task, "running")

    def _update(self):
        state = self.service.get("UpdateStatus", {}).get("State")
        outdated = [task for task in self._wanted() if task["Spec"] != self.spec["TaskTemplate"]]
        is_rollback = state == "rollback_started"
        if state in ("paused", "rollback_paused"):
            return
        if any(task["Status"]["State"] == "failed" for task in self._watched):
            self._watched = []
            if is_rollback or self.spec["UpdateConfig"]["FailureAction"] == "pause":
                self._set_status("rollback_paused" if is_rollback else "paused")
            else:
                self.service["Spec"] = self.service.pop("PreviousSpec")
                self._set_status("rollback_started")
        elif outdated and not any(t["Status"]["State"] == "starting" for t in self._watched):
            if state is None:
                self._set_status("updating")
            self._set_state(outdated[0], "shutdown")
            self._watched.append(self._start(outdated[0]["Slot"]))
        elif state in ("updating", "rollback_started") and all(
            self.now >= task["at"] + START_S + MONITOR_S for task in self._watched
        ):
            self._watched = []
            self._set_status("rollback_completed" if is_rollback else "completed")

    def _set_status(self, state):
        started_at = self.service.pop("UpdateStatus", {}).get("StartedAt", self.timestamp)
        if state:
            self.service["UpdateStatus"] = {"State": state, "StartedAt": started_at}
        self.service["UpdatedAt"] = self.timestamp
        self.service["Version"] = {"Index": self.service["Version"]["Index"] + 1}


class World:
    """`plain` gets the same commands as `swarm`, but has no Funker."""

    def __init__(self, spec):
        self.swarm = Swarm(spec)
        self.plain = Swarm(copy.deepcopy(spec))
        self.load = 0
        #: The service's count after each step.
        self.counts = []
        self.problem = ""
        self._fleet = None
        self.start_reconciler()

    def close(self):
        self.stop_reconciler()
        self.swarm.close()
        self.plain.close()

    def start_reconciler(self):
        swarm = self.swarm
        self._planner = Planner()
        self._fleet = AdoptedFleet(
            swarm.engine,
            lambda: swarm.event_count,
            keeper=Keeper(swarm.engine),
            clock=lambda: swarm.now,
        )

    def stop_reconciler(self):
        if self._fleet is not None:
            self._fleet.close()
        self._fleet = None

    def command(self, command):
        for swarm in (self.swarm, self.plain):
            command(swarm)
        return self

    def funker_rollback(self):
        owners.roll_back(self.swarm.engine, copy.deepcopy(self.swarm.service))
        self.plain.roll_back()

    def run(self, seconds):
        for _ in range(seconds // STEP_S):
            self.swarm.step()
            self.plain.step()
            if self._fleet is not None:
                self._reconcile()
            self.counts.append(self.swarm.replicas)
        return self

    def _reconcile(self):
        planner, now = self._planner, self.swarm.now
        services = self._fleet.observe().services
        planner.adopted.readings = {"load": Reading(self.load, at=now)}
        commands = planner.observe_adopted(services, now)
        status = {"epoch": "one", "functions": {service.name: {} for service in services}}
        for command in (*commands, *planner.on_status(status, now, now)):
            if isinstance(command, SetReplicas):
                self._fleet.scale(command.name, command.replicas)
                planner.on_scaled(command.name, command.replicas, now)
            elif isinstance(command, ActOnAdopted):
                try:
                    self._fleet.act(command.name, command.action)
                except FunkerError as error:
                    planner.adopted.on_action_failed(command.name, error.message, now)
        self.problem = planner.adopted.problem("web")
