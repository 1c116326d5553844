"""The reported resource usage of a call, including child processes."""

from __future__ import annotations

import shutil
import sys
import textwrap
from pathlib import Path

import pytest

from funker.protocol.messages import Ack, Error, Result
from funker_runtime import linux

MIB = 1 << 20
#: Loading takes much more CPU time than each call.
HANDLER = """
    import os, subprocess, sys, time

    def compute(seconds):
        began = time.process_time()
        while time.process_time() < began + seconds:
            pass

    compute(0.5)

    def handle(do, seconds=0.05, size=64 << 20):
        if do == "elsewhere":
            code = f"import time\\nwhile time.process_time() < {seconds}: pass"
            subprocess.run([sys.executable, "-S", "-c", code], check=True)
            return
        kept = b"x" * size
        compute(seconds)
        if do == "raise":
            raise ValueError(do)
        if do == "crash":
            os.abort()
"""


@pytest.fixture(params=["container", "process"])
def isolation(request):
    return request.param


def outcome(connect_peer, replica, body):
    caller = connect_peer(replica)
    call = caller.call(body)
    message = caller.receive(Result, Error)
    caller.send(Ack(id=call.id))
    return message


@pytest.mark.parametrize(
    ("do", "status"), [("compute", None), ("raise", 0), ("crash", 134), ("elsewhere", None)]
)
def test_an_outcome_reports_cpu_time_and_memory(start_replica, connect_peer, isolation, do, status):
    replica = start_replica(HANDLER, FUNKER_ISOLATION=isolation, FUNKER_SLOTS="1")
    process = outcome(connect_peer, replica, b'{"do":"%s"}' % do.encode()).process
    assert 50_000 <= process["cpu_us"] < 400_000
    assert process.get("exit") == status
    if do == "crash" and isolation == "process":
        assert "memory" not in process  # no process can report any more
    else:
        assert (64 * MIB if do != "elsewhere" else MIB) < process["memory"] < 1024 * MIB


def test_a_program_is_counted_as_well(start_replica, connect_peer, isolation):
    code = "import time\nwhile time.process_time() < 0.05: pass\nprint(1)"
    command = [sys.executable, "-m", "funker_runtime", sys.executable, "-S", "-c", code]
    replica = start_replica("", command=command, FUNKER_ISOLATION=isolation, FUNKER_SLOTS="1")
    assert outcome(connect_peer, replica, b"").process["cpu_us"] >= 50_000


#: Shares its core with three busy processes, so a call waits for three quarters of the time.
CONTENDED = """
    import os, time

    def handle():
        os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
        ends_at = time.monotonic() + 0.3
        for _ in range(3):
            if os.fork() == 0:
                while time.monotonic() < ends_at:
                    pass
                os._exit(0)
        while time.monotonic() < ends_at:
            pass
        time.sleep(0.05)
"""


@pytest.mark.skipif(not Path(linux.SCHEDSTAT_PATH).exists(), reason="needs scheduler statistics")
@pytest.mark.parametrize("mode", ["process", "none"])
def test_the_uncontended_time_includes_sleep_but_no_waits_for_a_core(
    start_replica, connect_peer, mode
):
    replica = start_replica(CONTENDED, FUNKER_ISOLATION=mode, FUNKER_SLOTS="1")
    result = outcome(connect_peer, replica, b"{}")
    assert 50_000 <= result.process["uncontended_us"] < 1000 * (result.times["run"] - 100)


@pytest.mark.parametrize(
    ("code", "mode", "slots"),
    [
        ("def handle(): pass", "container", "1"),
        ("def handle(): pass", "none", "2"),
        ("async def handle(): pass", "none", "1"),
    ],
)
def test_containers_threads_and_coroutines_report_no_uncontended_time(
    start_replica, connect_peer, code, mode, slots
):
    replica = start_replica(code, FUNKER_ISOLATION=mode, FUNKER_SLOTS=slots)
    assert "uncontended_us" not in outcome(connect_peer, replica, b"{}").process


def test_a_sandboxed_call_finds_no_descriptor_of_the_clock(start_replica, connect_peer):
    code = """
        import os

        def handle():
            return [os.path.realpath(f"/proc/self/fd/{fd}") for fd in os.listdir("/proc/self/fd")]
    """
    result = outcome(
        connect_peer, start_replica(code, FUNKER_ISOLATION="process", FUNKER_SLOTS="1"), b"{}"
    )
    assert b"socket:" in result.body
    assert b"schedstat" not in result.body


def test_a_fresh_process_reports_what_its_import_has_cost(start_replica, connect_peer):
    code = textwrap.dedent(HANDLER) + "time.sleep(0.3)"
    replica = start_replica(code, FUNKER_ISOLATION="process", FUNKER_PRELOAD="")
    process = outcome(connect_peer, replica, b'{"do":"compute"}').process
    assert process["cpu_us"] >= 550_000
    assert 750_000 <= process["start_us"] <= process["uncontended_us"] - 40_000


@pytest.mark.parametrize("preload", ["", "True"])
def test_a_fresh_process_reports_the_start_of_node_js(start_replica, connect_peer, preload):
    replica = start_replica(
        "export default () => process.cpuUsage().user",
        file="handler.mjs",
        FUNKER_ISOLATION="process",
        FUNKER_PRELOAD=preload,
        FUNKER_JAVASCRIPT=shutil.which("node"),
    )
    result = outcome(connect_peer, replica, b"{}")
    assert result.process["cpu_us"] >= int(result.body) / 2
    assert result.process["start_us"] > result.process["cpu_us"] / 2
