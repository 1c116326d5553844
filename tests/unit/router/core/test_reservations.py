"""Reservations: slots of web server replicas that the router lends to gateways."""

from __future__ import annotations

import pytest

from funker.protocol.call_record import CallRecord
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import (
    Accept,
    Ack,
    Bye,
    Cancel,
    Error,
    More,
    Part,
    Result,
    Served,
    encode,
)
from funker.router.core import reservations
from funker.router.core.events import CountCalls, read_event
from funker.router.core.functions.catalogue import Catalogue
from funker.telemetry.proxy_stats import (
    ASLEEP,
    MAX_MESSAGE_LENGTH,
    NO_RESERVATIONS,
    SWITCHING_PROTOCOLS,
    ProxyStats,
    RequestRecord,
)
from tests.unit.router.core.harness import (
    CALLER,
    ID,
    OTHER_CALLER,
    OTHER_ID,
    REPLICA_1,
    REPLICA_2,
    SESSIONS,
    RouterHarness,
    with_queued_call,
)


def with_granted_reservation() -> RouterHarness:
    """Return a router whose replica has granted a reservation to the gateway `CALLER`."""
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(REPLICA_1, slots=2, free=2, visits=True)
    router.submit_call(visit=True, stream=100)
    router.receive(REPLICA_1, Part(id=ID, replica="add.one", body=b"address"))
    return router


def report(*records: RequestRecord, **counts: int) -> Served:
    stats = ProxyStats()
    stats.records += records
    for status, number in counts.items():
        stats.counts[int(status.removeprefix("s")), 20, "GET", "/", 0] = number
    return Served(id=ID, body=stats.to_json())


def test_a_reservation_takes_a_slot_until_its_end() -> None:
    router = with_granted_reservation()
    assert router.status().inflight == 1
    assert router.status().visits
    router.receive(REPLICA_1, Result(id=ID, end=7))
    assert router.status().inflight == 0
    assert router.records == [], "only the requests count"


def test_the_requests_of_a_reservation_are_the_function_s_load() -> None:
    router = with_granted_reservation()
    router.receive(CALLER, report(RequestRecord("mine", 200, 80), s200=59))
    state = router.status()
    assert state.arrivals == pytest.approx(1.0)
    assert state.service_s == pytest.approx(0.021)
    assert (router.last_record.id, router.last_record.function, router.last_record.run_ms) == (
        "mine",
        "add",
        80,
    )


def test_a_websocket_s_duration_does_not_count_as_service_time() -> None:
    router = with_granted_reservation()
    router.receive(CALLER, report(RequestRecord("socket", SWITCHING_PROTOCOLS, 3_600_000)))
    assert router.status().service_s is None


def test_a_stream_occupies_its_slot_to_the_end_and_its_record_says_when_it_began() -> None:
    router = with_granted_reservation()
    router.receive(CALLER, report(RequestRecord("download", 200, 9000, stream_ms=8990)))
    record = router.last_record
    assert (record.run_ms, record.stream_ms, router.status().service_s) == (9000, 8990, 9)


def test_a_report_may_come_after_the_reservation() -> None:
    router = with_granted_reservation()
    router.receive(REPLICA_1, Error(id=ID, code="function_crashed", message="exit status 3"))
    router.receive(CALLER, report(RequestRecord("lost", 0, 5, "replica_lost", "no answer")))
    lost = router.last_record
    assert (lost.id, lost.outcome, lost.replica) == ("lost", "replica_lost", "add.one")
    assert len(router.records) == 1


def test_only_the_reservation_s_gateway_can_report() -> None:
    router = with_granted_reservation()
    router.receive(OTHER_CALLER, report(RequestRecord("forged", 200, 1)))
    router.receive(CALLER, report(RequestRecord("unknown", 200, 1)).replace(id=OTHER_ID))
    assert router.records == []


def test_a_draining_replica_has_its_reservations_recalled() -> None:
    router = with_granted_reservation()
    sent = router.receive(REPLICA_1, Bye(replica="one", session=SESSIONS[REPLICA_1], held=(ID,)))
    assert (CALLER, Cancel(id=ID)) in sent


def test_a_draining_replica_s_unaccepted_reservation_requests_are_requeued() -> None:
    router = with_granted_reservation()
    router.submit_call(id=OTHER_ID, visit=True, stream=100)
    sent = router.receive(
        REPLICA_1, Bye(replica="add.one", session=SESSIONS[REPLICA_1], held=(ID,))
    )
    assert [message.id for _, message in sent if isinstance(message, Cancel)] == [ID]
    assert router.phase(OTHER_ID) == "queued"


def test_a_replica_without_a_web_server_gets_no_reservation() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(REPLICA_1)
    ((peer, error),) = router.submit_call(visit=True, stream=100)
    assert isinstance(error, Error)
    assert (peer, error.code, error.retry_safe) == (CALLER, NO_RESERVATIONS, True)


