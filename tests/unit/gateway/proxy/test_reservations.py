"""What happens to a WebSocket or a long-running response when the router ends its reservation."""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import weakref

import pytest

from funker.client.call_encoding import request
from funker.client.transport.async_stream_reader import AsyncStreamReader
from funker.gateway.proxy.reservations import PoolKey, Reservation, ReservationPool, Reservations
from funker.gateway.proxy.upstream import UpstreamAddress, UpstreamConnection, connect
from funker.protocol.framing import framed
from funker.protocol.http_tokens import PROXY_PORT_CREDENTIAL
from funker.protocol.messages import Call, Part, Result
from funker.telemetry.proxy_stats import RequestRecord


@pytest.mark.parametrize("is_lost", [False, True])
async def test_a_reserved_connection_is_aborted_only_if_its_upstream_is_unreachable(
    is_lost: bool,
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        reservation = Reservation(request("web", b""), None)  # type: ignore[arg-type]
        reservation.address = UpstreamAddress(*server.getsockname(), b"")
        reservation.connection = connection = await connect(reservation.address)
        lost = asyncio.get_running_loop().create_future()
        connection.connection_lost = lost.set_result
        if is_lost:
            server.close()
        await reservation.abort_if_unreachable()
        assert connection.transport.is_closing() is is_lost
        connection.transport.abort()
        await lost


async def test_a_closed_upstream_connection_is_freed_without_a_garbage_collection() -> None:
    connection = UpstreamConnection(b"")
    connection.connection_made(asyncio.Transport())
    connection.connection_lost(None)
    reference = weakref.ref(connection)
    del connection
    assert reference() is None


async def test_an_ended_reservation_is_freed_without_a_garbage_collection() -> None:
    class Router:
        async def begin_routed(self, call: Call, **_: object) -> AsyncStreamReader:
            reader = AsyncStreamReader(Part(id=call.id), lambda _: None)
            reader.put(Result(id=call.id))
            return reader

    reservation = Reservation(request("web", b""), None)  # type: ignore[arg-type]
    await reservation.run(Router())  # type: ignore[arg-type]
    reference = weakref.ref(reservation)
    del reservation
    assert reference() is None


KEY = "0123456789abcdef" * 2


@pytest.mark.parametrize(
    ("fields", "credential", "is_on_swarm", "is_granted"),
    [
        ({"key": KEY}, "", True, True),
        ({"key": KEY, "server_port": 80, "check_key": KEY}, "", True, True),
        ({"key": ""}, PROXY_PORT_CREDENTIAL, True, True),
        ({"key": ""}, "", False, True),
        ({"key": ""}, "", True, False),
        ({"key": "", "task": "1"}, "", True, False),
        ({"key": f"{KEY}\n"}, "", True, False),
        ({"key": "any other text of 32 characters."}, "", True, False),
        ({"key": KEY, "server_port": 80}, "", True, False),
    ],
)
async def test_a_replica_on_a_swarm_can_name_only_an_address_that_confirms_its_key(
    fields: dict[str, object], credential: str, is_on_swarm: bool, is_granted: bool
) -> None:
    class Router:
        async def begin_routed(self, call: Call, **_: object) -> AsyncStreamReader:
            terms = json.dumps({"host": "127.0.0.1", "port": 80, "timeout": 1} | fields)
            reader = AsyncStreamReader(Part(id=call.id), lambda _: None)
            reader.put(Part(id=call.id, body=framed(terms.encode())))
            reader.put(Result(id=call.id))
            return reader

    reservations = Reservations(Router(), is_on_swarm=is_on_swarm)  # type: ignore[arg-type]
    pool = ReservationPool(reservations, PoolKey("web", credential))
    reservation = Reservation(request("web", b""), pool)
    with (
        contextlib.nullcontext() if is_granted else pytest.raises(ValueError, match="lacks the key")
    ):
        await reservation.run(reservations.router)
    assert (reservation in pool.active) is is_granted


def test_an_upstream_is_forgotten_after_its_last_request() -> None:
    reservations = Reservations(None)  # type: ignore[arg-type]
    address = UpstreamAddress("10.0.0.1", 80, b"")
    upstream = reservations.upstream_state(address)
    upstream.pending[Reservation(request("web", b""), None)] = 0.0  # type: ignore[arg-type]
    reservations.report()
    assert reservations.upstream_state(address) is upstream
    upstream.pending.clear()
    reservations.report()
    assert reservations.upstream_state(address) is not upstream


def test_the_reservations_of_a_busy_upstream_record_only_its_slowest_requests_of_each_report() -> (
    None
):
    reservations = Reservations(None)  # type: ignore[arg-type]
    while reservations.take_sample("web"):
        pass
    first, second = (
        Reservation(request("web", b""), ReservationPool(reservations, PoolKey("web", "")))
        for _ in "12"
    )
    first.upstream = second.upstream = reservations.upstream_state(
        UpstreamAddress("10.0.0.1", 80, b"")
    )
    first.upstream.pending[first] = 0.0
    first.add_record(RequestRecord("id", 200, 9))
    assert not second.wants_record(has_failed=False, took_ms=9, waited_ms=0)
    assert second.wants_record(has_failed=False, took_ms=10, waited_ms=0)
    assert second.wants_record(has_failed=True, took_ms=1, waited_ms=0)
    reservations.report()
    while reservations.take_sample("web"):
        pass
    assert second.wants_record(has_failed=False, took_ms=1, waited_ms=0)
