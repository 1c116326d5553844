"""The log explains why a web server isn't ready."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

from funker_runtime.handlers.web import server_handler
from funker_runtime.handlers.web.readiness import ProbeResult, ReadinessProbe


def test_a_late_server_s_status_is_logged_at_once_and_then_repeated(monkeypatch, capsys):
    now = [0.0]
    # One probe per second: the server listens only after the first periodic check.
    statuses = iter([0] * 6 + [404] * 6 + [200])
    probe = ReadinessProbe("/ready")
    monkeypatch.setattr(probe, "send", lambda _: ProbeResult(next(statuses)))
    monkeypatch.setattr(server_handler, "time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr(server_handler.port_owner, "may_be_ours", lambda _: True)
    monkeypatch.setattr(server_handler.port_owner, "our_addresses", list)
    handler = SimpleNamespace(
        _probe=probe, _port=80, _wait_between_probes=lambda _: now.append(now.pop() + 1)
    )
    server_handler.Server._wait_until_ready(handler)
    first, *later = capsys.readouterr().err.splitlines()
    assert "nothing responds" in first
    assert ["/ready returns status 404" in line for line in later] == [True, True]


def test_a_probe_reads_the_body_so_that_the_server_logs_no_connection_reset():
    body = b"x" * 100_000
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        result = threads.submit(ReadinessProbe("/ready").send, listener.getsockname()[1])
        with listener.accept()[0] as connection:
            connection.recv(65536)
            connection.sendall(b"HTTP/1.1 404 No\r\nContent-Length: %d\r\n\r\n" % len(body) + body)
            assert connection.recv(1) == b""
    assert result.result().status == 404
