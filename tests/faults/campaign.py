"""Run a schedule of faults under a steady load, then check the ledger."""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace

from funker.protocol.errors import FunkerError
from tests.faults import kinds, processes, schedule
from tests.faults.harness import JOBS, RECONCILER, ROUTER, Harness
from tests.faults.judge import judge
from tests.faults.judge.verdict import Verdict
from tests.faults.ledger import Fault
from tests.faults.plans import Plan
from tests.faults.schedule import PlannedFault, Target
from tests.waiting import WAIT_TIMEOUT_S

#: The share of all calls that a campaign's faults may cost.
MAX_LOSS_SHARE = 0.005


class Campaign:
    """Injects the faults of one seed into one backend."""

    def __init__(
        self,
        harness: Harness,
        plan: Plan,
        seed: int,
        *,
        seconds: float,
        calls: float = math.inf,
        log: Callable[[str], None],
    ) -> None:
        """Stop the load after `seconds`, or after `calls` calls if these are made earlier."""
        self._harness = harness
        self._plan = plan
        self._seed = seed
        self._seconds = seconds
        self._calls = calls
        self._log = log
        self._targets = list(plan.functions)
        self._specs = {
            target.name: spec | target.settings for target, spec in plan.functions.items()
        }
        self._generation = 0
        self._began = 0.0
        self._injected: list[Fault] = []

    def run(self) -> Verdict:
        """Deploy the functions, inject faults under load, and check the ledger.

        Removes the functions at the end.
        """
        harness, plan = self._harness, self._plan
        faults = self._schedule()
        self._log(f"seed {self._seed}: {len(faults)} faults in at most {self._seconds:g} s")
        try:
            for target in self._targets:
                harness.deploy(target.name, **self._specs[target.name])
            harness.clear_ledger()
            names = [(target.name, target.idempotent) for target in self._targets]
            limits = {"seconds": self._seconds, "calls": self._calls}
            harness.start_callers(harness.workload(names, **limits, **plan.load, seed=self._seed))
            harness.wait_for_events("operations", 1)
            self._inject(faults)
            harness.wait_for_callers(self._seconds - self._now() + WAIT_TIMEOUT_S + plan.longest)
            self._wait_until_idle()
        finally:
            with ThreadPoolExecutor() as threads:
                list(threads.map(self._remove, self._targets))
        return judge(replace(harness.ledger(), faults=self._injected), plan.rules)

    def _schedule(self) -> tuple[PlannedFault, ...]:
        return schedule.schedule(
            self._seed,
            self._seconds,
            self._targets,
            kinds=self._plan.kinds,
            loss_budget=self._loss_budget_at(self._plan.rate),
        )

    def _loss_budget_at(self, rate: float) -> int:
        """Return how many calls the faults may cost at `rate` calls per second.

        The first loss is allowed from 120 planned calls on: the judge accepts one loss in 100
        calls, and callers may make fewer calls than planned.
        """
        return int(rate * self._seconds * MAX_LOSS_SHARE + 0.4)

    def _inject(self, faults: tuple[PlannedFault, ...]) -> None:
        self._began = time.monotonic()
        # A deploy or scaling takes long, so it runs beside the next faults, at most one per
        # function.
        changes: dict[str, Future[None]] = {}
        delay_s = 0.0  # seconds behind the schedule; the gaps between faults stay
        at_risk = 0
        with ThreadPoolExecutor() as threads:
            for fault in faults:
                time.sleep(max(0.0, fault.at + delay_s - self._now()))
                if self._now() > self._seconds or self._harness.callers_are_done():
                    break
                cost = schedule.calls_at_risk(fault, self._targets)
                rate = self._harness.calls_made() / self._now() if cost else 0.0
                if cost and at_risk + cost > self._loss_budget_at(rate):
                    self._log(f"{self._now():7.2f} s: no {fault.kind}, as calls are few")
                    continue
                at_risk += cost
                if fault.kind in (kinds.REDEPLOY, kinds.SCALE):
                    with contextlib.suppress(KeyError):
                        changes.pop(fault.target).result()
                    changes[fault.target] = threads.submit(self._change, fault)
                else:
                    self._inject_one(fault)
                lasts = fault.amount if fault.kind in schedule.LASTING else 0.0
                delay_s = self._now() - fault.at - lasts
            for change in changes.values():
                change.result()

    def _inject_one(self, fault: PlannedFault) -> None:
        harness = self._harness
        with self._recorded(fault) as record:
            match fault.kind:
                case kinds.REPLICA | kinds.WORKER:
                    find = harness.worker if fault.kind == kinds.WORKER else harness.main_process
                    victim = harness.kill(lambda: find(fault.target, fault.pick))
                    record.replica = victim.variables.get("FUNKER_REPLICA", "")
                    (target,) = (each for each in self._targets if each.name == fault.target)
                    record.slots, record.sent_ahead = target.slots, target.sent_ahead
                case kinds.ROUTER:
                    harness.kill_module(ROUTER)
                case kinds.RECONCILER:
                    harness.kill_module(RECONCILER)
                case kinds.JOBS:
                    harness.kill_module(JOBS)
                case kinds.JOBS_OUTAGE:
                    harness.keep_down(fault.amount, JOBS)
                case kinds.DATABASE:
                    harness.stop_database(fault.amount)
                case kinds.ROUTER_OUTAGE:
                    harness.keep_down(fault.amount, ROUTER)
                case kinds.ENGINE:
                    record.kind = harness.engine_fault
                    harness.stop_engine(fault.amount)
                case kinds.PARTITION:
                    record.node = harness.node(fault.pick)
                    on_node = harness.processes(record.node)
                    record.roles = [kinds.HAD_ROUTER] if processes.running(on_node, ROUTER) else []
                    for target in self._targets:
                        replicas = len(processes.main_processes(on_node, target.name))
                        record.slots += replicas * target.slots
                        record.sent_ahead += replicas * target.sent_ahead
                    # On a busy machine, the preparation takes seconds.
                    record.began = harness.partition(record.node, fault.amount)

    def _change(self, fault: PlannedFault) -> None:
        with self._recorded(fault) as record:
            try:
                if fault.kind == kinds.SCALE:
                    self._harness.backend.scale(fault.target, int(fault.amount))
                else:
                    self._generation += 1
                    spec = dict(self._specs[fault.target])
                    if "replicas" in spec:
                        spec["replicas"] = self._harness.backend.find(fault.target).wanted
                    self._harness.deploy(fault.target, generation=self._generation, **spec)
            except FunkerError as error:
                record.error = f"{type(error).__name__}: {error.message}"

    @contextlib.contextmanager
    def _recorded(self, fault: PlannedFault) -> Iterator[Fault]:
        callers = self._plan.load.get("callers", self._harness.callers)
        record = Fault(kind=fault.kind, function=fault.target, began=time.time(), callers=callers)
        yield record
        record.ended = time.time()
        self._injected.append(record)
        amount = f"{fault.amount:g}" if fault.amount else ""
        self._log(" ".join(filter(None, [f"{self._now():7.2f} s: {record}", amount, record.error])))

    def _wait_until_idle(self) -> None:
        """Wait until each function has all its replicas again and no calls are left."""
        for target in self._targets:
            self._harness.wait_until_idle(target.name)

    def _remove(self, target: Target) -> None:
        if target.name in {function.name for function in self._harness.backend.functions()}:
            self._harness.backend.remove(target.name)

    def _now(self) -> float:
        return time.monotonic() - self._began
