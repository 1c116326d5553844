"""Streamed responses and request bodies over HTTP."""

from __future__ import annotations

import hashlib
import http.client
import os
import re
import socket
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.conftest import HandlerReports, SupervisedReplica
from tests.integration.gateway.conftest import Gateway

TEN_SLOTS = {"FUNKER_ISOLATION": "process", "FUNKER_SLOTS": "10"}
STREAMING_HANDLER = """
    import os, time
    import funker
    from reporting import report

    def chunks(kind, to, until, fail):
        try:
            for n in range(to):
                if n and fail:
                    raise LookupError("no more")
                yield {"n": n} if kind == "json" else f"part {n}\\n"
                while until and not os.path.exists(until):
                    time.sleep(0.01)
        finally:
            report("over")

    def handle(kind="text", to=2, until="", fail=0, status=0):
        parts = chunks(kind, to, until, fail)
        if kind == "events":
            parts = (f"data: {part}\\n" for part in parts)
            return funker.Response(parts, headers={"Content-Type": "text/event-stream"})
        return funker.Response(parts, status=status, headers={"X-A": "b"}) if status else parts
"""


@pytest.fixture
def streaming_function(start_function: Callable[..., SupervisedReplica]) -> SupervisedReplica:
    return start_function(STREAMING_HANDLER, name="parts", **TEN_SLOTS)


def test_text_is_streamed(
    gateway: Gateway, streaming_function: SupervisedReplica, tmp_path: Path
) -> None:
    go = tmp_path / "go"
    connection = gateway.connect()
    connection.request("GET", f"/function/parts?until={go}")
    response = connection.getresponse()
    assert response.read1() == b"part 0\n", "before the second one is made"
    assert response.headers["content-type"] == "text/plain; charset=utf-8"
    assert response.headers["transfer-encoding"] == "chunked"
    go.touch()
    assert response.read() == b"part 1\n"
    assert gateway("/function/parts?to=1", connection=connection).body == b"part 0\n"
    connection.close()


@pytest.mark.parametrize(
    ("query", "accept", "kind", "body"),
    [
        ("kind=json", "*/*", "application/json", b'[{"n":0},{"n":1}]'),
        ("kind=json&to=0", "*/*", "application/json", b"[]"),
        ("kind=json&to=1", "text/event-stream", "text/event-stream", b'data: {"n":0}\n\n'),
        ("to=1", "text/event-stream", "text/event-stream", b"data: part 0\ndata: \n\n"),
        ("kind=events&to=1", "text/event-stream", "text/event-stream", b"data: part 0\n\n"),
    ],
)  # fmt: skip
def test_the_client_chooses_the_format_of_a_stream(
    gateway: Gateway,
    streaming_function: SupervisedReplica,
    query: str,
    accept: str,
    kind: str,
    body: bytes,
) -> None:
    response = gateway(f"/function/parts?{query}", accept=accept)
    received = re.sub(rb"^id: funker/\w+\n", b"", response.body)
    assert (response.headers["content-type"], received) == (kind, body)


def test_a_stream_has_the_handler_s_status_and_headers(
    gateway: Gateway, streaming_function: SupervisedReplica
) -> None:
    response = gateway("/function/parts?status=202")
    assert (response.status, response.headers["x-a"], response.body) == (
        202,
        "b",
        b"part 0\npart 1\n",
    )
    head = gateway("/function/parts?status=202", method="HEAD")
    assert (head.status, head.body) == (202, b"")
    assert gateway("/function/parts?status=204").body == b""


def test_a_download_has_a_content_length(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica], tmp_path: Path
) -> None:
    start_function(
        """
        import funker

        def handle(path, skip=0):
            file = open(path, "rb")
            file.seek(skip)
            return funker.Response(file, headers={"Content-Type": "audio/mpeg"})
        """,
        name="song",
        **TEN_SLOTS,
    )
    song = tmp_path / "song"
    song.write_bytes(bytes(300_000))
    for method, body in (("GET", bytes(299_990)), ("HEAD", b"")):
        response = gateway(f"/function/song?path={song}&skip=10", method=method)
        assert (response.headers["content-length"], response.body) == ("299990", body)
        assert response.headers["content-type"] == "audio/mpeg"


@pytest.mark.parametrize("announced", [5, 20])
def test_a_stream_must_match_its_content_length(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica], announced: int
) -> None:
    code = """
        import funker

        def handle(n):
            parts = iter(["part 0\\n", "part 1\\n"])
            return funker.Response(parts, headers={"Content-Length": str(n)})
    """
    start_function(code, name="says", **TEN_SLOTS)
    connection = gateway.connect()
    connection.request("GET", f"/function/says?n={announced}")
    response = connection.getresponse()
    if announced == 5:
        assert response.read() == b"part "
    else:
        with pytest.raises(http.client.IncompleteRead, match="14 bytes read, 6 more"):
            response.read()
    connection.close()


