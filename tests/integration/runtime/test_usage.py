"""The reported resource usage of a call, including child processes."""

from __future__ import annotations

import sys

import pytest

from funker.protocol.messages import Ack, Error, Result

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


def outcome(peer, served, body):
    caller = peer(served)
    call = caller.call(body)
    found = caller.receive(Result, Error)
    caller.send(Ack(id=call.id))
    return found


@pytest.mark.parametrize(
    ("do", "status"), [("compute", None), ("raise", 0), ("crash", 134), ("elsewhere", None)]
)
def test_an_outcome_reports_cpu_time_and_memory(serve, peer, isolation, do, status):
    served = serve(HANDLER, FUNKER_ISOLATION=isolation, FUNKER_SLOTS="1")
    process = outcome(peer, served, b'{"do":"%s"}' % do.encode()).process
    assert 50_000 <= process["cpu_us"] < 400_000
    assert process.get("exit") == status
    if do == "crash" and isolation == "process":
        assert "memory" not in process  # no process can report any more
    else:
        assert (64 * MIB if do != "elsewhere" else MIB) < process["memory"] < 1024 * MIB


def test_a_program_is_counted_as_well(serve, peer, isolation):
    code = "import time\nwhile time.process_time() < 0.05: pass\nprint(1)"
    command = [sys.executable, "-m", "funker_runtime", sys.executable, "-S", "-c", code]
    served = serve("", command=command, FUNKER_ISOLATION=isolation, FUNKER_SLOTS="1")
    assert outcome(peer, served, b"").process["cpu_us"] >= 50_000
