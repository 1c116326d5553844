"""Streams through a real router, which may die."""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
from funker.client.call_encoding import request
from funker.client.transport import pool as shared_transports
from funker.client.transport.pool import open_transport
from funker.protocol.messages import BYTES
from tests.limits import NEVER_S
from tests.waiting import SHORT_TIMEOUT_S, result_of
from tests.warm_python import Popen

#: Counts, and with `until`, waits for that file before the next number.
COUNT = """
    import os, time
    from reporting import report

    def handle(to=3, step=1, until="", size=1, fail=False):
        try:
            for n in range(0, to, step):
                yield n if size == 1 else bytes([n % 256]) * size
                while until and not os.path.exists(until):
                    time.sleep(0.01)
            if fail:
                raise LookupError("no more")
        finally:
            report("over")
"""
#: Counts for many streams at once.
MANY = """
    import asyncio

    async def handle(to, pause):
        for n in range(to):
            yield n
            await asyncio.sleep(pause)
"""
DIGEST = """
    import hashlib
    from typing import BinaryIO
    from reporting import report

    def handle(file: BinaryIO):
        report("began")
        digest = hashlib.file_digest(file, "sha256").hexdigest()
        report(digest)
        return digest
"""
#: Takes nothing of a body.
STUCK = """
    import time
    from typing import BinaryIO
    from reporting import report

    def handle(file: BinaryIO):
        report("began")
        time.sleep(60)
"""
ISOLATIONS = pytest.mark.parametrize("isolation", ["container", "process", "none"])


async def read(stream):
    return [chunk async for chunk in stream]


@ISOLATIONS
def test_chunks_arrive_while_the_function_still_runs(start_replicas, router, tmp_path, isolation):
    router.start()
    start_replicas(2, COUNT, name="count", FUNKER_ISOLATION=isolation)
    go = tmp_path / "go"
    chunks = iter(funker.stream("count", until=str(go)))
    assert next(chunks) == 0, "before the second one is made"
    go.touch()
    assert list(chunks) == [1, 2]
    assert asyncio.run(read(funker.stream("count", to=2))) == [0, 1]
    assert funker.call("count") == [0, 1, 2]
    assert list(funker.function("count").stream(to=0)) == []
    with pytest.raises(funker.FunctionError, match="no more") as caught:
        print(*funker.stream("count", fail=True))
    assert "LookupError" in caught.value.traceback


@ISOLATIONS
def test_breaking_out_of_a_stream_ends_the_handler(start_replicas, router, reports, isolation):
    router.start()
    start_replicas(2, COUNT, name="count", FUNKER_ISOLATION=isolation, FUNKER_SLOTS="2")
    for chunk in funker.stream("count", to=10**9):
        assert chunk == 0
        break
    if isolation == "none":  # otherwise the process is killed
        assert reports.wait() == "over"
    assert list(funker.stream("count", to=1)) == [0]


LOOP_HEADER = "for part in funker.stream('count', to=10**9): "
ASYNC = """async def main():
    async for part in funker.stream('count', to=10**9): break
asyncio.run(main())"""


@pytest.mark.parametrize(
    "code", [f"{LOOP_HEADER} break", f"{LOOP_HEADER} os.kill(os.getpid(), signal.SIGINT)", ASYNC]
)
def test_a_program_that_abandons_a_stream_and_exits_cancels_the_call(start_replicas, router, code):
    router.start()
    start_replicas(1, COUNT, name="count", FUNKER_ISOLATION="none")
    command = [sys.executable, "-c", f"import asyncio, funker, os, signal\n{code}"]
    for number in range(1, 6):
        subprocess.run(command, stderr=subprocess.DEVNULL, check=False)
        for ended in shared_transports.transport().watch("calls", function="count"):
            if len(ended) == number:
                break
        assert ended[0]["outcome"] == "cancelled"
        assert ended[0].get("replica"), "cancelled by the caller, not by a liveness timeout"


def test_a_slow_reader_doesn_t_slow_other_calls_down(start_replicas, router):
    """Both calls share a replica and a connection."""
    router.start()
    start_replicas(1, COUNT, name="count", FUNKER_ISOLATION="process", FUNKER_SLOTS="2")
    size, number = 50_000, 200
    slow = iter(funker.stream("count", to=number, size=size))
    assert len(next(slow)) == size
    for _ in range(3):
        assert sum(map(len, funker.stream("count", to=number, size=size))) == number * size
    rest = [chunk[0] for chunk in slow]
    assert rest == [n % 256 for n in range(1, number)]


@pytest.mark.parametrize("down_s", [0.0, 3.0])
def test_a_hundred_streams_continue_with_the_next_router(start_replicas, router, down_s):
    """No chunk is lost or comes twice."""
    router.start()
    start_replicas(1, MANY, name="many", FUNKER_ISOLATION="none", FUNKER_SLOTS="100")
    begun = asyncio.Event()

    async def count():
        chunks = []
        async for chunk in funker.stream("many", to=60, pause=0.05):
            chunks.append(chunk)
            if chunk == 5:
                begun.set()
        return chunks

    async def main():
        async with asyncio.timeout(SHORT_TIMEOUT_S), asyncio.TaskGroup() as tasks:
            streams = [tasks.create_task(count()) for _ in range(100)]
            await begun.wait()
            await asyncio.to_thread(router.stop)
            await asyncio.sleep(down_s)
            await asyncio.to_thread(router.start)
        return [stream.result() for stream in streams]

    assert asyncio.run(main()) == [list(range(60))] * 100


