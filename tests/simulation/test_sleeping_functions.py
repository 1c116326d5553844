"""Sleeping functions cause no work, and sending only changes decides the same as sending all."""

from __future__ import annotations

import dataclasses
import itertools
import json
import sys
import traceback
from collections.abc import Callable
from types import FrameType
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from funker.backends.models import DeployedFunction
from funker.protocol.conditions import causes
from funker.protocol.errors import ProtocolError
from funker.protocol.key_permissions import function_key
from funker.protocol.messages import Ack, Bye, Call, Message, Ping, Query, Ready, Result, encode
from funker.protocol.status import REPORTED_FIELDS, RouterStatus
from funker.reconciler import listing
from funker.reconciler.commands import Command, SetReplicas
from funker.reconciler.planner import Planner
from funker.router.core.events import Received, Tick
from funker.router.core.functions.catalogue import Catalogue, ReconcilerReports
from funker.router.core.router import Router
from funker.spec import CallPolicy, ScalePolicy
from tests.deployed import deployed
from tests.effort import case_count

ASLEEP = deployed(wanted=0, running=0, isolation="none", scale=ScalePolicy(min=0, idle=6))
CALLER, GATEWAY = b"caller", b"gateway"
#: Seconds between two passes of the reconciler.
STEP_S = 2.0
#: Seconds after which a function that has served a call is no longer active anywhere.
COOL_DOWN_S = 90


class Controller:
    """A planner, a router's core and a gateway's copy of the status, connected by JSON."""

    def __init__(self, *, sends_changes: bool = True) -> None:
        self.now = 1000.0
        self.functions: dict[str, DeployedFunction] = {}
        self.commands: list[Command] = []
        self.sent_bytes = 0
        self.gateway = RouterStatus()
        self._sends_changes = sends_changes
        self._planner = Planner()
        self._replicas: dict[str, str] = {}  # sessions by function
        self._ids = 0
        self._seen = 0
        self.restart_router()

    def restart_router(self) -> None:
        self._router = Router(epoch=self._id(), now=self.now)
        self._epoch = self._id()
        self.reports = ReconcilerReports(first_version=self._router.stamp)
        self._replicas.clear()

    def add(self, *names: str) -> None:
        for name in names:
            spec = ASLEEP.spec.model_copy(update={"name": name})
            self.functions[name] = dataclasses.replace(ASLEEP, spec=spec)
        self._planner.keys = [function_key(name, name, ()) for name in self.functions]

    def change(self, name: str, /, **fields) -> None:
        self.functions[name] = deployed(self.functions[name], **fields)

    def join(self, name: str) -> None:
        self._replicas[name] = session = self._id()
        self._send(name.encode(), Ready(function=name, replica=name, session=session))

    def leave(self, name: str) -> None:
        self._send(name.encode(), Bye(replica=name, session=self._replicas.pop(name)))

    def call(self, name: str) -> None:
        id = self._id()
        self._send(CALLER, Ping(number=0))
        self._send(CALLER, Ping(number=0, echo=self._router.stamp))
        self._send(CALLER, Call(id=id, function=name, deadline_ms=5000, body=b"{}"))
        demand = self._router.take_demand(self.now)
        statuses = {name: status.to_json() for name, status in demand.items()}
        self._execute(self._planner.on_demand(statuses, self.now))
        self._send(name.encode(), Result(id=id, body=b"1"))
        self._send(CALLER, Ack(id=id))

    def run(self, seconds: float, *, step_s: float = STEP_S) -> None:
        for _ in range(round(seconds / step_s)):
            self.now += step_s
            for name in self._replicas:
                self._send(name.encode(), Ping(number=0))
            self._router.on(Tick(), self.now)
            commands = self._planner.observe([*self.functions.values()], self.now)
            self._execute(commands + self._planner.on_status(self._report(), self.now, self.now))
            self._poll()

    def status(self) -> RouterStatus:
        functions = self._router.status(self.now)
        self.reports.add_to(functions)
        return RouterStatus.from_json(self._transfer(RouterStatus(functions=functions)))

    def _execute(self, commands: list[Command]) -> None:
        self.commands += commands
        for command in commands:
            if isinstance(command, SetReplicas) and command.name in self.functions:
                self.change(command.name, wanted=command.replicas, running=command.replicas)
                self._planner.on_scaled(command.name, command.replicas, self.now)
                if command.replicas and command.name not in self._replicas:
                    self.join(command.name)
                elif not command.replicas and command.name in self._replicas:
                    self.leave(command.name)

    def _report(self) -> dict[str, Any]:
        body = self._planner.snapshot(self.now, self.now)
        self.sent_bytes += len(body)
        try:
            catalogue = self.reports.update(body, self.now)
        except ProtocolError:
            catalogue = self.reports.update(self._planner.snapshot(self.now, self.now), self.now)
        self._router.on(catalogue, self.now)
        listed = None if isinstance(catalogue, Catalogue) else catalogue.desired_replicas
        functions = self._router.status(self.now, include_replicas=False, changed=listed)
        status = self._transfer(RouterStatus(epoch=self._epoch, functions=functions))
        if self._sends_changes:
            self._planner.on_snapshot_confirmed({"catalogue_version": self.reports.version})
        return status

    def _poll(self) -> None:
        query = Query(number=1, what="status", seen=self._seen, wait_ms=1, changes=True)
        long_polls = self._router.long_polls
        long_polls.hold(GATEWAY, query, self.now)
        ((_, self._seen),) = long_polls.pop_ready(self.now + 0.5)
        changed = long_polls.changed_since(query)
        status = RouterStatus(functions=self._router.status(self.now, changed=changed))
        self.reports.add_to(status.functions)
        status.changed = None if changed is None else [*changed, *status.functions]
        self.gateway = RouterStatus.from_json(self._transfer(status)).completed_from(self.gateway)

    def _transfer(self, status: RouterStatus) -> dict[str, Any]:
        body = json.dumps(status.to_json())
        self.sent_bytes += len(body)
        return dict(json.loads(body))

    def _send(self, peer: bytes, message: Message) -> None:
        self._router.on(Received(peer, message, encode(message)), self.now)

    def _id(self) -> str:
        self._ids += 1
        return f"{self._ids:032x}"


