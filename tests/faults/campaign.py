"""Run a schedule of faults under a steady load, then check the ledger."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from funker.protocol.errors import FunkerError
from tests.faults import processes, schedule
from tests.faults.checker import Verdict, check
from tests.faults.ground import JOBS, RECONCILER, ROUTER, Ground
from tests.faults.ledger import Injected
from tests.faults.plans import Plan
from tests.faults.schedule import Fault, Target
from tests.waiting import WAIT_TIMEOUT_S

#: The share of all calls that a campaign's faults may cost.
HARM = 0.005


class Campaign:
    """Injects the faults of one seed on one ground."""

    def __init__(
        self,
        ground: Ground,
        plan: Plan,
        seed: int,
        *,
        seconds: float,
        calls: float = math.inf,
        say: Callable[[str], None],
    ) -> None:
        """Stop the load after `seconds`, or after `calls` calls if these are made earlier."""
        self._ground = ground
        self._plan = plan
        self._seed = seed
        self._seconds = seconds
        self._calls = calls
        self._say = say
        self._targets = list(plan.functions)
        self._specs = {target.name: spec for target, spec in plan.functions.items()}
        self._generation = 0
        self._began = 0.0
        self.injected: list[Injected] = []

    def run(self) -> Verdict:
        """Deploy the functions, inject faults under load, and check the ledger.

        Removes the functions at the end.
        """
        ground, plan = self._ground, self._plan
        faults = self._schedule()
        self._say(f"seed {self._seed}: {len(faults)} faults in at most {self._seconds:g} s")
        try:
            for target in self._targets:
                ground.deploy(target.name, **self._specs[target.name])
            ground.wipe()
            names = [(target.name, target.idempotent) for target in self._targets]
            limits = {"seconds": self._seconds, "calls": self._calls}
            ground.call(ground.order(names, **limits, **plan.load, seed=self._seed))
            ground.until_written("made", 1)
            self._inject(faults)
            ground.until_over(self._seconds - self._now() + WAIT_TIMEOUT_S + plan.longest)
            self._until_calm()
        finally:
            with ThreadPoolExecutor() as threads:
                list(threads.map(self._remove, self._targets))
        return check(ground.ledger(), self.injected, soon=plan.soon, late=plan.late)

    def _schedule(self) -> tuple[Fault, ...]:
        return schedule.schedule(
            self._seed,
            self._seconds,
            self._targets,
            kinds=self._plan.kinds,
            harm=self._harm_at(self._plan.rate),
        )

    def _harm_at(self, rate: float) -> int:
        """Return how many calls the faults may cost at `rate` calls per second.

        The first loss is allowed from 120 planned calls on: the checker accepts one loss in 100
        calls, and callers may make fewer calls than planned.
        """
        return int(rate * self._seconds * HARM + 0.4)

    def _inject(self, faults: tuple[Fault, ...]) -> None:
        self._began = time.monotonic()
        # A deploy or scaling takes long, so it runs beside the next faults, at most one per
        # function.
        changes: dict[str, Future[None]] = {}
        late = 0.0  # seconds behind the schedule; the gaps between faults stay
        harm = 0
        with ThreadPoolExecutor() as threads:
            for fault in faults:
                time.sleep(max(0.0, fault.at + late - self._now()))
                if self._now() > self._seconds or self._ground.is_over():
                    break
                harm += (cost := schedule.harm_of(fault, self._targets))
                if cost and harm > self._harm_at(self._ground.calls_made() / self._now()):
                    harm -= cost
                    self._say(f"{self._now():7.2f} s: no {fault.kind}, as calls are few")
                    continue
                if fault.kind in (schedule.REDEPLOY, schedule.SCALE):
                    with contextlib.suppress(KeyError):
                        changes.pop(fault.target).result()
                    changes[fault.target] = threads.submit(self._change, fault)
                else:
                    self._break(fault)
                lasts = fault.amount if fault.kind in schedule.LASTING else 0.0
                late = self._now() - fault.at - lasts
            for change in changes.values():
                change.result()

    def _break(self, fault: Fault) -> None:
        ground = self._ground
        replica = ""
        with self._written_down(fault) as note:
            match fault.kind:
                case "front":
                    victim = ground.kill(lambda: ground.front(fault.target, fault.pick))
                    replica = victim.variables.get("FUNKER_REPLICA", "")
                case "worker":
                    victim = ground.kill(lambda: ground.worker(fault.target, fault.pick))
                    replica = victim.variables.get("FUNKER_REPLICA", "")
                case "router":
                    ground.kill_module(ROUTER)
                case "reconciler":
                    ground.kill_module(RECONCILER)
                case schedule.JOBS:
                    ground.kill_module(JOBS)
                case schedule.ABSENCE:
                    ground.hold_down(fault.amount, JOBS)
                case schedule.DATABASE:
                    ground.stop_database(fault.amount)
                case schedule.OUTAGE:
                    ground.hold_down(fault.amount, ROUTER)
                case schedule.ENGINE:
                    ground.stop_engine(fault.amount)
                case schedule.PARTITION:
                    note["node"] = ground.node(fault.pick)
                    note["calls"] = self._calls_on(note["node"])
                    ground.cut_off(note["node"], fault.amount)
            note["replica"] = replica
            if fault.target:
                note["calls"] = next(it.slots for it in self._targets if it.name == fault.target)

    def _calls_on(self, node: str) -> int:
        """Count the calls that a cut of this node may hit.

        These are one call per slot on the node, or all calls if the router runs there.
        """
        there = self._ground.processes(node)
        if processes.running(there, ROUTER):
            return int(self._plan.load.get("callers", self._ground.callers))
        return sum(
            target.slots * len(processes.fronts(there, target.name)) for target in self._targets
        )

    def _change(self, fault: Fault) -> None:
        with self._written_down(fault) as note:
            try:
                if fault.kind == schedule.SCALE:
                    self._ground.backend.scale(fault.target, int(fault.amount))
                else:
                    self._generation += 1
                    spec = dict(self._specs[fault.target])
                    if "replicas" in spec:
                        spec["replicas"] = self._ground.backend.find(fault.target).wanted
                    self._ground.deploy(fault.target, generation=self._generation, **spec)
            except FunkerError as error:
                note["failed"] = f"{type(error).__name__}: {error.message}"

    @contextlib.contextmanager
    def _written_down(self, fault: Fault) -> Iterator[dict[str, Any]]:
        began, note = time.time(), dict[str, Any]()
        told = f"{fault.kind} {fault.target}".strip() + (f" {fault.amount:g}" * bool(fault.amount))
        yield note
        injected = Injected(
            kind=fault.kind, target=fault.target, began=began, ended=time.time(), **note
        )
        self.injected.append(injected)
        cost = f"(at most {injected.calls} calls)" if injected.node else ""
        more = " ".join(filter(None, [injected.replica, injected.node, cost, injected.failed]))
        self._say(f"{self._now():7.2f} s: {told} {more}".rstrip())

    def _until_calm(self) -> None:
        """Wait until each function has all its replicas again and no calls are left."""
        for target in self._targets:
            self._ground.until_calm(target.name)

    def _remove(self, target: Target) -> None:
        if target.name in {function.name for function in self._ground.backend.functions()}:
            self._ground.backend.remove(target.name)

    def _now(self) -> float:
        return time.monotonic() - self._began
