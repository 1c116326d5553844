"""The router's own replicas for the tasks of adopted services."""

import json

import pytest

from funker.protocol.defaults import CATALOGUE_OVERDUE_S, MAX_STREAM_DURATION_S
from funker.protocol.errors import ProtocolError
from funker.protocol.framing import ChunkReader
from funker.protocol.http_tokens import PROXY_PORT_CREDENTIAL, credential
from funker.protocol.key_permissions import Key, gateway_key
from funker.protocol.messages import (
    Ack,
    Cancel,
    Error,
    More,
    Part,
    Probed,
    Provided,
    Ready,
    Result,
    encode,
)
from funker.protocol.upstreams import (
    PROVIDER_TIMEOUT_S,
    UNCONFIRMED_ROUTES_TIMEOUT_S,
    Upstream,
    UpstreamReport,
    UpstreamTask,
)
from funker.router.core.adopted.stand_ins import (
    RESERVATION_REMINDER_INTERVAL_S,
)
from funker.router.core.events import LogDispatch, read_event
from funker.router.core.functions.access import Access, fingerprint
from funker.router.core.functions.catalogue import Catalogue, ReconcilerReports
from funker.router.core.router import Router
from funker.router.core.state.dispatch_log import Dispatch
from tests.unit.router.core.harness import EARLIER_ROUTERS, ID, OTHER_ID, RouterHarness, a_call

GATEWAY = fingerprint("gateway") + b"1"
CLIENT = fingerprint("client") + b"1"
KEYS = [gateway_key("gateway"), Key("ada", "ada", call=("*",), token=credential("token"))]
TASK_1 = UpstreamTask("t1", "wiki.1.t1", "node1", "10.0.1.5", is_running=True)
TASK_2 = UpstreamTask("t2", "wiki.2.t2", "node2", "10.0.1.6", is_running=True)
RESERVATION = {"function": "wiki", "visit": True, "upload": True, "stream": 1000}


class AdoptingRouter(RouterHarness):
    """A router with keys, a gateway, and the adopted service `wiki`."""

    def __init__(self, *tasks, **settings):
        super().__init__()
        access = Access([Key("", "client", call=("*",), serve=("*",))])
        self.core = Router(epoch="one", now=self.now, access=access, dispatch_log=self)
        self._reports = ReconcilerReports()
        self.settings = Upstream(port=80, **settings)
        self.report_tasks(*tasks)
        self.attach_caller(GATEWAY)

    def report_tasks(self, *tasks, is_stale=False):
        upstream = UpstreamReport(self.settings, tasks, is_stale).to_json()
        wiki = {"names": [], "wanted": len(tasks), "adopted": {"kind": "web"}, "upstream": upstream}
        functions = {"wiki": wiki, "open": {"names": [], "http": {"public": True}}}
        body = {"functions": functions, "keys": [key.to_json() for key in KEYS]}
        return self.feed(self._reports.update(json.dumps(body).encode(), self.now))

    def report_probe(self, task, problem=""):
        return self.receive(GATEWAY, Probed(task=task.id, problem=problem))

    def reservation(self, id=ID, **fields):
        return self.submit_call(
            GATEWAY, id, **RESERVATION | {"credential": PROXY_PORT_CREDENTIAL} | fields
        )

    def release(self, id=ID):
        ((_, result),) = self.receive(GATEWAY, Part(id=id, last=True, body=b""))
        assert isinstance(result, Result)
        self.receive(GATEWAY, Ack(id=id))

    def tasks_to_probe(self):
        return [target.task for target in self.core.probe_targets(self.now)]

    @property
    def wiki(self):
        return self.status("wiki")


def grants(sent):
    bodies = (message.body for _, message in sent if isinstance(message, Part))
    return [json.loads(chunk) for body in bodies for chunk in ChunkReader().chunks(body)]


def with_granted_reservation():
    router = AdoptingRouter(TASK_1)
    router.report_probe(TASK_1)
    router.reservation()
    return router


def test_a_reservation_waits_until_a_gateway_has_probed_the_task():
    router = AdoptingRouter(TASK_1)
    assert (router.reservation(), router.tasks_to_probe()) == ([], ["t1"])
    (grant,) = grants(router.report_probe(TASK_1))
    assert (grant["host"], grant["port"], grant["key"]) == ("10.0.1.5", 80, "")
    assert (router.wiki.inflight, router.tasks_to_probe()) == (1, [])
    router.release()
    assert (router.wiki.inflight, router.wiki.free) == (0, 1)