def test_a_dying_replica_ends_its_stream_with_an_error(start_replicas, router, tmp_path):
    router.start()
    (replica,) = start_replicas(1, COUNT, name="count", FUNKER_ISOLATION="process")
    chunks = iter(funker.function("count", idempotent=True).stream(until=str(tmp_path / "never")))
    assert next(chunks) == 0
    os.kill(replica.main_pid, signal.SIGKILL)
    with pytest.raises(funker.ReplicaLost) as caught:
        next(chunks)
    assert not caught.value.retry_safe


@pytest.mark.parametrize("isolation", ["container", "process", "none"])
def test_files_of_any_size_can_be_sent_and_returned(start_replicas, router, tmp_path, isolation):
    router.start()
    echo = """
        from typing import BinaryIO

        def handle(file: BinaryIO):
            while data := file.read(70_000):
                yield data
    """
    start_replicas(3, DIGEST, name="digest", FUNKER_ISOLATION=isolation)
    start_replicas(1, echo, name="echo", FUNKER_ISOLATION=isolation)
    file = tmp_path / "file"
    data = os.urandom(1 << 20) * 40
    file.write_bytes(data)
    digest = hashlib.sha256(data).hexdigest()
    with file.open("rb") as opened:
        assert funker.function("digest")(opened) == digest
    with file.open("rb") as opened:
        assert asyncio.run(funker.function("digest").aio(opened)) == digest
    assert funker.function("digest")(b"short") == hashlib.sha256(b"short").hexdigest()
    with file.open("rb") as opened:
        received_digest = hashlib.sha256()
        for chunk in funker.function("echo").stream(opened):
            received_digest.update(chunk)
    assert received_digest.hexdigest() == digest


def test_an_exception_from_reading_a_body_reaches_the_caller(start_replicas, router, reports):
    router.start()
    start_replicas(1, DIGEST, name="digest")

    def broken():
        for _ in range(30):
            yield b"x" * 1_000_000
        raise OSError("the disk is gone")

    with pytest.raises(OSError, match="the disk is gone"):
        funker.function("digest")(broken())
    assert reports.wait() == "began"
    with pytest.raises(OSError, match="the disk is gone"):
        asyncio.run(funker.function("digest").aio(broken()))


def test_a_closed_connection_stops_reading_bodies(start_replicas, router, reports):
    router.start()
    start_replicas(1, STUCK, name="stuck")
    transport = open_transport(os.environ)
    call = request("stuck", b"", BYTES).replace(upload=True)
    with ThreadPoolExecutor() as threads:
        outcome = threads.submit(transport.begin, call, body=itertools.repeat(b"x" * 1_000_000))
        assert reports.wait() == "began"
        transport.close()
        assert outcome.result().code == "router_unavailable"
    for thread in threading.enumerate():
        if thread.name == "funker-body":
            thread.join(SHORT_TIMEOUT_S)
            assert not thread.is_alive()


@ISOLATIONS
def test_a_function_never_gets_a_truncated_upload_as_complete(
    start_replicas, router, reports, isolation
):
    """The caller is killed during the upload."""
    router.start()
    start_replicas(2, DIGEST, name="digest", FUNKER_ISOLATION=isolation)
    code = """
import funker, sys, time

def endless():
    for _ in range(20):
        yield b"x" * 1_000_000
    print("sent", flush=True)
    time.sleep(60)

funker.function("digest")(endless())
"""
    caller = Popen([sys.executable, "-c", code], stdout=subprocess.PIPE)
    assert caller.stdout is not None
    assert caller.stdout.readline() == b"sent\n"
    assert reports.wait() == "began"
    caller.kill()
    caller.communicate()
    assert funker.function("digest")(b"") == hashlib.sha256(b"").hexdigest()
    assert (reports.wait(), reports.wait()) == ("began", hashlib.sha256(b"").hexdigest())


def test_a_caller_s_deadline_covers_the_whole_stream(start_replicas, router, tmp_path):
    router.start()
    start_replicas(1, COUNT, name="count", FUNKER_ISOLATION="none", FUNKER_TIMEOUT=f"{NEVER_S}s")
    # The start of the replica must not use up the deadline.
    assert next(iter(funker.function("count").stream(until=str(tmp_path)))) == 0
    chunks = iter(funker.function("count", deadline=1.5).stream(until=str(tmp_path / "never")))
    assert next(chunks) == 0
    with pytest.raises(funker.DeadlineExceeded):
        result_of(lambda: next(chunks))


def test_another_thread_can_read_the_chunks(start_replicas, router):
    router.start()
    start_replicas(1, COUNT, name="count")
    chunks = iter(funker.stream("count"))
    first, rest = next(chunks), []
    thread = threading.Thread(target=lambda: rest.extend(chunks))
    thread.start()
    thread.join()
    assert [first, *rest] == [0, 1, 2]
