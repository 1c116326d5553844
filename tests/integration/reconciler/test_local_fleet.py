"""How the reconciler watches local functions, and the cost of many functions without calls."""

from __future__ import annotations

import dataclasses
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from funker.backends.local.fleet import LocalFleet, notify_agent
from funker.deploy.keys import create_key, remove_key
from funker.protocol.status import RouterStatus
from funker.spec import ScalePolicy
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.limits import NEVER_S
from tests.waiting import result_of, until

IDLE_FUNCTIONS = 200
#: Seconds for which computing time is measured.
MEASUREMENT_S = 8.0


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    with TemporaryMachine() as machine:
        machine.up()
        machine.deploy("def handle(): return 1", isolation="process", scale=ScalePolicy(min=0))
        yield machine


def test_an_observation_reads_only_changed_functions(machine: Machine) -> None:
    fleet = LocalFleet(machine.state)
    (before,) = fleet.observe().functions
    assert fleet.observe().functions[0] is before
    machine.backend.scale("add", 0)
    (after,) = fleet.observe().functions
    assert (before.wanted, after.wanted, after.pinned) == (1, 0, True)


def test_a_removed_key_wakes_the_reconciler(machine: Machine) -> None:
    create_key(machine.backend, "shop", call=["add"], serve=[])
    fleet = LocalFleet(machine.state)
    fleet.observe()
    remove_key(machine.backend, "shop")
    result_of(lambda: fleet.wait(NEVER_S))


def test_two_hundred_functions_scaled_to_zero_use_almost_no_cpu(machine: Machine) -> None:
    template = machine.state.record("add")
    assert template is not None
    for number in range(IDLE_FUNCTIONS):
        spec = template.spec.changed(name=f"add-{number}", replicas=0)
        machine.state.put(dataclasses.replace(template, spec=spec))
    notify_agent(machine.state)
    with machine.backend.controller() as controller:
        until(
            lambda: (
                len(RouterStatus.from_json(controller.query("status")).functions) > IDLE_FUNCTIONS
            ),
            "the functions",
        )
    before = _cpu_seconds(machine)
    time.sleep(MEASUREMENT_S)
    shares = {
        name: (seconds - before[name]) / MEASUREMENT_S
        for name, seconds in _cpu_seconds(machine).items()
    }
    assert sum(shares.values()) < 0.15, shares


def _cpu_seconds(machine: Machine) -> dict[str, float]:
    """Return the CPU seconds of each process of the controller."""
    seconds_by_name = {}
    for name, pid in machine.controller().items():
        if pid is None:  # the gateway: it serves no address here
            continue
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        seconds_by_name[name] = sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")
    return seconds_by_name