def test_a_starting_task_is_probed_only_while_no_other_serves():
    starting = TASK_2._replace(is_running=False)
    router = AdoptingRouter(TASK_1, starting)
    assert router.tasks_to_probe() == ["t1", "t2"]
    router.report_probe(TASK_1)
    assert router.tasks_to_probe() == []
    router.report_tasks(TASK_1._replace(is_leaving=True), starting)
    assert router.tasks_to_probe() == ["t2"]


def test_a_draining_task_has_its_reservations_recalled_and_can_return_to_service():
    router = with_granted_reservation()
    assert router.report_tasks(TASK_1._replace(is_leaving=True)) == [(GATEWAY, Cancel(id=ID))]
    assert (router.reservation(OTHER_ID), router.wiki.draining) == ([], 1)
    assert (GATEWAY, OTHER_ID) in [
        (peer, message.id) for peer, message in router.report_tasks(TASK_1)
    ]
    assert (router.wiki.draining, router.wiki.inflight) == (0, 2)


def test_a_drained_task_is_removed_with_its_last_reservation():
    router = with_granted_reservation()
    router.report_tasks(TASK_1._replace(is_leaving=True))
    router.release()
    assert (router.wiki.draining, router.wiki.replicas) == (0, [])


def test_the_reservations_of_a_task_that_is_gone_end():
    router = with_granted_reservation()
    ((_, error),) = router.report_tasks()
    assert (error.id, error.code) == (ID, "replica_lost")
    assert (router.wiki.inflight, router.wiki.replicas) == (0, [])


def test_a_task_that_refuses_connections_gets_no_reservation_until_the_next_probe():
    router = with_granted_reservation()
    router.report_probe(TASK_1, "refused")
    router.receive(GATEWAY, Cancel(id=ID))
    router.receive(GATEWAY, Ack(id=ID))
    assert (router.reservation(OTHER_ID), router.wiki.unready) == ([], "refused")
    assert len(grants(router.report_probe(TASK_1))) == 1


@pytest.mark.parametrize(("slots", "granted"), [(0, 300), (2, 2)])
def test_only_a_label_limits_the_requests_of_a_task(slots, granted):
    router = AdoptingRouter(TASK_1, slots=slots)
    router.report_probe(TASK_1)
    assert (
        sum(len(grants(router.reservation(f"{number:032x}"))) for number in range(300)) == granted
    )


def test_a_long_reservation_outlasts_all_timeouts_and_its_gateway_is_reminded():
    router = with_granted_reservation()
    sent = router.advance_with_pings(2 * RESERVATION_REMINDER_INTERVAL_S + 1, GATEWAY)
    assert [(type(message), message.again) for _, message in sent] == [(More, True)] * 3
    assert (router.wiki.inflight, router.wiki.busy) == (1, 1)


def test_the_reservations_of_a_lost_gateway_free_their_slots():
    router = AdoptingRouter(TASK_1, slots=1)
    router.report_probe(TASK_1)
    router.reservation()
    router.advance(30)
    router.attach_caller(GATEWAY)
    assert len(grants(router.reservation(OTHER_ID))) == 1


def test_a_reservation_moves_to_the_next_router():
    old = AdoptingRouter(TASK_1)
    old.report_probe(TASK_1)
    call = a_call(**RESERVATION, credential=PROXY_PORT_CREDENTIAL)
    actions = old.core.on(read_event(GATEWAY, encode(call)), old.now)
    (logged,) = (action for action in actions if isinstance(action, LogDispatch))
    new = AdoptingRouter(TASK_1)
    new.dispatch_log[ID] = Dispatch(logged.peer, new.now)
    new.reservation(resend=True, seen=9, accepted_by=TASK_1.name, routers=EARLIER_ROUTERS)
    new.report_probe(TASK_1)
    assert new.wiki.inflight == 1
    new.release()
    assert new.wiki.inflight == 0


def test_a_reservation_s_address_is_marked_stale_while_the_reconciler_is_silent():
    router = AdoptingRouter(TASK_1)
    router.report_probe(TASK_1)
    assert not grants(router.reservation())[0]["is_stale"]
    router.advance_with_pings(CATALOGUE_OVERDUE_S, GATEWAY)
    assert grants(router.reservation(OTHER_ID))[0]["is_stale"]