def test_a_reservation_that_never_began_is_a_failed_call() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(REPLICA_1, visits=True)
    router.submit_call(visit=True, stream=100)
    router.receive(REPLICA_1, Accept(id=ID))
    router.receive(REPLICA_1, Error(id=ID, code="function_crashed", message="exit status 3"))
    assert router.last_record.outcome == "function_crashed"


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"[]",
        b'{"counts": []}',
        b'{"counts": [[200, -1, 1]], "receipts": []}',
        b'{"counts": [[200, 1, true]], "receipts": []}',
        b'{"counts": [], "receipts": [["id", 200]]}',
    ],
)
def test_a_report_that_can_t_be_read_is_a_protocol_error(body: bytes) -> None:
    with pytest.raises(ProtocolError):
        ProxyStats.from_json(body)


def test_a_report_arrives_as_it_was_sent() -> None:
    stats = ProxyStats()
    stats.count(200, 3)
    stats.count(200, 3)
    stats.records.append(
        RequestRecord("a", 502, 7, "replica_lost", "x" * 2 * MAX_MESSAGE_LENGTH, 1, 2)
    )
    read = ProxyStats.from_json(stats.to_json())
    assert read.counts == {(200, 3, "", "", 0): 2}
    assert len(read.records[0].message) <= MAX_MESSAGE_LENGTH
    assert read.records[0]._replace(message="") == stats.records[0]._replace(message="")


def test_5xx_responses_count_as_faults() -> None:
    router = with_granted_reservation()
    actions = router.core.on(read_event(CALLER, encode(report(s503=4))), router.now)
    counted = [action for action in actions if isinstance(action, CountCalls)]
    assert [(each.number, each.record.outcome) for each in counted] == [(4, "server_error")]


def grant(router: RouterHarness, id: str) -> list[str]:
    """Let the replica grant a reservation, and return the ids of those that the router recalls."""
    return recalled(router.receive(REPLICA_1, Part(id=id, replica="add.one", body=b"address")))


def recalled(sent) -> list[str]:
    return [message.id for _, message in sent if isinstance(message, Cancel)]


def test_a_reservation_is_recalled_from_a_gateway_that_holds_all_slots_when_another_needs_one() -> (
    None
):
    router = with_granted_reservation()
    router.attach_caller(OTHER_CALLER)
    router.submit_call(id=OTHER_ID, visit=True, stream=100)
    assert grant(router, OTHER_ID) == []
    assert recalled(router.submit_call(id="a" * 32, visit=True, stream=100)) == [], (
        "its own request"
    )
    assert recalled(
        router.submit_call(caller=OTHER_CALLER, id="b" * 32, visit=True, stream=100)
    ) == [OTHER_ID]


def test_gateways_with_equal_shares_keep_their_reservations() -> None:
    router = with_granted_reservation()
    router.attach_caller(OTHER_CALLER)
    router.submit_call(caller=OTHER_CALLER, id=OTHER_ID, visit=True, stream=100)
    grant(router, OTHER_ID)
    for caller, id in ((CALLER, "a" * 32), (OTHER_CALLER, "b" * 32)):
        assert recalled(router.submit_call(caller=caller, id=id, visit=True, stream=100)) == []


def test_a_reservation_is_recalled_only_once_it_is_granted() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.attach_caller(OTHER_CALLER)
    router.join_replica(REPLICA_1, visits=True)
    router.submit_call(visit=True, stream=100)
    assert (
        recalled(router.submit_call(caller=OTHER_CALLER, id=OTHER_ID, visit=True, stream=100)) == []
    )
    assert grant(router, ID) == [ID]


def test_a_probe_is_no_demand() -> None:
    router = RouterHarness()
    router.attach_caller()
    ((_, error),) = router.submit_call(id=OTHER_ID, visit=True, stream=100, probe=True)
    assert error.code == ASLEEP
    router.join_replica(REPLICA_1, visits=True)
    router.submit_call(visit=True, stream=100, probe=True)
    grant(router, ID)
    router.receive(CALLER, report(RequestRecord("check", 500, 8)))
    state = router.status()
    assert (state.inflight, state.arrivals, state.last_call_s) == (0, 0, None)
    assert router.last_record.outcome == "server_error"


def test_requests_of_a_session_whose_replica_is_gone_agree_on_another() -> None:
    router = RouterHarness()
    router.attach_caller()
    for replica in (REPLICA_1, REPLICA_2):
        router.join_replica(replica, slots=9, free=9, visits=True)
    sent = [
        router.submit_call(id=f"{number:032x}", visit=True, stream=100, affinity="0" * 16)
        for number in range(4)
    ]
    assert len({peer for ((peer, _),) in sent}) == 1


@pytest.mark.parametrize(("status", "outcome"), [(404, "ok"), (502, "server_error")])
def test_the_record_of_a_routed_request_has_method_path_and_status(status, outcome) -> None:
    router = RouterHarness()
    router.attach_caller()
    router.join_replica(REPLICA_1)
    router.submit_call(http={"method": "PUT", "path": "/a", "query": "secret", "headers": []})
    router.receive(
        REPLICA_1, Result(id=ID, http={"status": status, "headers": [["x", '"status":503']]})
    )
    record = router.last_record
    assert (record.method, record.path, record.status) == ("PUT", "/a", status)
    assert record.outcome == outcome