@pytest.mark.parametrize(
    ("kind", "last"), [("text", b"data: part 1\ndata: \n\n"), ("events", b"data: part 1\n\n")]
)
def test_comments_keep_a_quiet_event_stream_open(
    start_gateway: Callable[..., Gateway],
    streaming_function: SupervisedReplica,
    tmp_path: Path,
    kind: str,
    last: bytes,
) -> None:
    gateway = start_gateway(**{"streaming.HEARTBEAT_INTERVAL_S": 0.05})
    go = tmp_path / "go"
    connection = gateway.connect()
    query = f"kind={kind}&until={go}"
    connection.request("GET", f"/function/parts?{query}", headers={"Accept": "text/event-stream"})
    response = connection.getresponse()
    # On a busy machine, comments may come before and after any chunk.
    while b"part 0" not in response.readline():
        pass
    while response.readline() != b":\n":
        pass
    assert response.readline() == b":\n"
    go.touch()
    assert response.read().replace(b":\n", b"") == last
    connection.close()


def test_a_too_large_result_suggests_streaming(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function("def handle(): return 'x' * 2000", name="large", FUNKER_MAX_BODY="1000")
    response = gateway("/function/large").json()
    assert response["error"] == "payload_too_large"
    assert "FUNKER_STREAM=1" in response["hint"], "the client may be curl"


def test_a_failure_in_mid_stream_is_distinguishable_from_a_normal_end(
    gateway: Gateway, streaming_function: SupervisedReplica
) -> None:
    connection = gateway.connect()
    connection.request("GET", "/function/parts?fail=1")
    response = connection.getresponse()
    assert response.status == 200
    with pytest.raises(http.client.IncompleteRead) as caught:
        response.read()
    assert caught.value.partial == b"part 0\n"
    connection.close()
    events = gateway("/function/parts?fail=1&kind=json", accept="text/event-stream")
    first, last, _ = events.body.split(b"\n\n")
    assert first.endswith(b'\ndata: {"n":0}')
    assert last.startswith(b'event: error\ndata: {"error": "function_error"')
    gateway.stop()  # must not print an error


def test_a_disconnect_stops_the_handler(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica], reports: HandlerReports
) -> None:
    start_function(STREAMING_HANDLER, name="parts", FUNKER_ISOLATION="none")
    connection = gateway.connect()
    connection.request("GET", "/function/parts?to=1000000000")
    response = connection.getresponse()
    response.read1()
    response.close()
    connection.close()
    assert reports.wait() == "over"


def test_a_slow_client_does_not_slow_others_down(
    gateway: Gateway, streaming_function: SupervisedReplica
) -> None:
    slow = gateway.connect()
    slow.request("GET", "/function/parts?to=300000")
    response = slow.getresponse()
    for _ in range(20):
        assert gateway("/function/parts?to=1").body == b"part 0\n"
    # The slow client reads only now. Its response is complete, so no timeout has ended it.
    assert response.read().count(b"\n") == 300_000
    slow.close()


def test_a_handler_can_stream_a_body_of_any_size(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function(
        """
        import hashlib
        from typing import BinaryIO

        def handle(file: BinaryIO, request):
            return [request.method, hashlib.file_digest(file, "sha256").hexdigest()]
        """,
        name="digest",
        **TEN_SLOTS,
    )
    start_function("def handle(data): return len(data)", name="whole", **TEN_SLOTS)
    body = os.urandom(1 << 20) * 20
    digest = hashlib.sha256(body).hexdigest()
    assert gateway("/function/digest", body, "PUT").json() == ["PUT", digest]
    chunks = (body[at : at + 70_000] for at in range(0, len(body), 70_000))
    assert gateway("/function/digest", chunks).json() == ["POST", digest]
    assert gateway("/function/digest", b"{}", content_type="application/json").json() == [
        "POST",
        hashlib.sha256(b"{}").hexdigest(),
    ]
    head = b'--x\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
    form = b"".join((head, body[: 1 << 20], b"\r\n--x--\r\n"))
    response = gateway("/function/digest", form, content_type="multipart/form-data; boundary=x")
    assert response.json() == ["POST", hashlib.sha256(body[: 1 << 20]).hexdigest()]
    for name, kind in (("whole", "text/plain"), ("digest", "multipart/form-data; boundary=x")):
        refused = gateway(f"/function/{name}", head + body, content_type=kind)
        assert (refused.status, refused.json()["error"]) == (413, "payload_too_large")


@pytest.mark.parametrize("slots", ["1", "4"])
def test_a_disconnect_during_an_upload_cancels_the_call_and_lets_it_clean_up(
    gateway: Gateway,
    start_function: Callable[..., SupervisedReplica],
    reports: HandlerReports,
    slots: str,
) -> None:
    code = """
        import time
        from typing import BinaryIO
        from reporting import report

        def handle(file: BinaryIO):
            try:
                report("began")
                report(f"read {len(file.read())}")
            finally:
                time.sleep(0.02)
                report("cleaned up")
    """
    start_function(code, name="read", FUNKER_ISOLATION="none", FUNKER_SLOTS=slots)
    with socket.create_connection(("127.0.0.1", gateway.port)) as client:
        head = b"POST /function/read HTTP/1.1\r\nhost: x\r\ncontent-length: 30000000\r\n\r\n"
        client.sendall(head + b"x" * 1_000_000)
        assert reports.wait() == "began"
    assert reports.wait() == "cleaned up"
    assert gateway("/function/read", b"four").status == 200
    assert [reports.wait(), reports.wait()] == ["began", "read 4"]
