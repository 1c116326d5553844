"""Ten partitions of 4 to 45 s under load. Needs a lab with three nodes."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from pathlib import Path

import pytest

from funker.backends.swarm.engine.client import connect
from funker.router.sockets import LEAK_CHECK_INTERVAL_S, MAX_LEAKED_CONNECTIONS
from tests.faults import processes
from tests.faults.campaign import Campaign
from tests.faults.harness import ROUTER
from tests.faults.judge.verdict import DUPLICATE, Rules
from tests.faults.kinds import PARTITION
from tests.faults.plans import Plan
from tests.faults.schedule import PlannedFault, Target

PARTITIONS_S = (4, 9, 18, 45, 6, 18, 12, 25, 4, 35)
#: Seconds between the network's recovery and the next cut. Aborts came 12 to 13 s after a cut.
GAP_S = 15
#: A limit only: the test ends the load after the last partition.
MAX_LOAD_S = 1500
#: Descriptors that aren't established connections: files, ZeroMQ's own, and the listening sockets.
OTHER_DESCRIPTORS = 64
#: Connections that can leak between two checks: one for each peer.
PEERS = 64


class Partitions(Campaign):
    def _schedule(self):
        return tuple(
            PlannedFault(0.0, PARTITION, amount=seconds, pick=number % 2 / 2)
            for number, seconds in enumerate(PARTITIONS_S)
        )

    def _inject(self, faults):
        """Inject every fault, whatever it costs, and then end the load."""
        self._began = time.monotonic()
        time.sleep(5)
        for fault in faults:
            assert not self._harness.callers_are_done(), self._harness.callers_output()
            self._inject_one(fault)
            time.sleep(GAP_S)
        self._harness.stop_callers()


def unused_descriptors(pid):
    """Count the descriptors of a process that aren't established TCP connections."""
    rows = [
        line.split()
        for table in ("tcp", "tcp6")
        if (path := Path(f"/proc/{pid}/net/{table}")).exists()
        for line in path.read_text().splitlines()[1:]
    ]
    established = {f"socket:[{row[9]}]" for row in rows if row[3] == "01"}
    count = 0
    for fd in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            count += str(fd.readlink()) not in established
    return count


@pytest.mark.swarm
def test_ten_partitions_abort_nothing_repeat_no_call_and_leak_few_descriptors(swarm, seed, log):
    if len(os.environ["FUNKER_LAB_NODES"].split()) < 3:
        pytest.skip("needs `scripts/lab up --nodes 3`")
    api = connect().client.api
    peaks, aborted, is_done = {}, {}, threading.Event()

    def aborted_tasks():
        # SIGABRT is 134. As PID 1, a process that calls abort() ends with SIGSEGV, which is 139.
        return {
            task["ID"]: (task["ServiceID"], task["Status"].get("Err"))
            for task in api.tasks()
            if task["Status"].get("ContainerStatus", {}).get("ExitCode") in (134, 139)
        }

    def watch():
        """Poll, because the swarm forgets old tasks."""
        while not is_done.wait(LEAK_CHECK_INTERVAL_S / 2):
            for router in processes.running(swarm.processes(), ROUTER):
                with contextlib.suppress(OSError):
                    count = unused_descriptors(router.pid)
                    peaks[router.pid] = max(count, peaks.get(router.pid, 0))
            aborted.update(aborted_tasks())

    earlier = aborted_tasks()
    target = Target(f"cut-{seed}", idempotent=False, replicas=3, isolation="process", slots=4)
    plan = Plan(
        {target: {"replicas": 3}},
        kinds=[PARTITION],
        rate=100.0,
        load={"callers": 8, "takes": (0.0, 0.02), "pause": 0.05},
        rules=Rules(required_faults=[PARTITION] * len(PARTITIONS_S)),
    )
    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    try:
        verdict = Partitions(swarm, plan, seed, seconds=MAX_LOAD_S, log=log).run()
        assert watcher.is_alive(), "the watcher has failed, see above"
    finally:
        is_done.set()
        watcher.join()
    log(f"{verdict}\npeak descriptors beside connections, by router: {peaks}")

    assert {id: task for id, task in (aborted | aborted_tasks()).items() if id not in earlier} == {}
    assert [violation for violation in verdict.violations if violation.kind == DUPLICATE] == []
    assert max(peaks.values()) <= MAX_LEAKED_CONNECTIONS + PEERS + OTHER_DESCRIPTORS
    assert not verdict.violations, str(verdict)
