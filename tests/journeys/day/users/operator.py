"""The operator, and the faults injected into processes and nodes."""

from __future__ import annotations

import os

from tests.faults import processes
from tests.faults.ground import AGENT, GATEWAY, JOBS, RECONCILER, ROUTER
from tests.faults.swarm_ground import SwarmGround
from tests.journeys.day.user import User


class Operator(User):
    """Starts the controller again, which changes nothing."""

    every = 100.0

    def turn(self) -> None:
        self.pause(10)
        with self.promise(runs=None):
            self.run("up")


class Killer(User):
    """Kills the processes of the controller, one after the other."""

    every = 50.0
    backends = ("local",)
    injects_faults = True
    has_fixed_rate = True

    def arrive(self) -> None:
        self._turns = 0

    def turn(self) -> None:
        module = (ROUTER, JOBS, RECONCILER, GATEWAY, AGENT)[self._turns % 5]
        self._turns += 1
        # On a busy machine, the search takes longer than the trouble may cost.
        victim = self.day.place.ground.process_of(module)
        with self.trouble(module.rpartition(".")[2]):
            assert processes.kill(victim), f"{module} has ended by itself"
        if module == AGENT:
            with self.promise(runs=None):
                self.run("up")


class Weather(User):
    """Drains a node, loses two, and starts a second gateway and router, one after the other.

    Does nothing on fewer than three nodes.
    """

    backends = ("swarm",)
    injects_faults = True
    has_fixed_rate = True

    @property
    def every(self) -> float:  # type: ignore[override]
        """Twelve times a day, but not before the swarm is calm again."""
        return max(150.0, self.day.seconds / 12)

    def arrive(self) -> None:
        self._turns = 0
        ground = self.day.place.ground
        assert isinstance(ground, SwarmGround)
        self._ground = ground
        self._is_possible = len(os.environ["FUNKER_LAB_NODES"].split()) >= 3

    def turn(self) -> None:
        if not self._is_possible:
            return
        self._turns += 1
        match self._turns % 4:
            case 1:
                number = "2" if self._turns % 8 == 1 else "1"
                with self.trouble("gateways"), self.promise(runs=None):
                    self.run("up", "--gateways", number)
            case 2:
                with self.trouble("drain", "node2"):
                    self._ground.drain(30, "node2")
            case other:
                node = "node2" if other else "node3"  # one of them leads the swarm's managers
                with self.trouble("node", node):
                    self._ground.lose(node, 30)
