"""The output of handlers is logged immediately, is included in errors, and never blocks a call."""

from __future__ import annotations

import os
import signal
import sys

import pytest

import funker
from funker.protocol.messages import Accept, Ack, Error, Pong, Result


def test_output_is_passed_on_while_the_call_runs(start_replica, connect_peer, reports):
    replica = start_replica(
        """
        import os, sys, time
        from reporting import report

        def handle():
            print("to stdout")
            print("to stderr", file=sys.stderr)
            os.system("echo from a child")
            report("printed")
            while not os.path.exists("go"):
                time.sleep(0.01)
            sys.stdout.write("no newline at the end")
        """
    )
    caller = connect_peer(replica)
    call = caller.call()
    reports.wait()
    caller.receive(Pong)  # half a second later
    assert replica.stdout() == "to stdout\nfrom a child\n"
    assert replica.stderr() == "to stderr\n"
    (replica.directory / "go").touch()
    caller.receive(Result)
    caller.send(Ack(id=call.id))
    replica.next_exit()
    assert replica.stdout() == "to stdout\nfrom a child\nno newline at the end"


def test_output_at_the_end_of_the_process_is_logged_too(start_replica):
    replica = start_replica(
        """
        import atexit

        def handle():
            atexit.register(print, "so long")
            return "answer"
        """
    )
    assert replica() == "answer"
    replica.next_exit()
    assert replica.stdout() == "so long\n"


def test_the_error_has_the_tail_of_the_output_even_with_invalid_bytes(start_replica):
    replica = start_replica(
        """
        import os

        def handle():
            os.write(1, b"early\\n" + b"." * 10_000)
            os.write(2, b"\\xff\\xfe\\x00 \\xe2\\x82 end\\n")
            raise ValueError
        """
    )
    with pytest.raises(funker.FunctionError) as caught:
        replica()
    tail = caught.value.output_tail
    assert tail.endswith("\ufffd\ufffd\x00 \ufffd end\n")
    assert "early" not in tail
    assert 8000 < len(tail) <= 8192
    replica.next_exit()
    assert b"\xff\xfe\x00" in (replica.directory / "stderr").read_bytes()


def test_fifty_megabytes_of_output_are_logged_completely(start_replica):
    replica = start_replica(
        """
        def handle(lines):
            for n in range(lines):
                print(f"{n:099}")
            raise ValueError
        """,
        FUNKER_LOG_LIMIT="60000000",
    )
    with pytest.raises(funker.FunctionError) as caught:
        replica(lines=500_000)
    assert caught.value.output_tail.endswith(f"{499_999:099}\n")
    replica.next_exit()
    assert (replica.directory / "stdout").stat().st_size == 50_000_000


@pytest.mark.parametrize(
    "close",
    [
        "os.close(1); os.close(2)",
        "sys.stdout.close(); sys.stderr.close()",
        "sys.stdout = sys.stderr = None",
        "os.closerange(0, 3)",
        "sys.stdout.write('half a line'); os.close(1)",
        "sys.stdout = open('/dev/full', 'w')",
    ],
)
def test_a_handler_may_close_its_output_and_work_on(start_replica, close):
    replica = start_replica(
        f"""
        import os, sys, time

        def handle(n):
            {close}
            time.sleep(0.3)  # past all that might be done about the ends of its pipes
            return n + 1
        """
    )
    assert replica(n=1) == 2
    assert replica(n=2) == 3
    assert [replica.next_exit().status for _ in range(2)] == [0, 0]


def test_a_child_that_keeps_the_output_open_does_not_delay_the_result(start_replica, reports):
    replica = start_replica(
        """
        import subprocess
        from reporting import report

        def handle():
            report(subprocess.Popen(["sleep", "3600"], start_new_session=True).pid)
            print("done")
            return "done"
        """
    )
    assert replica() == "done"
    # The process has left the worker's group, so only the end of a container would end it.
    assert replica.next_exit().status == 0
    os.kill(int(reports.wait()), signal.SIGKILL)
    assert replica.stdout() == "done\n"


@pytest.mark.parametrize(
    ("ends", "form"), [("returns", "plain"), ("raises", "json"), ("hangs", "json")]
)
def test_a_blocked_log_stops_neither_heartbeats_nor_the_outcome(
    start_replica, connect_peer, tmp_path, ends, form
):
    fifo = tmp_path / "log"
    os.mkfifo(fifo)
    reader = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
    replica = start_replica(
        """
        import os, sys, threading
        from reporting import report

        def flood():
            while True:
                os.write(1, b"." * 65536)

        def handle(ends):
            thread = threading.Thread(target=flood, daemon=True)
            thread.start()
            thread.join(1)
            if ends == "returns":
                return "answer"
            if ends == "raises":
                raise ValueError("in spite of all")
            thread.join()
        """,
        command=["sh", "-c", f"exec {sys.executable} -m funker_runtime >{fifo} 2>&1"],
        FUNKER_LOG=form,
    )
    caller = connect_peer(replica)
    limit = {"timeout_ms": 2000} if ends == "hangs" else {}
    call = caller.call(b'{"ends": "%s"}' % ends.encode(), **limit)
    caller.receive(Accept)
    assert caller.receive().state == "busy"
    outcome = caller.receive(Result, Error)
    if ends == "returns":
        assert outcome.body == b"answer"
    elif ends == "raises":
        assert outcome.message == "ValueError: in spite of all"
    else:
        assert outcome.code == "function_timeout"
    caller.send(Ack(id=call.id))
    assert replica.next_exit().status == 0
    os.close(reader)


def test_a_log_whose_reader_has_gone_fails_no_call(start_replica):
    replica = start_replica(
        "def handle(n):\n    print(n)\n    return n",
        command=["sh", "-c", f"{sys.executable} -m funker_runtime | true"],
    )
    assert replica(n=1) == 1
    assert replica(n=2) == 2


def test_a_program_that_starts_without_output_serves(start_replica):
    replica = start_replica(
        "def handle(n):\n    print(n)\n    return n",
        command=["sh", "-c", f"exec {sys.executable} -m funker_runtime <&- >&- 2>&-"],
    )
    assert replica(n=1) == 1
    assert replica.next_exit().status == 0