def test_a_proxied_request_is_logged_like_a_call() -> None:
    router = RouterHarness()
    router.attach_caller()
    router.submit_call(visit=True, stream=100)
    router.feed(Catalogue({"add": ()}, desired_replicas={"add": 1}))
    router.now += 0.03
    router.join_replica(visits=True, image="add:1")
    served = RequestRecord("a", 201, 80, "", "", 3, 4, 50, "POST", "/sum")
    lost = RequestRecord("b", 0, 5, "replica_lost", "no answer")
    router.receive(CALLER, report(served, lost))
    shared = {"replica": "add.one", "start_ms": 0, "attempt": 1, "output": "", "caller": ""}
    shared |= {"source": "http", "image": "add:1"}
    assert router.records == [
        CallRecord(
            "a", "add", "ok", queue_ms=50, run_ms=30, cold_ms=30, message="", **shared
        )._replace(body_size=3, answer_size=4, method="POST", path="/sum", status=201),
        CallRecord("b", "add", "replica_lost", queue_ms=0, run_ms=5, **shared)._replace(
            message="no answer", body_size=0, answer_size=0, status=502
        ),
    ]


def test_counted_requests_keep_their_endpoint_and_one_without_a_response_is_lost() -> None:
    router = with_granted_reservation()
    counted = router.core.on(read_event(CALLER, encode(report(s0=2))), router.now)
    assert [(r.id, r.outcome, r.method, r.path, n) for r, n in counted] == [
        ("", "replica_lost", "GET", "/", 2)
    ]


def test_a_report_counts_after_the_ack_of_its_reservation_but_not_before_its_dispatch() -> None:
    router = with_granted_reservation()
    router.receive(REPLICA_1, Result(id=ID))
    router.receive(CALLER, Ack(id=ID))
    router.receive(CALLER, report(RequestRecord("late", 200, 1)))
    assert [record.id for record in router.records] == ["late"]
    queued = with_queued_call(visit=True)
    queued.receive(CALLER, report(RequestRecord("early", 200, 1)))
    assert queued.records == []


def with_reservations(*holders: bytes) -> RouterHarness:
    """Return a router whose slots are all reserved. The id of each reservation is its position."""
    router = RouterHarness()
    router.join_replica(slots=len(holders), free=len(holders), visits=True)
    for number, holder in enumerate(holders):
        router.attach_caller(holder)
        router.submit_call(holder, f"{number:032x}", visit=True, stream=100)
        router.receive(REPLICA_1, Part(id=f"{number:032x}", body=b"address"))
    return router


def recalled_positions(sent) -> list[int]:
    return [int(message.id, 16) for _, message in sent if isinstance(message, Cancel)]


@pytest.mark.parametrize(
    ("most", "visit", "expected"), [(2, True, []), (3, True, [3]), (2, False, [2])]
)
def test_the_newest_reservation_is_recalled_for_a_call_or_a_gateway_with_less_than_half_as_many(
    most, visit, expected
) -> None:
    router = with_reservations(OTHER_CALLER, *[CALLER] * most)
    assert recalled_positions(router.submit_call(OTHER_CALLER, visit=visit)) == expected


def test_a_reservation_is_recalled_once_and_not_after_its_end() -> None:
    router = with_reservations(*[CALLER] * 4)
    router.receive(CALLER, Ack(id=f"{3:032x}"))
    assert recalled_positions(router.submit_call()) == [2]
    assert recalled_positions(router.submit_call(id=OTHER_ID)) == [1]
    assert recalled_positions(router.receive(REPLICA_1, Result(id=f"{0:032x}"))) == []


@pytest.mark.parametrize(
    ("fields", "peer", "message"),
    [
        ({}, REPLICA_1, Part(id=ID, body=b"a chunk")),
        ({"visit": True}, REPLICA_1, More(id=ID, room=1)),
        ({"visit": True}, REPLICA_2, Part(id=ID, body=b"address")),
    ],
    ids=["a streamed result", "no address yet", "another replica"],
)
def test_nothing_but_its_replica_s_address_makes_a_call_a_reservation_to_recall(
    fields, peer, message
) -> None:
    router = with_queued_call(stream=100, **fields)
    router.join_replica(visits=True)
    router.join_replica(REPLICA_2, visits=True, free=0)
    router.receive(REPLICA_1, Accept(id=ID))
    router.receive(peer, message)
    assert recalled_positions(router.submit_call(id=OTHER_ID)) == []


def test_only_the_latest_reservations_are_remembered_for_late_reports(monkeypatch) -> None:
    monkeypatch.setattr(reservations, "MAX_REMEMBERED_RESERVATIONS", 2)
    router = with_reservations(*[CALLER] * 3)
    for id in (f"{number:032x}" for number in range(3)):
        router.receive(CALLER, Ack(id=id))
        router.receive(CALLER, report(RequestRecord(id[-1], 200, 1, waited_ms=1)).replace(id=id))
    assert [(r.id, r.run_ms, r.cold_ms) for r in router.records] == [("1", 0, None), ("2", 0, None)]
