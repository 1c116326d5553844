"""HTTP clients make quick calls under leases while processes are killed. No call runs twice."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from funker.backends.errors import NoController
from funker.deploy.keys import create_key, remove_key
from funker.protocol.errors import CallError
from funker.protocol.status import RouterStatus
from tests.faults import kinds, processes
from tests.faults.campaign import Campaign
from tests.faults.harness import GATEWAY, Harness
from tests.faults.judge.verdict import FAILED, Rules, Verdict, Violation
from tests.faults.plans import OUTCOME_TIMEOUT_S, STRESS_RATE, Plan
from tests.faults.schedule import PlannedFault, Target
from tests.waiting import WAIT_TIMEOUT_S

CLIENTS = 8
KINDS = (kinds.WORKER, kinds.REPLICA, kinds.GATEWAY, kinds.ROUTER, kinds.JOBS)
#: How often each kind of fault occurs.
ROUNDS = int(os.environ.get("FUNKER_FAULT_ROUNDS") or 1)
#: The number of leased calls before each fault, and after the last. A fault may cost each client a
#: call, and 99% of all calls must succeed.
CALLS_PER_FAULT = 100 * CLIENTS
#: How long a busy gateway may take to notice that a replica's connection has closed.
UNNOTICED_S = 1.0
#: Calls that a replica hands over to the router. Each occurs once in `ONE_IN` calls.
SLOW, FAILING, STREAMED = {"seconds": 0.08}, {"fails": True}, {"in_parts": True}
ONE_IN = 200

#: Each function's handler, slots and rare calls. All have `isolation: none`: with a process per
#: call, a busy machine is too slow for leases, so only the simulations cover that.
HANDLERS: dict[str, tuple[dict[str, Any], int, list[Any]]] = {
    "def": ({}, 1, [SLOW, FAILING, STREAMED]),
    "async": ({"handler": "handler:handle_async"}, 4, [SLOW, FAILING]),
    "threads": ({}, 4, [SLOW, FAILING, STREAMED]),
}


def leased_calls(handler: str, gateway: str, token: str, seed: int) -> Plan:
    spec, slots, rare = HANDLERS[handler]
    target = Target(
        f"leased-{handler}-{seed}",
        idempotent=False,
        replicas=2,
        isolation="none",
        slots=slots,
        gateway_processes=1,  # a swarm's gateway may have more, but one can send all these calls
        callers=CLIENTS,
    )
    load = {"gateway": gateway, "token": token, "callers": CLIENTS, "rare": rare, "one_in": ONE_IN}
    return Plan(
        {target: {"replicas": 2, "public": True, **spec}},
        kinds=KINDS,
        rate=STRESS_RATE,
        load={**load, "takes": (0.0, 0.0), "pause": 0.0},
        rules=Rules(outcome_timeout_s=OUTCOME_TIMEOUT_S),
    )


class LeaseCampaign(Campaign):
    """Injects each fault once leases are in use again, rather than at a fixed time.

    It counts the leased calls that gateways have reported to routers. That is a lower bound, which
    lacks the calls that were handed over, and the last ones before a gateway or a router is killed.
    """

    def __init__(self, harness: Harness, plan: Plan, seed: int, log: Callable[[str], None]) -> None:
        super().__init__(harness, plan, seed, seconds=2 * ROUNDS * WAIT_TIMEOUT_S, log=log)
        self._leased_by_router: dict[str, int] = {}

    def run(self) -> Verdict:
        verdict = super().run()
        verdict.leased = sum(self._leased_by_router.values())
        if verdict.leased < verdict.calls / 2:  # all calls are eligible
            message = f"only {verdict.leased} of {verdict.calls} calls used a lease"
            verdict.violations.append(Violation(0.0, "", FAILED, message))
        return verdict

    def _schedule(self) -> tuple[PlannedFault, ...]:
        return super()._schedule()[: ROUNDS * len(KINDS)]

    def _inject(self, faults: tuple[PlannedFault, ...]) -> None:
        self._began = time.monotonic()
        try:
            for fault in faults:
                self._wait_for_leased_calls()
                self._inject_one(fault)
            self._wait_for_leased_calls()
        finally:
            self._harness.stop_callers()

    def _inject_one(self, fault: PlannedFault) -> None:
        if fault.kind == kinds.GATEWAY:
            with self._recorded(fault) as record:
                # A client may reconnect to the next process just before that one is killed.
                record.callers = CLIENTS * self._harness.kill_modules(GATEWAY)
        else:
            super()._inject_one(
                replace(fault, pick=self._busiest(fault)) if fault.target else fault
            )
        if fault.kind == kinds.REPLICA:
            self._injected[-1].unnoticed_s = UNNOTICED_S

    def _busiest(self, fault: PlannedFault) -> float:
        """Return the `pick` for a process of the first replica by name, which gateways prefer."""
        running = self._harness.processes()
        victims = processes.main_processes(running, fault.target)
        if fault.kind == kinds.WORKER:
            victims = processes.workers(running, victims)
        if not victims:
            return fault.pick
        names = [victim.variables.get("FUNKER_REPLICA", "") for victim in victims]
        indexes = [index for index, name in enumerate(names) if name == min(names)]
        index = indexes[round(fault.pick * (len(indexes) - 1))]
        return (index + 0.5) / len(victims)

    def _wait_until_idle(self) -> None:
        super()._wait_until_idle()
        self._count_leased_calls()

    def _wait_for_leased_calls(self) -> None:
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        time.sleep(0.5)  # calls from before the fault are still being reported
        wanted = self._count_leased_calls() + CALLS_PER_FAULT
        while (leased := self._count_leased_calls()) < wanted:
            output = self._harness.callers_output()
            assert output is None, f"the callers failed: {output}"
            assert time.monotonic() < deadline, f"only {leased} of {wanted} calls used a lease"
            time.sleep(0.1)

    def _count_leased_calls(self) -> int:
        (target,) = self._targets
        try:
            with self._harness.backend.controller() as controller:
                status = RouterStatus.from_json(controller.query("status"))
        except CallError, NoController:
            pass  # the router is restarting
        else:
            if (function := status.functions.get(target.name)) is not None:
                self._leased_by_router[status.epoch] = function.leased
        return sum(self._leased_by_router.values())


@pytest.mark.parametrize(
    ("harness", "handler"),
    [
        *(("local", handler) for handler in HANDLERS),
        # A killed container's connections may end differently, whatever its handler is.
        pytest.param("swarm", "def", marks=pytest.mark.swarm),
    ],
    indirect=["harness"],
)
def test_no_leased_call_runs_twice_and_a_fault_explains_each_error(
    harness: Harness, handler: str, seed: int, log: Callable[[str], None]
) -> None:
    token = create_key(harness.backend, "leased", call=["leased-*"], serve=[]).token
    # A gateway requests leases only from 100 calls a second on. Beside other tests, the callers
    # wouldn't keep up that rate on a slow machine.
    try:
        with harness.gateway() as gateway, harness.cpu_priority():
            plan = leased_calls(handler, gateway, token, seed)
            verdict = LeaseCampaign(harness, plan, seed, log).run()
    finally:
        remove_key(harness.backend, "leased")

    log(str(verdict))
    assert not verdict.violations, f"FUNKER_FAULT_SEED={seed}: {verdict}"
    assert verdict.faults == dict.fromkeys(KINDS, ROUNDS)