def lines_run(work: Callable[[], None]) -> int:
    """Count the lines of Python that run, except for comparing the backend's list with the last."""
    lines = 0

    def count(frame: FrameType, event: str, _: object):
        nonlocal lines
        lines += event == "line"
        return count

    def trace(frame: FrameType, *_: object):
        innermost = itertools.islice(traceback.walk_stack(frame), 3)
        is_comparing = any(each.f_code is listing._changed.__code__ for each, _ in innermost)
        return None if is_comparing else count

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(previous)
    return lines


def costs(sleeping: int) -> dict[str, tuple[int, int]]:
    """Return the lines run and the bytes sent for each kind of change."""
    controller = Controller()
    names = [f"sleeping-{number}" for number in range(sleeping)]
    controller.add("add", *names)
    controller.run(STEP_S)
    for name in names:  # the router keeps more about functions that have run
        controller.join(name)
        controller.leave(name)
    controller.run(30, step_s=6)

    def serve_a_call() -> None:
        controller.call("add")
        controller.run(COOL_DOWN_S)
        assert [each.replicas for each in controller.commands if type(each) is SetReplicas] == [
            1,
            0,
        ]

    def redeploy() -> None:
        controller.change("add", image="add:2", calls=CallPolicy(retries=2))
        controller.run(20)
        assert controller.gateway.functions["add"].image == "add:2"

    measured = {}
    for kind, change in {
        "nothing": lambda: controller.run(20),
        "a call": serve_a_call,
        "a new version": redeploy,
    }.items():
        controller.sent_bytes = 0
        measured[kind] = lines_run(change), controller.sent_bytes
    assert len(controller.gateway.functions) == sleeping + 1
    return measured


@pytest.mark.parametrize("sleeping", [case_count(10_000)])
def test_the_work_for_a_change_does_not_grow_with_the_sleeping_functions(sleeping: int) -> None:
    costs(1)  # fills caches
    few = costs(10)
    # Caches and finalizers add a few lines. One line for each function would add at least 1000.
    assert costs(sleeping) == {kind: pytest.approx(cost, abs=100) for kind, cost in few.items()}


NAMES = st.sampled_from(["add", "mul", "add--next"])
EVENTS = st.one_of(
    st.tuples(st.sampled_from(["add", "call", "remove", "redeploy", "pin", "warn"]), NAMES),
    st.tuples(st.just("run"), st.sampled_from([2, 14, COOL_DOWN_S])),
    st.tuples(st.just("restart"), st.none()),
)


def apply(controller: Controller, kind: str, argument) -> None:
    function = controller.functions.get(argument)
    match kind:
        case "run":
            controller.run(argument)
        case "restart":
            controller.restart_router()
        case "call":
            controller.call(argument)
        case "add" if function is None:
            controller.add(argument)
        case "remove" if function is not None:
            del controller.functions[argument]
        case "redeploy" if function is not None:
            controller.change(argument, image=function.image + "+")
        case "pin" if function is not None:
            controller.change(argument, pinned=not function.pinned)
        case "warn" if function is not None:
            conditions = () if function.conditions else causes("missing", "no suitable node")
            controller.change(argument, conditions=conditions)


@settings(max_examples=case_count(400))
@given(st.lists(EVENTS, min_size=5, max_size=20))
def test_incremental_snapshots_have_the_same_effect_as_full_ones(
    events: list[tuple[str, Any]],
) -> None:
    changes = Controller()
    full = Controller(sends_changes=False)
    for event in [("add", "add"), ("add", "mul"), ("run", 14), *events]:
        for controller in (changes, full):
            apply(controller, *event)
            controller.run(STEP_S)
        assert sorted(map(repr, changes.commands)) == sorted(map(repr, full.commands))
        assert changes.reports.functions == full.reports.functions
        assert as_gateways_use(changes.gateway) == as_gateways_use(full.status())
        if (saved := changes.reports.take_unsaved()) is not None:
            successor = ReconcilerReports()
            successor.load_cached(saved)
            assert successor.functions == changes.reports.functions


def as_gateways_use(status: RouterStatus) -> dict[str, list[object]]:
    fields = (*REPORTED_FIELDS, "conditions", "names", "policy", "replicas", "failing", "start_s")
    return {
        name: [getattr(function, field) for field in fields]
        for name, function in status.functions.items()
    }
