"""Both ends of calls with a ticket, over real TLS connections on loopback."""

import asyncio
import json
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import uvloop

from funker.client.call_encoding import decode_result, request
from funker.client.transport import ticket_policy, ticketed
from funker.client.transport.ticket_policy import Ticket
from funker.client.transport.ticketed import Ticketed, check_network
from funker.protocol.bypass import pinned_tls
from funker.protocol.bypass.message_stream import MessageReader, pack
from funker.protocol.errors import QueueFull
from funker.protocol.messages import Busy, Ping, Result
from funker.service import ticket_server, tickets
from funker.service.builtin_function import BuiltinFunction, outcome_of
from funker.service.ticket_server import TicketServer
from tests.limits import NEVER_S
from tests.waiting import until

NAME = "funker.test"
ROUTER = "ipc://router"
MAX_BODY = 50_000
STEP_TIMEOUT_S = 60


def new_call(**fields):
    return request(NAME, json.dumps(fields).encode(), idempotent=True, deadline=STEP_TIMEOUT_S)


class Service:
    """A `TicketServer` in its own thread. `route` takes the place of the router."""

    def __init__(self, slots=100, **limits):
        self.routed = []
        #: The calls with `hold` that have a ticket wait for `release`.
        self.held = []
        self._released = asyncio.Event()
        self._loop = uvloop.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self.server = self.run(self._start(slots, limits))
        until(lambda: self.route(new_call()).ticket, "the listener")

    async def _start(self, slots, limits):
        function = BuiltinFunction(NAME, self._handle, slots)
        return TicketServer(function, router=ROUTER, **{"max_body": MAX_BODY} | limits)

    async def _handle(self, call):
        fields = json.loads(call.body)
        is_routed = bool(call.session)
        if fields.get("hold") and not is_routed:
            self.held.append(call)
            await self._released.wait()
        if fields.get("fail"):
            raise QueueFull("on purpose")
        path = "router" if is_routed else "ticket"
        return {"path": path, "id": call.id, "caller": call.caller, "x": "x" * fields.get("x", 0)}

    def start(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def run(self, coroutine):
        return self.start(coroutine).result(STEP_TIMEOUT_S)

    def release(self):
        self._loop.call_soon_threadsafe(self._released.set)

    def route(self, call):
        self.routed.append(call)
        return self.run(outcome_of(self.server.routed, call.replace(caller="shop", session="1")))

    def ticket(self):
        return Ticket.decode(self.route(new_call()).ticket)

    def client(self):
        """Return a client that has a ticket."""
        client = Ticketed(ROUTER)
        client.run(new_call(), self.route)
        return client

    def path(self, client, **fields):
        """Make a call, and return how it has arrived."""
        call = new_call(**fields)
        value = decode_result(client.run(call, self.route))
        assert (value["id"], value["caller"]) == (call.id, "shop")
        return value["path"]

    def stop(self):
        async def close():
            await self.server.close(0)
            others = asyncio.all_tasks() - {asyncio.current_task()}
            for task in others:
                task.cancel()
            await asyncio.gather(*others, return_exceptions=True)
            for connection in [*self.server._connections]:
                connection.transport.abort()
            await self._loop.shutdown_default_executor()

        self.run(close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


@pytest.fixture(autouse=True)
def no_time_limits(monkeypatch):
    monkeypatch.setattr(ticket_policy, "WARM_UP_REQUESTS", 0)
    monkeypatch.setattr(ticket_policy, "BYPASS_TTL_S", NEVER_S)
    monkeypatch.setattr(tickets, "BYPASS_TTL_S", NEVER_S)
    monkeypatch.setattr(ticketed, "CONNECT_TIMEOUT_S", STEP_TIMEOUT_S)
    monkeypatch.setattr(ticketed, "REPLY_TIMEOUT_S", STEP_TIMEOUT_S)


@pytest.fixture
def dials(monkeypatch):
    """The endpoints that clients have dialled."""
    endpoints, connect = [], pinned_tls.connect

    def record(endpoint, **options):
        endpoints.append(endpoint)
        return connect(endpoint, **options)

    monkeypatch.setattr(pinned_tls, "connect", record)
    return endpoints


@pytest.fixture
def service():
    service = Service()
    yield service
    service.stop()


def send_and_receive(connection, *messages):
    """Return the replies that arrive next, or [] if the connection is closed."""
    connection.sendall(b"".join(map(pack, messages)))
    try:
        return MessageReader(10_000).messages(connection.recv(10_000))
    except ConnectionError:
        return []


def test_calls_and_their_errors_bypass_the_router_and_are_counted(service):
    client = service.client()
    service.routed.clear()
    assert service.path(client) == service.path(client, x=40_000) == "ticket"
    with pytest.raises(QueueFull, match="on purpose"):
        service.path(client, fail=True)
    assert service.routed == []
    assert service.server.outcomes == {"ok": 2, "queue_full": 1}


def test_a_connection_outlives_its_ticket(service, dials, monkeypatch):
    client = service.client()
    assert service.path(client) == "ticket"
    with monkeypatch.context() as patch:
        patch.setattr(service.server._issuer, "authenticate", lambda *_: None)
        assert service.path(client) == "router"
    assert service.path(client) == "ticket"
    assert len(dials) == 1


def test_a_call_with_a_ticket_earns_none(service):
    ticket = service.ticket()
    with pinned_tls.connect(ticket.endpoint, timeout_s=STEP_TIMEOUT_S) as connection:
        (reply,) = send_and_receive(connection, new_call().replace(credential=ticket.credential))
    assert isinstance(reply, Result)
    assert reply.ticket == ""


@pytest.mark.parametrize(
    "fields",
    [
        {"credential": ""},
        {"function": "funker.fleet"},
        {"idempotent": False},
        {"body": json.dumps({"pad": "x" * MAX_BODY}).encode()},
        {"body": json.dumps({"x": MAX_BODY}).encode()},
        {"max_answer": 10},
    ],
    ids=["no ticket", "other function", "not idempotent", "body", "result", "max_answer"],
)
def test_other_calls_are_left_to_the_router_even_on_an_admitted_connection(service, fields):
    ticket = service.ticket()
    call = new_call().replace(credential=ticket.credential)
    with pinned_tls.connect(ticket.endpoint, timeout_s=STEP_TIMEOUT_S) as connection:
        assert isinstance(send_and_receive(connection, call)[0], Result)
        assert send_and_receive(connection, call.replace(**fields)) == [Busy(id=call.id)]


def test_a_connection_carries_only_calls_and_one_at_a_time(service):
    ticket = service.ticket()
    call = new_call(hold=True).replace(credential=ticket.credential)
    for messages in ([call, call], [Ping(number=1)]):
        with pinned_tls.connect(ticket.endpoint, timeout_s=STEP_TIMEOUT_S) as connection:
            assert send_and_receive(connection, *messages) == []


def test_after_a_silence_the_same_call_is_routed_with_the_rest_of_its_deadline(
    service, monkeypatch
):
    monkeypatch.setattr(ticketed, "REPLY_TIMEOUT_S", 0.2)
    monkeypatch.setattr(ticket_policy, "INITIAL_BACKOFF_S", NEVER_S)
    client = service.client()
    assert service.path(client, hold=True) == "router"
    (first,) = until(lambda: service.held, "the first copy")
    assert service.routed[-1].id == first.id
    assert first.deadline_ms - service.routed[-1].deadline_ms >= 200
    assert service.path(client) == "router"  # no other call waits for the silent service


def test_a_listener_with_another_certificate_gets_no_call(service):
    ticket = service.ticket()
    wrong = ticket._replace(endpoint=ticket.endpoint._replace(fingerprint="0" * 64))
    client = Ticketed(ROUTER)
    client.run(new_call(), lambda call: Result(id=call.id, ticket=wrong.encode()))
    assert service.path(client) == "router"
    assert not service.server.outcomes


def test_a_python_without_ssl_uses_the_router(service, monkeypatch):
    monkeypatch.setitem(sys.modules, "ssl", None)
    monkeypatch.setattr(pinned_tls, "client_context", pinned_tls.client_context.__wrapped__)
    assert service.path(service.client()) == "router"


def test_an_address_on_another_network_than_the_router_is_not_dialled(service, dials, monkeypatch):
    check_network(service.ticket().endpoint, "127.0.0.1:5571")
    monkeypatch.setattr(pinned_tls, "own_address", lambda _: "192.0.2.7")
    assert service.path(service.client()) == "router"
    assert dials == []


def test_a_closed_idle_connection_costs_one_routed_call(monkeypatch):
    monkeypatch.setattr(ticket_server, "IDLE_INTERVAL_S", 0.5)
    service = Service()
    try:
        client = service.client()
        assert service.path(client) == "ticket"
        until(lambda: not service.server._connections, "the end of the connection")
        assert [service.path(client), service.path(client)] == ["router", "ticket"]
    finally:
        service.stop()


def test_calls_beyond_a_clients_connections_are_routed(service, dials):
    client = service.client()
    with ThreadPoolExecutor(ticketed.MAX_CONNECTIONS) as threads:
        paths = threads.map(
            lambda _: service.path(client, hold=True), range(ticketed.MAX_CONNECTIONS)
        )
        until(lambda: len(service.held) == ticketed.MAX_CONNECTIONS, "the calls")
        assert service.path(client) == "router"
        service.release()
        assert set(paths) == {"ticket"}
    assert service.path(client) == "ticket"
    assert len(dials) == ticketed.MAX_CONNECTIONS


def test_calls_beyond_the_functions_slots_are_routed():
    service = Service(slots=1)
    try:
        with ThreadPoolExecutor(1) as threads:
            held = threads.submit(service.path, service.client(), hold=True)
            until(lambda: service.held, "the call")
            assert service.path(service.client()) == "router"
            service.release()
        assert held.result() == "ticket"
    finally:
        service.stop()


def test_only_a_connection_that_has_shown_a_ticket_may_send_a_large_body():
    service = Service(max_body=2**21, max_request=2**20)
    try:
        client = Ticketed(ROUTER, 2**20)
        client.run(new_call(), service.route)
        paths = [service.path(client, pad="x" * size) for size in (1_000_000, 2**20)]
        assert paths == ["ticket", "router"]
        ticket = service.ticket()
        with pinned_tls.connect(ticket.endpoint, timeout_s=STEP_TIMEOUT_S) as connection:
            assert isinstance(send_and_receive(connection, new_call())[0], Busy)
            connection.sendall(pack(new_call(pad="x" * 1_000_000))[:100])
            assert send_and_receive(connection) == []
    finally:
        service.stop()


def test_clients_beyond_the_servers_connections_are_routed(service, monkeypatch):
    monkeypatch.setattr(ticket_server, "MAX_CONNECTIONS", 1)
    clients = [service.client(), service.client()]
    assert [service.path(client) for client in clients] == ["ticket", "router"]


@pytest.mark.parametrize(("limit", "expected_dials"), [(2, 2), (1, 4)])
def test_a_client_follows_its_tickets_to_several_services(
    service, dials, monkeypatch, limit, expected_dials
):
    monkeypatch.setattr(ticketed, "MAX_CONNECTIONS", limit)
    other, client = Service(), Ticketed(ROUTER)
    try:
        for current in (service, other) * 2:
            client.run(new_call().replace(deadline_ms=1000), current.route)  # always routed
            assert current.path(client) == "ticket"
        assert service.server.outcomes == other.server.outcomes == {"ok": 2}
        assert len(dials) == expected_dials
    finally:
        other.stop()


def test_a_shutdown_finishes_running_calls_and_accepts_no_others(service):
    client, idle_client = service.client(), service.client()
    assert service.path(idle_client) == "ticket"
    with ThreadPoolExecutor(1) as threads:
        running = threads.submit(service.path, client, hold=True)
        until(lambda: service.held, "the call")
        closing = service.start(service.server.close(NEVER_S))
        assert service.route(new_call()).ticket == ""
        assert service.path(idle_client) == "router"
        service.release()
        assert running.result() == "ticket"
    closing.result(STEP_TIMEOUT_S)


def test_after_ctrl_c_the_next_call_gets_its_own_reply(service):
    def interrupt():
        until(lambda: service.held, "the call")
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    client = service.client()
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with ThreadPoolExecutor(1) as threads, pytest.raises(KeyboardInterrupt):  # noqa: PT012
            threads.submit(interrupt)
            service.path(client, hold=True)
    finally:
        signal.signal(signal.SIGINT, previous)
    service.release()
    assert service.path(client) == "ticket"


async def test_a_coroutine_does_not_block_its_loop_and_can_be_cancelled(service):
    async def route(call):
        return service.route(call)

    client = Ticketed(ROUTER)
    with ThreadPoolExecutor() as threads:

        async def path(**fields):
            return decode_result(await client.run_async(new_call(**fields), route, threads))["path"]

        assert await path() == "router"
        held = asyncio.create_task(path(hold=True))
        await asyncio.to_thread(until, lambda: service.held, "the call")
        held.cancel()
        assert await path() == "ticket"
        assert held.cancelled()
        service.release()
