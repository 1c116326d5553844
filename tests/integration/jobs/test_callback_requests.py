"""Callbacks to URLs, including those of malicious servers."""

from __future__ import annotations

import asyncio
import socket
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from funker.jobs.queue import callback_sender
from funker.jobs.queue.callback_allowlist import AllowedHosts
from funker.protocol.errors import FunctionError, Unauthorized
from funker.protocol.messages import Call


def callback_call(url: str, caller: str = "shop", body: bytes = b"3") -> Call:
    headers = [["X-Function-Status", "200"], ["x-name", "José".encode().decode("latin-1")]]
    http = {"method": "POST", "path": url, "query": "", "headers": headers}
    return Call(
        id="1d" * 16, function="funker.callback", deadline_ms=9, http=http, caller=caller, body=body
    )


@asynccontextmanager
async def server(
    response: bytes, *, is_endless: bool = False, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[int, list[bytes]]]:
    """Send these bytes on each connection. Yields the port, and the headers of all requests."""
    heads: list[bytes] = []

    async def handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            heads.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(response)
            while is_endless:
                writer.write(b"x" * 65536)
                await writer.drain()
            await reader.read()
        except OSError, asyncio.CancelledError:
            pass
        finally:
            writer.close()

    listening = await asyncio.start_server(handle_connection, "127.0.0.1", 0, ssl=tls)
    async with listening:
        yield listening.sockets[0].getsockname()[1], heads


async def test_the_request_contains_the_function_s_result() -> None:
    async with server(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 OK\r\n\r\n") as (port, heads):
        await callback_sender.CallbackSender(AllowedHosts())(
            callback_call(f"http://127.0.0.1:{port}/a?b=c#d")
        )
    lines = heads[0].decode().lower().splitlines()
    assert lines[0] == "post /a?b=c http/1.1"
    assert {f"host: 127.0.0.1:{port}", "content-length: 1", "x-function-status: 200"} < {*lines}
    assert "x-name: josé" in lines


@pytest.mark.parametrize(
    ("response", "is_endless", "message"),
    [
        # The server would see a second request if the redirect were followed.
        (b"HTTP/1.1 307 Go\r\nLocation: /elsewhere\r\n\r\n", False, "status 307"),
        (b"HTTP/1.1 500 No\r\n\r\n", True, "status 500"),
        (b"HTTP/1.1 200 OK\r\nA: ", True, "doesn't speak HTTP"),
        (b"SSH-2.0-OpenSSH_9.2\r\n\r\n", False, "doesn't speak HTTP"),
        (b"HTTP/1.1 200 OK\r\n", False, "didn't respond within"),
    ],
)
async def test_a_hostile_server_only_causes_an_error(
    monkeypatch: pytest.MonkeyPatch, response: bytes, is_endless: bool, message: str
) -> None:
    monkeypatch.setattr(callback_sender, "REQUEST_TIMEOUT_S", 0.3 if "within" in message else 20.0)
    async with server(response, is_endless=is_endless) as (port, heads):
        with pytest.raises(FunctionError, match=message):
            await callback_sender.CallbackSender(AllowedHosts())(
                callback_call(f"http://127.0.0.1:{port}")
            )
        assert len(heads) == 1


async def test_a_slow_host_delays_only_its_own_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(callback_sender, "SLOT_TIMEOUT_S", 0.1)
    callbacks = callback_sender.CallbackSender(AllowedHosts())
    async with server(b"") as (slow, heads), server(b"HTTP/1.1 200 OK\r\n\r\n") as (fast, _):
        url = f"http://127.0.0.1:{slow}"
        waiting = [
            asyncio.create_task(callbacks(callback_call(url)))
            for _ in range(callback_sender.MAX_PER_HOST)
        ]
        while len(heads) < callback_sender.MAX_PER_HOST:
            await asyncio.sleep(0)
        with pytest.raises(FunctionError, match="are already waiting for a response"):
            await callbacks(callback_call(url))
        await callbacks(callback_call(f"http://localhost:{fast}"))
        for task in waiting:
            task.cancel()
        await asyncio.wait(waiting)


async def test_a_host_name_is_checked_by_its_address() -> None:
    async with server(b"") as (port, heads):
        with pytest.raises(Unauthorized, match="requires a token"):
            await callback_sender.CallbackSender(AllowedHosts())(
                callback_call(f"http://localhost:{port}", caller="")
            )
        assert heads == []


async def test_certificates_are_verified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = [tmp_path / "key", tmp_path / "certificate"]
    name = ["-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost"]
    make = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    into = ["-nodes", "-keyout", files[0], "-out", files[1]]
    subprocess.run([*make, *name, *into], check=True, capture_output=True)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(files[1], files[0])
    async with server(b"HTTP/1.1 200 OK\r\n\r\n", tls=tls) as (port, heads):
        with pytest.raises(FunctionError, match="certificate verify failed"):
            await callback_sender.CallbackSender(AllowedHosts())(
                callback_call(f"https://localhost:{port}")
            )
        assert heads == []
        monkeypatch.setenv("SSL_CERT_FILE", str(files[1]))
        await callback_sender.CallbackSender(AllowedHosts())(
            callback_call(f"https://localhost:{port}")
        )


@pytest.mark.parametrize("first", ["refuses", "is silent", "is forbidden"])
async def test_the_next_address_of_a_host_is_tried(
    monkeypatch: pytest.MonkeyPatch, first: str
) -> None:
    monkeypatch.setattr(callback_sender, "CONNECT_TIMEOUT_S", 0.2, raising=False)
    monkeypatch.setattr(callback_sender, "REQUEST_TIMEOUT_S", 5.0)
    async with server(b"HTTP/1.1 200 OK\r\n\r\n") as (port, heads):
        addresses = [
            (socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port))
            for address in ("127.0.0.2", "127.0.0.1")
        ]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)
        with socket.socket() as other, socket.socket() as filler:
            other.bind(("127.0.0.2", port))
            if first != "refuses":
                other.listen(0)
            if first == "is silent":  # with a full backlog, the kernel ignores new connections
                filler.connect(("127.0.0.2", port))
            hosts = AllowedHosts.parse("127.0.0.1" if first == "is forbidden" else "")
            await callback_sender.CallbackSender(hosts)(callback_call(f"http://shop.test:{port}"))
        assert len(heads) == 1
