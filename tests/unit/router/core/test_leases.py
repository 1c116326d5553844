"""Leases: slots of web server replicas that the router lends to gateways."""

from __future__ import annotations

import pytest

from funker.protocol.errors import ProtocolError
from funker.protocol.messages import Accept, Bye, Cancel, Error, Part, Result, Served, encode
from funker.router.core.events import CountCalls, read_event
from funker.telemetry.proxy_stats import (
    ASLEEP,
    MAX_MESSAGE_LENGTH,
    NO_LEASES,
    SWITCHING_PROTOCOLS,
    ProxyStats,
    RequestRecord,
)
from tests.unit.router.core.desk import ANN, BOB, ID, ONE, OTHER_ID, SESSIONS, TWO, Desk


def visited() -> Desk:
    """A visit has begun."""
    desk = Desk()
    desk.attach()
    desk.joins(ONE, slots=2, free=2, visits=True)
    desk.called(visit=True, stream=100)
    desk.hears(ONE, Part(id=ID, replica="add.one", body=b"address"))
    return desk


def report(*receipts: RequestRecord, **counts: int) -> Served:
    served = ProxyStats()
    served.records += receipts
    for status, number in counts.items():
        served.counts[int(status.removeprefix("s")), 20, "GET", "/"] = number
    return Served(id=ID, body=served.to_json())


def test_a_visit_takes_a_slot_until_its_end() -> None:
    desk = visited()
    assert desk.state().inflight == 1
    assert desk.state().visits
    desk.hears(ONE, Result(id=ID, end=7))
    assert desk.state().inflight == 0
    assert desk.records == [], "only the requests count"


def test_the_requests_of_a_visit_are_the_function_s_load() -> None:
    desk = visited()
    desk.hears(ANN, report(RequestRecord("mine", 200, 80), s200=59))
    state = desk.state()
    assert state.arrivals == pytest.approx(1.0)
    assert state.service_s == pytest.approx(0.021)
    assert (desk.record.id, desk.record.function, desk.record.run_ms) == ("mine", "add", 80)


def test_a_websocket_s_hours_are_no_load() -> None:
    desk = visited()
    desk.hears(ANN, report(RequestRecord("socket", SWITCHING_PROTOCOLS, 3_600_000)))
    assert desk.state().service_s is None


def test_a_report_may_come_after_the_visit() -> None:
    desk = visited()
    desk.hears(ONE, Error(id=ID, code="function_crashed", message="exit status 3"))
    desk.hears(ANN, report(RequestRecord("lost", 0, 5, "replica_lost", "no answer")))
    lost = desk.record
    assert (lost.id, lost.outcome, lost.replica) == ("lost", "replica_lost", "add.one")
    assert len(desk.records) == 1


def test_only_the_visit_s_gateway_can_report() -> None:
    desk = visited()
    desk.hears(BOB, report(RequestRecord("forged", 200, 1)))
    desk.hears(ANN, report(RequestRecord("unknown", 200, 1)).replace(id=OTHER_ID))
    assert desk.records == []


def test_a_leaving_replica_asks_for_its_slots() -> None:
    desk = visited()
    said = desk.hears(ONE, Bye(replica="one", session=SESSIONS[ONE], held=(ID,)))
    assert (ANN, Cancel(id=ID)) in said


def test_a_leaving_replica_returns_only_the_visits_that_it_has_taken() -> None:
    desk = visited()
    desk.called(id=OTHER_ID, visit=True, stream=100)
    said = desk.hears(ONE, Bye(replica="add.one", session=SESSIONS[ONE], held=(ID,)))
    assert [message.id for _, message in said if isinstance(message, Cancel)] == [ID]
    assert desk.phase(OTHER_ID) == "queued"


def test_a_replica_without_a_web_server_gets_no_visit() -> None:
    desk = Desk()
    desk.attach()
    desk.joins(ONE)
    ((peer, error),) = desk.called(visit=True, stream=100)
    assert isinstance(error, Error)
    assert (peer, error.code, error.retry_safe) == (ANN, NO_LEASES, True)