@pytest.mark.parametrize(
    ("peer", "fields", "message"),
    [
        (GATEWAY, {}, "no function 'wiki'"),
        (GATEWAY, {"credential": "public-path"}, "no function 'wiki'"),
        (GATEWAY, {"credential": credential("token")}, "is an adopted service"),
        (GATEWAY, {"credential": PROXY_PORT_CREDENTIAL, "function": "open"}, "no function 'open'"),
        (CLIENT, {}, "is an adopted service"),
        (CLIENT, {"credential": PROXY_PORT_CREDENTIAL}, "no function 'wiki'"),
    ],
)
def test_only_the_proxy_port_reaches_an_adopted_service_and_nothing_else(peer, fields, message):
    router = AdoptingRouter(TASK_1)
    router.report_probe(TASK_1)
    router.attach_caller(peer)
    ((_, error),) = router.submit_call(peer, **RESERVATION | fields)
    assert error.code == "function_not_found"
    assert message in error.message


def test_a_task_counts_as_unreachable_until_the_next_report():
    router = AdoptingRouter(TASK_1)
    router.receive(GATEWAY, Probed(task="t1", problem="no response", unreachable=True))
    assert router.core.unreachable_tasks() == ["t1"]
    router.receive(GATEWAY, Probed(task="t1", problem="nothing listens"))
    assert router.core.unreachable_tasks() == []


def test_no_replica_can_join_as_an_adopted_service_and_only_gateways_report_probes():
    router = AdoptingRouter(TASK_1)
    router.receive(CLIENT, Probed(task="t1"))
    router.receive(CLIENT, Provided(proxy="10.0.1.2", loaded=True, body=b"wiki"))
    ready = {"function": "wiki", "replica": "wiki.9", "session": "aa" * 16}
    ((_, error),) = router.receive(CLIENT, Ready(**ready))
    assert isinstance(error, Error)
    assert (router.wiki.replicas, router.core.providers.provided(router.now)) == ([], {})


@pytest.mark.parametrize(
    ("tasks", "keeps_routes"),
    [([TASK_1], False), ([], True), ([TASK_1._replace(is_leaving=True)], True)],
)
def test_without_the_reconciler_an_awake_service_goes_back_to_traefik(tasks, keeps_routes):
    router = AdoptingRouter(*tasks, routes={"routers": {}})

    def has_routes_after(seconds):
        router.advance(seconds)
        return bool(router.core.upstreams()["wiki"].routes)

    assert has_routes_after(UNCONFIRMED_ROUTES_TIMEOUT_S - 1)
    assert has_routes_after(3) == keeps_routes
    router.report_tasks(*tasks)
    assert has_routes_after(2)


@pytest.mark.parametrize("routes", [{"routers": {}}, {}])
def test_a_service_with_an_allow_list_never_goes_back_to_traefiks_own_routes(routes):
    def upstream_after(seconds):
        router.now += seconds
        router.core.on(None, router.now)
        upstream = router.core.upstreams()["wiki"]
        return upstream.routes, upstream.has_unconfirmed_routes

    router = AdoptingRouter(TASK_1, routes=routes, needs_gateway=True)
    assert upstream_after(UNCONFIRMED_ROUTES_TIMEOUT_S - 1) == (routes, False)
    assert upstream_after(3) == (routes, bool(routes))
    router.report_tasks(TASK_1)
    assert upstream_after(2) == (routes, False)


def test_a_service_is_provided_from_loading_its_routes_until_they_are_gone_or_traefik_is():
    router = AdoptingRouter()

    def provided_after(services, *, loaded):
        router.receive(GATEWAY, Provided(proxy="10.0.1.2", loaded=loaded, body=services))
        return router.core.providers.provided(router.now)

    assert provided_after(b"a\nb", loaded=False) == {}
    assert provided_after(b"a\nb", loaded=True) == {"a": 0, "b": 0}
    router.now += 10
    assert router.core.providers.provided(router.now) == {"a": 10, "b": 10}
    assert provided_after(None, loaded=False) == {"a": 0, "b": 0}
    assert provided_after(b"b\nc", loaded=False) == {"b": 0}
    router.now += PROVIDER_TIMEOUT_S
    assert provided_after(b"b\nc", loaded=False) == {}


@pytest.mark.parametrize(
    "upstream", [{}, {"settings": {"port": "80"}}, {"settings": {}, "tasks": [1]}]
)
def test_an_invalid_report_is_refused(upstream):
    body = json.dumps({"functions": {"wiki": {"names": [], "upstream": upstream}}})
    with pytest.raises(ProtocolError):
        ReconcilerReports().update(body.encode(), 0)


