"""Serves `funker.callback`, which delivers a job's outcome to a webhook URL.

Any caller that may submit a job chooses the URL, so it is untrusted. To prevent SSRF and DNS
rebinding, `AllowedHosts` checks the resolved addresses, and only those addresses are used.
Redirects are not followed, and only the response's status is read.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import socket
import ssl
from collections import Counter
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address

import h11

from funker import __version__
from funker.jobs.queue.callback_allowlist import ALLOWLIST_VARIABLE, AllowedHosts, Url
from funker.protocol.errors import FunctionError, Unauthorized
from funker.protocol.messages import Call

#: Maximum number of concurrent requests in total.
SLOTS = 64
#: Maximum number of concurrent requests per host. All anonymous requests count as one host.
MAX_PER_HOST = 8
#: How long a request waits for one of its host's slots.
SLOT_TIMEOUT_S = 2.0
#: Timeout of a request, including DNS resolution.
REQUEST_TIMEOUT_S = 20.0
#: Connect timeout for each of a host's addresses except the last.
CONNECT_TIMEOUT_S = 4.0


class CallbackSender:
    """The handler of `funker.callback`. Not thread-safe."""

    def __init__(self, hosts: AllowedHosts) -> None:
        self._hosts = hosts
        # `getaddrinfo` blocks its thread, possibly long after the request has timed out.
        self._resolvers = ThreadPoolExecutor(SLOTS, thread_name_prefix="funker-jobs-resolver")
        self._slots: dict[str, asyncio.Semaphore] = {}
        self._requests_per_host: Counter[str] = Counter()

    @functools.cached_property
    def _tls(self) -> ssl.SSLContext:
        """Created on first use, because loading the CA certificates would slow down startup."""
        return ssl.create_default_context()

    async def __call__(self, call: Call) -> None:
        assert call.http is not None
        url = Url.parse(call.http["path"])
        is_anonymous = not call.caller
        async with self._slot("" if is_anonymous else url.host):
            try:
                async with asyncio.timeout(REQUEST_TIMEOUT_S):
                    status = await self._post(url, call, is_anonymous=is_anonymous)
            except TimeoutError:
                raise FunctionError(
                    f"{url.host} didn't respond within {REQUEST_TIMEOUT_S:g} s"
                ) from None
            except (OSError, ssl.CertificateError) as error:
                raise FunctionError(f"{url.host} can't be reached: {error}") from None
            except h11.ProtocolError as error:
                raise FunctionError(f"{url.host} doesn't speak HTTP: {error}") from None
        if not 200 <= status < 300:
            raise FunctionError(f"{url.host} responded with status {status}")

    @contextlib.asynccontextmanager
    async def _slot(self, host: str) -> AsyncIterator[None]:
        """Acquire one of the host's slots, so that a slow host delays only its own requests."""
        slots = self._slots.setdefault(host, asyncio.Semaphore(MAX_PER_HOST))
        self._requests_per_host[host] += 1
        try:
            try:
                async with asyncio.timeout(SLOT_TIMEOUT_S):
                    await slots.acquire()
            except TimeoutError:
                raise FunctionError(
                    f"{MAX_PER_HOST} requests are already waiting for a response"
                ) from None
            try:
                yield
            finally:
                slots.release()
        finally:
            self._requests_per_host[host] -= 1
            if not self._requests_per_host[host]:
                del self._requests_per_host[host], self._slots[host]

    async def _post(self, url: Url, call: Call, *, is_anonymous: bool) -> int:
        """Send the request, and return the response's status code."""
        reader, writer = await self._connect(url, is_anonymous=is_anonymous)
        try:
            assert call.http is not None
            body = call.body or b""
            headers = [
                ("Host", url.authority),
                ("User-Agent", f"funker/{__version__}"),
                ("Content-Type", call.content_type),
                ("Content-Length", str(len(body))),
                ("Connection", "close"),
                *((name, value.encode("latin-1")) for name, value in call.http["headers"]),
            ]
            client = h11.Connection(h11.CLIENT)
            request = h11.Request(method="POST", target=url.target, headers=headers)
            for request_event in (request, h11.Data(body), h11.EndOfMessage()):
                writer.write(client.send(request_event) or b"")
            while not isinstance(event := client.next_event(), h11.Response):
                if event is h11.NEED_DATA:
                    if not (data := await reader.read(4096)):
                        raise FunctionError(f"{url.host} closed the connection")
                    client.receive_data(data)
            return event.status_code
        finally:
            writer.transport.abort()

    async def _connect(
        self, url: Url, *, is_anonymous: bool
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Try the allowed addresses in order until one connects. Raises the last one's error."""
        connect = functools.partial(
            asyncio.open_connection,
            port=url.port,
            ssl=self._tls if url.is_secure else None,
            server_hostname=url.host if url.is_secure else None,
        )
        *others, last = await self._resolve(url, is_anonymous=is_anonymous)
        for address in others:
            with contextlib.suppress(OSError):  # includes the timeout
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    return await connect(address)
        return await connect(last)

    async def _resolve(self, url: Url, *, is_anonymous: bool) -> list[str]:
        """Resolve the host to its allowed addresses. Raises `Unauthorized` or `OSError`."""
        loop = asyncio.get_running_loop()
        address_infos = await loop.run_in_executor(
            self._resolvers, lambda: socket.getaddrinfo(url.host, url.port, type=socket.SOCK_STREAM)
        )
        allowed = []
        reason = ""
        for *_, (address, *_rest) in address_infos:
            text = str(address)
            reason = self._hosts.denial_reason(
                url, ip_address(text.partition("%")[0]), is_anonymous=is_anonymous
            )
            if not reason:
                allowed.append(text)
        if not allowed:
            raise Unauthorized(
                reason, hint=f"Set {ALLOWLIST_VARIABLE} to change which hosts are allowed."
            )
        return allowed
