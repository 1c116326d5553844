"""The operator, and the faults injected into processes and nodes."""

from __future__ import annotations

import os
import random
import time
from collections import Counter

from funker.names.canaries import canary_of
from funker.protocol.errors import FunkerError
from funker.protocol.status import RouterStatus
from tests.faults import kinds, processes
from tests.faults.harness import AGENT, GATEWAY, JOBS, RECONCILER, ROUTER
from tests.faults.judge.excuses import ELECTION_S
from tests.faults.processes import Process
from tests.faults.swarm_harness import SwarmHarness
from tests.journeys.day.plan import FAULT_INTERVAL_S, FAULTS, MIN_NODES
from tests.journeys.day.user import User
from tests.waiting import until

#: By kind of fault, the module whose process is killed.
MODULES = {
    kinds.ROUTER: ROUTER,
    kinds.JOBS: JOBS,
    kinds.RECONCILER: RECONCILER,
    kinds.GATEWAY: GATEWAY,
    kinds.AGENT: AGENT,
}
#: Seconds for which a node is drained or lost.
DOWNTIME_S = 30.0


class Operator(User):
    """Runs `funker up` again, which changes nothing."""

    interval_s = 100.0

    def step(self) -> None:
        self.pause(10)
        with self.operation(runs=0):
            self.run("up")


class ProcessKiller(User):
    """Kills the processes of the controller, one after the other."""

    interval_s = FAULT_INTERVAL_S["local"]
    backends = ("local",)
    has_fixed_rate = True

    def set_up(self) -> None:
        self._kinds = [*FAULTS["local"]]
        random.Random(self.soak.plan.seed).shuffle(self._kinds)
        self._steps = 0

    def first_step_s(self, _stagger_s: float) -> float:
        return self.soak.plan.calm_s

    def step(self) -> None:
        if self._steps >= len(self._kinds) and not self.has_time_for_step():
            return
        kind = self._kinds[self._steps % len(self._kinds)]
        self._steps += 1
        # On a busy machine, the search takes longer than the fault excuses errors.
        victim = self._current_process(kind)
        with self.fault(kind):
            assert processes.kill(victim), f"{MODULES[kind]} has ended by itself"
        if kind == kinds.AGENT:
            with self.operation(runs=0):
                self.run("up")

    def _current_process(self, kind: str) -> processes.Process:
        """The children of a killed agent or gateway take up to ten seconds to end by themselves."""
        harness = self.soak.deployment.harness
        agent = harness.process_of(MODULES[kinds.AGENT])
        return agent if kind == kinds.AGENT else harness.process_of(MODULES[kind], parent=agent.pid)


class NodeFaultInjector(User):
    """Starts a second gateway and router, drains a node, and loses two nodes, one at a time.

    The next round begins by going back to one gateway. Does nothing on fewer than three nodes.
    """

    backends = ("swarm",)
    has_fixed_rate = True

    @property
    def interval_s(self) -> float:  # type: ignore[override]
        """At most twelve faults in a run."""
        return max(FAULT_INTERVAL_S["swarm"], self.soak.plan.seconds / 12)

    def set_up(self) -> None:
        harness = self.soak.deployment.harness
        assert isinstance(harness, SwarmHarness)
        self._harness = harness
        self._steps = 0
        # The first node takes our commands. One of the others leads the swarm at the start.
        self._nodes = random.Random(self.soak.plan.seed).sample(["node2", "node3"], 2)

    def first_step_s(self, _stagger_s: float) -> float:
        return self.soak.plan.calm_s

    def step(self) -> None:
        rounds, index = divmod(self._steps, len(FAULTS["swarm"]))
        has_nodes = len(os.environ["FUNKER_LAB_NODES"].split()) >= MIN_NODES
        if not has_nodes or (rounds and not self.has_time_for_step()):
            return
        self._steps += 1
        node = self._nodes[index % 2]
        match FAULTS["swarm"][index]:
            case kinds.GATEWAY_COUNT:
                self._set_gateways(1 if rounds % 2 else 2)
            case kinds.DRAIN:
                self._drain(node)
            case kinds.NODE_LOSS:
                self._lose(node)
        self.pause(ELECTION_S)  # neither the next fault nor the run's end may overlap the recovery

    def _set_gateways(self, number: int) -> None:
        # Either before or after the change, there is only one router.
        fault = self.fault(kinds.GATEWAY_COUNT, roles=[kinds.HAD_ONLY_ROUTER])
        with fault, self.operation(runs=0):
            self.run("up", "--gateways", str(number))

    def _drain(self, node: str) -> None:
        with self.fault(kinds.DRAIN, node=node, roles=self._roles(node)):
            self._harness.drain(DOWNTIME_S, node)

    def _lose(self, node: str) -> None:
        status = until(self._router_status, "the router's status")
        with (
            self.fault(kinds.NODE_LOSS, node=node, roles=self._roles(node)) as fault,
            self._harness.without_node(node) as (cut_at, running),
        ):
            fault.began = cut_at  # a busy machine can take half a minute to cut a link
            fault.callers += count_internal_callers(status)
            slots = count_slots(status, node, running)
            if processes.running(running, JOBS):
                slots["funker.jobs"] = fault.callers
            fault.slots = slots.total()
            # A canary serves calls of its function.
            names = {*slots, *status.functions}
            fault.slots_by_function = {name: slots[name] + slots[canary_of(name)] for name in names}
            time.sleep(DOWNTIME_S)

    def _roles(self, node: str) -> list[str]:
        all_routers = processes.running(self._harness.processes(), ROUTER)
        routers = processes.running(self._harness.processes(node), ROUTER)
        roles = {
            kinds.HAD_ROUTER: bool(routers),
            kinds.HAD_ONLY_ROUTER: bool(routers) and routers == all_routers,
            kinds.WAS_LEADER: self._harness.is_leader(node),
        }
        return [role for role, applies in roles.items() if applies]

    def _router_status(self) -> RouterStatus | None:
        try:
            return self._harness.router_status()
        except FunkerError:  # the machine is busy
            return None


def count_slots(status: RouterStatus, node: str, running: dict[int, Process]) -> Counter[str]:
    """Count by function the slots on a node, from an earlier status and the node's processes.

    The processes include the replicas that have started since the status.
    """
    names = {process.variables.get("FUNKER_FUNCTION", "") for process in running.values()}
    slots = Counter[str]()
    for name in {*status.functions, *names} - {""}:
        replicas, per_replica = len(processes.main_processes(running, name)), os.cpu_count() or 1
        if (function := status.functions.get(name)) and function.replicas:
            replicas = max(replicas, sum(replica.node == node for replica in function.replicas))
            per_replica = function.slots
        slots[name] = replicas * per_replica
    return slots


def count_internal_callers(status: RouterStatus) -> int:
    """Count the calls that the job service and functions can have open: one for each slot.

    The slots of web apps and of Funker's own functions take no jobs.
    """
    return sum(
        function.slots * len(function.replicas)
        for name, function in status.functions.items()
        if not function.visits and not name.startswith("funker.")
    )
