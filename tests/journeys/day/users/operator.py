"""The operator, and the faults injected into processes and nodes."""

from __future__ import annotations

import os

from tests.faults import processes
from tests.faults.harness import AGENT, GATEWAY, JOBS, RECONCILER, ROUTER
from tests.faults.swarm_harness import SwarmHarness
from tests.journeys.day.user import User


class Operator(User):
    """Starts the controller again, which changes nothing."""

    interval_s = 100.0

    def step(self) -> None:
        self.pause(10)
        with self.operation(runs=None):
            self.run("up")


class ProcessKiller(User):
    """Kills the processes of the controller, one after the other."""

    interval_s = 50.0
    backends = ("local",)
    injects_faults = True
    has_fixed_rate = True

    def set_up(self) -> None:
        self._steps = 0

    def step(self) -> None:
        module = (ROUTER, JOBS, RECONCILER, GATEWAY, AGENT)[self._steps % 5]
        self._steps += 1
        # On a busy machine, the search takes longer than the trouble may cost.
        victim = self.soak.deployment.harness.process_of(module)
        with self.fault(module.rpartition(".")[2]):
            assert processes.kill(victim), f"{module} has ended by itself"
        if module == AGENT:
            with self.operation(runs=None):
                self.run("up")


class NodeFaultInjector(User):
    """Drains a node, loses two, and starts a second gateway and router, one after the other.

    Does nothing on fewer than three nodes.
    """

    backends = ("swarm",)
    injects_faults = True
    has_fixed_rate = True

    @property
    def interval_s(self) -> float:  # type: ignore[override]
        """Twelve times a day, but not before the swarm is calm again."""
        return max(150.0, self.soak.seconds / 12)

    def set_up(self) -> None:
        self._steps = 0
        harness = self.soak.deployment.harness
        assert isinstance(harness, SwarmHarness)
        self._harness = harness
        self._is_possible = len(os.environ["FUNKER_LAB_NODES"].split()) >= 3

    def step(self) -> None:
        if not self._is_possible:
            return
        self._steps += 1
        match self._steps % 4:
            case 1:
                number = "2" if self._steps % 8 == 1 else "1"
                with self.fault("gateways"), self.operation(runs=None):
                    self.run("up", "--gateways", number)
            case 2:
                with self.fault("drain", "node2"):
                    self._harness.drain(30, "node2")
            case other:
                node = "node2" if other else "node3"  # one of them leads the swarm's managers
                with self.fault("node", node):
                    self._harness.lose_node(node, 30)