def test_a_visit_that_never_began_is_a_failed_call() -> None:
    desk = Desk()
    desk.attach()
    desk.joins(ONE, visits=True)
    desk.called(visit=True, stream=100)
    desk.hears(ONE, Accept(id=ID))
    desk.hears(ONE, Error(id=ID, code="function_crashed", message="exit status 3"))
    assert desk.record.outcome == "function_crashed"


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
    served = ProxyStats()
    served.count(200, 3)
    served.count(200, 3)
    served.records.append(
        RequestRecord("a", 502, 7, "replica_lost", "x" * 2 * MAX_MESSAGE_LENGTH, 1, 2)
    )
    read = ProxyStats.from_json(served.to_json())
    assert read.counts == {(200, 3, "", ""): 2}
    assert len(read.records[0].message) <= MAX_MESSAGE_LENGTH
    assert read.records[0]._replace(message="") == served.records[0]._replace(message="")


def test_failed_answers_count_as_faults() -> None:
    desk = visited()
    actions = desk.dispatch.on(read_event(ANN, encode(report(s503=4))), desk.now)
    counted = [action for action in actions if isinstance(action, CountCalls)]
    assert [(each.number, each.record.outcome) for each in counted] == [(4, "server_error")]


def grant(desk: Desk, id: str) -> list[str]:
    """Let the replica grant a lease, and return the ids of the leases that the router recalls."""
    return recalled(desk.hears(ONE, Part(id=id, replica="add.one", body=b"address")))


def recalled(said) -> list[str]:
    return [message.id for _, message in said if isinstance(message, Cancel)]


def test_a_client_without_a_lease_gets_one_recalled_from_the_holder_of_all() -> None:
    desk = visited()
    desk.attach(BOB)
    desk.called(id=OTHER_ID, visit=True, stream=100)
    assert grant(desk, OTHER_ID) == []
    assert recalled(desk.called(id="a" * 32, visit=True, stream=100)) == [], "its own request"
    assert recalled(desk.called(caller=BOB, id="b" * 32, visit=True, stream=100)) == [OTHER_ID]


def test_clients_with_equal_shares_keep_their_leases() -> None:
    desk = visited()
    desk.attach(BOB)
    desk.called(caller=BOB, id=OTHER_ID, visit=True, stream=100)
    grant(desk, OTHER_ID)
    for caller, id in ((ANN, "a" * 32), (BOB, "b" * 32)):
        assert recalled(desk.called(caller=caller, id=id, visit=True, stream=100)) == []


def test_a_lease_is_recalled_only_once_it_is_granted() -> None:
    desk = Desk()
    desk.attach()
    desk.attach(BOB)
    desk.joins(ONE, visits=True)
    desk.called(visit=True, stream=100)
    assert recalled(desk.called(caller=BOB, id=OTHER_ID, visit=True, stream=100)) == []
    assert grant(desk, ID) == [ID]


def test_a_probe_is_no_demand() -> None:
    desk = Desk()
    desk.attach()
    ((_, error),) = desk.called(id=OTHER_ID, visit=True, stream=100, probe=True)
    assert error.code == ASLEEP
    desk.joins(ONE, visits=True)
    desk.called(visit=True, stream=100, probe=True)
    grant(desk, ID)
    desk.hears(ANN, report(RequestRecord("check", 500, 8)))
    state = desk.state()
    assert (state.inflight, state.arrivals, state.last_call_s) == (0, 0, None)
    assert desk.record.outcome == "server_error"


def test_requests_of_a_session_whose_replica_is_gone_agree_on_another() -> None:
    desk = Desk()
    desk.attach()
    for replica in (ONE, TWO):
        desk.joins(replica, slots=9, free=9, visits=True)
    said = [
        desk.called(id=f"{number:032x}", visit=True, stream=100, affinity="0" * 16)
        for number in range(4)
    ]
    assert len({peer for ((peer, _),) in said}) == 1


@pytest.mark.parametrize(("status", "outcome"), [(404, "ok"), (502, "server_error")])
def test_the_record_of_a_routed_request_has_method_path_and_status(status, outcome) -> None:
    desk = Desk()
    desk.attach()
    desk.joins(ONE)
    desk.called(http={"method": "PUT", "path": "/a", "query": "secret", "headers": []})
    desk.hears(ONE, Result(id=ID, http={"status": status, "headers": [["x", '"status":503']]}))
    record = desk.record
    assert (record.method, record.path, record.status) == ("PUT", "/a", status)
    assert record.outcome == outcome
