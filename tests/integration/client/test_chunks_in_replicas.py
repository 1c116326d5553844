"""Streams of real replicas behind a router."""

from __future__ import annotations

import io
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
from tests.waiting import SHORT_TIMEOUT_S


def function(name="work", **options):
    return funker.function(name, **{"deadline": SHORT_TIMEOUT_S, **options})


@pytest.fixture
def start_routed_replica(router, start_replicas):
    """Start a replica behind a router, and wait until it has joined."""
    router.start()

    def start(code, **variables):
        (replica,) = start_replicas(1, code=code, **variables)
        return replica

    return start


def test_joined_chunks_above_the_limit_are_an_error_and_not_truncated(start_routed_replica):
    start_routed_replica(
        """
        def handle(n):
            for _ in range(n):
                yield "x"
    """,
        FUNKER_MAX_BODY="1000",
    )
    assert function()(n=900) == "x" * 900
    with pytest.raises(funker.CallError, match="limit"):
        function()(n=5000)


def test_a_returned_empty_file_is_an_empty_result(start_routed_replica):
    start_routed_replica("""
        def handle(mode):
            open("empty", "w").close()
            return open("empty", mode)
    """)
    assert function()(mode="rb") == b""
    assert function()(mode="r") == ""


def test_a_returned_pipe_is_streamed_without_buffering(start_routed_replica):
    replica = start_routed_replica("""
        import subprocess

        def handle():
            script = "echo one; until [ -e go ]; do sleep 0.01; done; echo two"
            return subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE).stdout
    """)
    chunks = iter(function().stream())
    assert next(chunks) == b"one\n"
    (replica.directory / "go").touch()
    assert list(chunks) == [b"two\n"]


@pytest.mark.parametrize("isolation", ["container", "process", "none"])
def test_all_chunks_yielded_before_a_crash_reach_the_caller(start_routed_replica, isolation):
    start_routed_replica(
        """
        import os

        def handle():
            for n in range(50):
                yield f"{n} " * 100
            os._exit(3)
    """,
        FUNKER_ISOLATION=isolation,
    )
    chunks = []
    with pytest.raises(funker.CallError):  # noqa: PT012
        for chunk in function().stream():
            chunks.append(chunk)  # noqa: PERF402
    assert len(chunks) == 50


def test_a_program_s_text_may_be_split_within_a_multibyte_character(start_routed_replica):
    start_routed_replica(
        "", FUNKER_COMMAND='["python3", "-c", "print(chr(120) + chr(228) * 200000, end=str())"]'
    )
    assert "".join(function().stream()) == "x" + "ä" * 200000


def test_a_program_may_stream_more_than_the_body_limit(start_routed_replica):
    start_routed_replica(
        "", FUNKER_COMMAND='["head", "-c", "100000", "/dev/zero"]', FUNKER_MAX_BODY="10000"
    )
    assert (
        len(b"".join(p.encode() if isinstance(p, str) else p for p in function().stream()))
        == 100000
    )


def test_a_returned_file_may_be_larger_than_the_body_limit(start_routed_replica):
    start_routed_replica(
        """
        def handle():
            open("f", "wb").write(bytes(100000))
            return open("f", "rb")
    """,
        FUNKER_MAX_BODY="10000",
    )
    assert len(b"".join(function().stream())) == 100000


def test_a_function_that_does_not_read_its_upload_times_out(start_routed_replica):
    start_routed_replica(
        """
        import time
        from typing import BinaryIO

        def handle(file: BinaryIO):
            time.sleep(3600)
            return "late"
    """,
        FUNKER_TIMEOUT="2s",
    )
    with pytest.raises(funker.FunctionTimeout):
        function()(io.BytesIO(bytes(30_000_000)))


SERVER = """
import http.server, os

class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(204)
        self.end_headers()

    def do_POST(self):
        self.send_response(200)
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        size = 1
        while size:
            size = int(self.rfile.readline(), 16)
            data = self.rfile.read(size + 2)
            self.wfile.write(b"%x\\r\\n%s" % (size, data))

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Echo).serve_forever()
"""


@pytest.mark.parametrize("isolation", ["container", "none"])
def test_a_web_server_may_respond_while_it_still_reads_the_upload(
    start_routed_replica, tmp_path, isolation
):
    (tmp_path / "server.py").write_text(SERVER)
    start_routed_replica(
        "",
        FUNKER_COMMAND=f'["{sys.executable}", "{tmp_path}/server.py"]',
        FUNKER_SERVER_PORT="5000",
        FUNKER_ISOLATION=isolation,
    )
    for _ in range(2):
        chunks = function().stream(io.BytesIO(bytes(30_000_000)))
        assert sum(map(len, chunks)) == 30_000_000


def test_a_web_server_s_binary_response_without_a_content_type_is_unchanged(
    start_routed_replica, tmp_path
):
    (tmp_path / "server.py").write_text(SERVER)
    start_routed_replica(
        "",
        FUNKER_COMMAND=f'["{sys.executable}", "{tmp_path}/server.py"]',
        FUNKER_SERVER_PORT="5000",
    )
    data = b"\xff\xfe\x00" * 10_000_000
    assert b"".join(function().stream(io.BytesIO(data))) == data


def test_an_async_function_serves_other_calls_during_a_slow_upload(start_routed_replica):
    """The function reads the body in a thread, so the event loop can serve other calls."""
    start_routed_replica(
        """
        import asyncio
        from typing import BinaryIO

        async def handle(file: BinaryIO):
            return len(await asyncio.to_thread(file.read))
    """,
        FUNKER_ISOLATION="none",
    )
    assert function()(b"123") == 3
    go_on = threading.Event()

    class Slow:
        left = 30_000_000

        def read(self, size):
            if self.left <= 10_000_000:
                go_on.wait()
            size = min(self.left, size)
            self.left -= size
            return bytes(size)

    with ThreadPoolExecutor(1) as threads:
        slow = threads.submit(function(), Slow())
        time.sleep(1)
        try:
            assert function()(b"123") == 3
        finally:
            go_on.set()
        assert slow.result() == 30_000_000


def test_the_deadline_applies_to_a_call_with_a_large_upload(start_routed_replica):
    start_routed_replica("""
        import time
        from typing import BinaryIO

        def handle(file: BinaryIO):
            file.read()
            time.sleep(3600)
    """)
    with pytest.raises(funker.DeadlineExceeded):
        function(deadline=2)(io.BytesIO(bytes(30_000_000)))