@pytest.mark.parametrize(("timeout_s", "granted_s"), [(0.0, MAX_STREAM_DURATION_S), (5.0, 5)])
def test_a_grant_names_its_task_and_asks_for_the_end_of_the_reservation(timeout_s, granted_s):
    router = AdoptingRouter(TASK_1, timeout_s=timeout_s)
    router.report_probe(TASK_1)
    sent = router.reservation()
    (grant,), (_, part), (_, more) = grants(sent), *sent
    assert (grant["task"], grant["timeout"], part.replica) == ("t1", granted_s, TASK_1.name)
    assert (type(more), more.again) == (More, False)
    assert router.reservation(resend=True)[-1][1] == more.replace(again=True)
    ((_, result),) = router.receive(GATEWAY, Part(id=ID, last=True, body=b""))
    assert (result.replica, result.body, router.wiki.replicas[0].node) == (
        TASK_1.name,
        b"",
        "node1",
    )


def test_addresses_are_stale_while_the_reconciler_cannot_reach_the_engine():
    router = AdoptingRouter(TASK_1)
    router.report_probe(TASK_1)
    for is_stale, id in [(False, ID), (True, OTHER_ID)]:
        router.report_tasks(TASK_1, TASK_2, is_stale=is_stale)
        assert [target.is_stale for target in router.core.probe_targets(router.now)] == [is_stale]
        assert grants(router.reservation(id))[0]["is_stale"] == is_stale
    router.report_tasks(TASK_1, TASK_2)
    assert [t.is_stale for t in router.core.probe_targets(router.now + CATALOGUE_OVERDUE_S)] == [
        True
    ]


@pytest.mark.parametrize("fields", [{"is_running": False}, {"is_leaving": True}])
def test_a_task_that_starts_or_stops_is_not_reported_as_unready(fields):
    router = AdoptingRouter(TASK_1._replace(**fields))
    router.report_probe(TASK_1, "refused")
    assert not router.wiki.unready
    assert router.tasks_to_probe() == ([] if "is_leaving" in fields else ["t1"])


def test_a_task_that_returns_to_service_keeps_its_reservations_and_their_slots():
    router = AdoptingRouter(TASK_1, slots=1)
    router.report_probe(TASK_1)
    router.reservation()
    router.report_tasks(TASK_1._replace(is_leaving=True))
    router.report_tasks(TASK_1)
    assert router.reservation(OTHER_ID) == []
    assert len(grants(router.receive(GATEWAY, Part(id=ID, last=True, body=b"")))) == 1


def test_a_task_that_is_listed_again_has_to_pass_a_probe_again():
    router = with_granted_reservation()
    router.report_tasks()
    router.report_tasks(TASK_1)
    assert router.tasks_to_probe() == ["t1"]


def test_a_service_that_is_no_longer_adopted_loses_its_reservations_and_its_routes():
    router = with_granted_reservation()
    ((_, error),) = router.feed(Catalogue({}, keys=KEYS, upstreams={"wiki": None}))
    assert (error.code, router.core.upstreams(), router.tasks_to_probe()) == (
        "replica_lost",
        {},
        [],
    )


def test_a_service_is_as_silent_as_the_most_silent_traefik_that_has_loaded_it():
    router = AdoptingRouter()
    for proxy, services in [("first", b"a"), ("second", b"a b"), ("first", b"c \xff")]:
        router.receive(GATEWAY, Provided(proxy=proxy, loaded=True, body=services))
        router.now += 1.04
    assert router.core.providers.provided(router.now) == {"a": 2.1, "b": 2.1, "c": 1, "\ufffd": 1}


def test_a_task_with_a_health_check_stays_listed_and_leaves_while_it_fails():
    router = AdoptingRouter(TASK_1, health_check={"path": "/up"})
    router.report_probe(TASK_1)
    ready_at = router.now
    assert [target.is_ready for target in router.core.probe_targets(router.now)] == [True]
    router.now += 1
    router.report_probe(TASK_1, "/up returns status 500")
    assert grants(router.reservation()) == []
    assert grants(router.report_probe(TASK_1))
    assert router.core.probe_results(1000) == {"t1": (ready_at + 1000, True, "")}


def test_a_monitor_is_told_that_a_service_sleeps_only_while_a_reconciler_could_wake_it():
    router = AdoptingRouter()
    ((_, error),) = router.reservation(probe=True)
    router.now += CATALOGUE_OVERDUE_S
    *_, (_, later_error) = router.reservation(OTHER_ID, probe=True)
    assert (error.code, later_error.code) == ("asleep", "router_unavailable")
