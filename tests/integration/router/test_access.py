"""Access control at a router, over real connections: unauthenticated peers and other keys."""

from __future__ import annotations

import hashlib
import json
import time

import pytest
import zmq

import funker
from funker.protocol.key_files import Keys
from funker.protocol.key_permissions import Key
from funker.protocol.messages import (
    Accept,
    Ack,
    Call,
    Cancel,
    Error,
    Ping,
    Pong,
    Query,
    Ready,
    Result,
)
from funker.protocol.status import RouterStatus
from tests.conditions import failure
from tests.integration.router.router_process import ROUNDING_S, key_file

ID, OTHER_ID = "1d" * 16, "0d" * 16
FUNCTIONS = {"add": {"names": []}, "mail": {"names": []}}


class KeyOwners:
    """Owners of keys known to the router, by name."""

    def __init__(self, router):
        self.router = router
        self.keys = {}
        self.secrets = {}

    def __call__(self, name, **grants):
        """Make a key, send it to the router, and return a peer with the key."""
        public, secret = zmq.curve_keypair()
        self.keys[name] = Key(name, public.decode(), **grants)
        self.secrets[name] = Keys(self.router.keys.router, public, secret)
        self.send_catalogue()
        return self.reconnect(name)

    def reconnect(self, name, routing_id=None):
        """Open another connection with the same key."""
        return self.router.connect(self.secrets[name], routing_id)

    def send_catalogue(self, **functions):
        self.router.send_catalogue(*self.keys.values(), **(FUNCTIONS | functions))


@pytest.fixture
def key_owners(router):
    return KeyOwners(router)


def new_call(id=ID, function="add", **fields):
    return Call(id=id, function=function, body=b"{}", deadline_ms=20_000, **fields)


def refusal_count(router):
    return router.query("status")["refused"]


def test_a_key_calls_its_grants_and_nothing_else(router, key_owners):
    shop, add, mail = key_owners("shop", call=["add"]), router.connect(), router.connect()
    add.send_ready("add")
    mail.send_ready("mail")
    shop.attach()
    shop.send(new_call())
    assert add.handle_call().caller == "shop"
    assert shop.receive(Result).body == b"1"
    shop.send(new_call(OTHER_ID, "mail"))
    error = shop.receive(Error)
    assert (error.code, error.retry_safe) == ("unauthorized", True)
    assert "shop may not call mail" in error.message
    assert refusal_count(router) == 1


def test_a_forged_ready_gets_no_call(router, key_owners):
    thief, honest, caller = key_owners("thief", serve=["thief"]), router.connect(), router.connect()
    thief.send_ready("add")
    assert thief.receive(Error).code == "unauthorized"
    honest.send_ready("add")
    caller.attach()
    caller.send(new_call())
    honest.handle_call(b"honest")
    assert caller.receive(Result).body == b"honest"
    assert thief.gets_nothing(100)
    assert refusal_count(router) == 1


def test_a_stolen_routing_id_can_neither_get_calls_nor_forge_results(router, key_owners):
    replica, caller = router.connect(name=b"replica"), router.connect()
    session = replica.send_ready("add")
    caller.attach()
    caller.send(new_call())
    replica.send(Accept(id=replica.receive(Call).id))
    caller.receive(Accept)
    thief = key_owners("thief", serve=["thief"])
    thief = key_owners.reconnect("thief", b"replica")
    thief.send_ready("add", session, held=(ID,))
    assert thief.receive(Error).code == "unauthorized"
    thief.send(Result(id=ID, body=b"forged"))
    assert thief.receive(Ack, Pong, Error).kind != "RESULT"
    # Only the honest replica may report the outcome, over its own connection.
    again = router.connect(name=b"replica")
    again.send_ready("add", session, held=(ID,), link=1)
    assert again.receive(Call).resend
    again.send(Result(id=ID, body=b"honest"))
    assert caller.receive(Result).body == b"honest"


def test_a_result_for_a_call_of_another_function_is_refused(router, key_owners):
    replica, caller, thief = (
        router.connect(),
        router.connect(),
        key_owners("thief", serve=["thief"]),
    )
    replica.send_ready("add")
    thief.send_ready("thief")
    caller.attach()
    caller.send(new_call())
    replica.receive(Call)
    thief.send(Accept(id=ID))
    thief.send(Result(id=ID, body=b"forged"))
    thief.send(Ready(function="thief", replica="thief.1", session=OTHER_ID, held=(ID,)))
    thief.send(Ping(number=1))
    while thief.receive().kind != "PONG":
        pass
    assert refusal_count(router) == 2
    replica.send(Result(id=ID, body=b"honest"))
    assert caller.receive(Result).body == b"honest"


def test_a_call_belongs_to_its_callers_key(router, key_owners):
    replica, ann = router.connect(), key_owners("ann", call=["add"])
    eve = key_owners("eve", call=["add"])
    replica.send_ready("add")
    ann.attach()
    ann.send(new_call())
    replica.receive(Call)
    for sent in (new_call(), new_call(resend=True), Cancel(id=ID), Ack(id=ID)):
        eve.send(sent)
    assert [eve.receive(Error).code for _ in range(2)] == ["unauthorized"] * 2
    eve.attach()
    assert replica.gets_nothing(100)  # neither a resent CALL nor a CANCEL, nor an ACK
    assert refusal_count(router) == 3
    # The owner may use another connection as well.
    again = key_owners.reconnect("ann")
    again.attach()
    again.send(new_call(resend=True))
    assert replica.receive(Call).resend
    replica.send(Result(id=ID, body=b"3"))
    assert again.receive(Result).body == b"3"
    again.send(Ack(id=ID))
    replica.receive(Ack)
    eve.send(new_call())
    assert eve.receive(Error).code == "unauthorized"
    assert refusal_count(router) == 4


def test_callers_see_only_functions_that_they_may_call(router, key_owners):
    shop, add, mail, caller = (
        key_owners("shop", call=["add"]),
        router.connect(),
        router.connect(),
        router.connect(),
    )
    add.send_ready("add")
    mail.send_ready("mail")
    caller.attach()
    for function, replica in (("add", add), ("mail", mail)):
        id = caller.send_call(function)
        replica.handle_call()
        caller.receive(Result)
        caller.send(Ack(id=id))
    assert shop.query("status")["functions"].keys() == {"add"}
    assert shop.query("calls") == [], "both calls are another key's"
    admin = key_owners("admin", call=["add", "funker.fleet"])
    assert [record["function"] for record in admin.query("calls")] == ["add"]
    assert admin.query("call", id=id) is None
    assert shop.query("call", id=id) is None
    assert router.query("call", id=id)["function"] == "mail"


def test_a_gateway_has_the_rights_of_the_tokens_owner_or_of_the_public(router, key_owners):
    token = hashlib.sha256(b"token").hexdigest()
    key_owners("shop", call=["add"], token=token)
    gateway, add, mail = key_owners("gateway", for_others=True), router.connect(), router.connect()
    add.send_ready("add")
    mail.send_ready("mail")
    key_owners.send_catalogue(mail={"names": [], "http": {"public": True}})
    gateway.attach()
    gateway.send(new_call(credential=token))
    sent = add.handle_call()
    assert (sent.caller, sent.credential) == ("shop", "")
    gateway.send(new_call(OTHER_ID, "mail"))
    assert mail.handle_call().caller == ""
    gateway.send_call("mail", credential="00" * 32)  # a token for the function itself
    mail.handle_call()
    key_owners("other", call=["mail"], token="0f" * 32)
    for credential, message in (
        ("", "isn't public"),
        ("0f" * 32, "other may not call add"),
        ("00" * 32, "no longer valid"),
    ):
        gateway.send_call("add", credential=credential)
        assert message in gateway.receive(Error).message


def test_the_job_service_calls_with_the_rights_of_the_submitter(router, key_owners):
    key_owners("shop", call=["add"])
    jobs, eve = (
        key_owners("jobs", call=["*"], serve=["funker.jobs"]),
        key_owners("eve", call=["mail"]),
    )
    add, mail = router.connect(), router.connect()
    add.send_ready("add")
    mail.send_ready("mail")
    jobs.attach()
    jobs.send(new_call(caller="shop"))
    assert add.handle_call().caller == "shop"
    jobs.receive(Result)
    jobs.send(new_call(OTHER_ID, "mail", caller="shop"))
    assert "shop may not call mail" in jobs.receive(Error).message
    jobs.send_call("mail", caller="nobody")
    assert jobs.receive(Error).code == "unauthorized"
    eve.attach()
    eve.send_call("add", caller="shop")
    assert "eve may not call add" in eve.receive(Error).message


def test_an_ordinary_key_cannot_call_on_behalf_of_others(router, key_owners):
    token = hashlib.sha256(b"token").hexdigest()
    key_owners("shop", call=["add"], token=token)
    eve, add = key_owners("eve", call=["mail"]), router.connect()
    add.send_ready("add")
    eve.attach()
    eve.send_call("add", credential=token, caller="shop")
    assert "eve may not call add" in eve.receive(Error).message


def test_funkers_own_functions_need_a_grant_by_name(router, key_owners):
    peer, admin = router.connect(), key_owners("admin", call=["funker.*"])
    fleet = router.connect_with_keys(router.own_keys)
    peer.send_ready("funker.fleet")
    assert peer.receive(Error).code == "unauthorized"
    fleet.send_ready("funker.fleet")
    peer.attach()
    peer.send_call("funker.fleet")
    assert peer.receive(Error).code == "unauthorized"
    admin.attach()
    admin.send_call("funker.fleet")
    assert fleet.handle_call().caller == "admin"


def test_no_alias_takes_the_name_of_funkers_own_functions(router, key_owners):
    fleet, mail, caller = (
        router.connect_with_keys(router.own_keys),
        router.connect(),
        key_owners("ann", call=["*"]),
    )
    key_owners.send_catalogue(mail={"names": ["funker.fleet"]})
    mail.send_ready("mail")
    fleet.send_ready("funker.fleet")
    caller.attach()
    caller.send_call("funker.fleet")
    assert caller.receive(Error).code == "unauthorized"
    admin = key_owners("admin", call=["funker.*"])
    key_owners.send_catalogue(mail={"names": ["funker.fleet"]})
    admin.attach()
    admin.send_call("funker.fleet")
    fleet.handle_call(b"true")
    assert admin.receive(Result).body == b"true"
    assert mail.gets_no_call(100)
    assert refusal_count(router) == 1


def test_a_removed_key_is_refused_but_its_running_calls_finish(router, key_owners):
    shop, worker = key_owners("shop", call=["add"]), key_owners("worker", serve=["add"])
    worker.send_ready("add", free=2, slots=2)
    shop.attach()
    shop.send(new_call())
    worker.receive(Call)
    del key_owners.keys["shop"], key_owners.keys["worker"]
    key_owners.send_catalogue()
    shop.send(new_call(OTHER_ID))
    assert "no longer valid" in shop.receive(Error).message
    worker.send(Result(id=ID, body=b"3"))
    assert shop.receive(Result).body == b"3"
    caller = router.connect()
    caller.attach()
    caller.send_call("add")
    router.wait_for_status("add", queued=1)
    before = refusal_count(router)
    key_owners.reconnect("shop").wait_for_event(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
    assert refusal_count(router) == before + 1


def test_a_restarted_router_locks_no_client_out(router, key_owners):
    shop, worker = key_owners("shop", call=["add"]), key_owners("worker", serve=["add"])
    worker.send_ready("add")
    shop.attach()
    router.stop()
    router.start()  # without a reconciler, the router knows only the last catalogue
    shop, worker = key_owners.reconnect("shop"), key_owners.reconnect("worker")
    worker.send_ready("add")
    shop.attach()
    shop.send(new_call())
    worker.handle_call()
    assert shop.receive(Result).body == b"1"


def test_calls_with_an_unknown_token_wait_for_a_restarted_router_s_first_catalogue(
    router, key_owners
):
    gateway, worker = (
        key_owners("gateway", call=["*"], for_others=True),
        key_owners("worker", serve=["add"]),
    )
    router.stop()
    router.start()
    gateway, worker = key_owners.reconnect("gateway"), key_owners.reconnect("worker")
    worker.send_ready("add")
    gateway.attach()
    gateway.send(new_call(credential="0f" * 32))
    assert gateway.gets_nothing(500), "nothing is decided yet"
    key_owners("shop", call=["add"], token="0f" * 32)
    assert worker.handle_call().caller == "shop"
    assert gateway.receive(Result).body == b"1"


def test_a_replica_with_a_key_of_its_own_takes_calls_from_its_router_alone(
    router, key_owners, start_replica, tmp_path
):
    key_owners("add", serve=["add"])
    keys = key_owners.secrets["add"]
    file = key_file(
        tmp_path / "own",
        ROUTER_PUBLIC=keys.router,
        CLIENT_PUBLIC=keys.public,
        CLIENT_SECRET=keys.secret,
        DIRECT_CALLS=b"no",
    )
    code = "def handle(x, y): return x + y"
    replica = start_replica(code, name="add", **router.variables | {"FUNKER_KEY_FILE": str(file)})
    assert funker.call("add", x=1, y=2) == 3
    with pytest.raises(funker.Unauthorized, match="add accepts calls only through its router"):
        replica(x=1, y=2)


def test_only_the_job_service_sends_health_reports_and_a_key_sees_those_of_its_functions(
    router, key_owners
):
    shop, all = key_owners("shop", call=["add"]), key_owners("all", call=["*"])
    health_reports = [failure("due", subject=name) for name in ("add", "mail")]
    health_reports.append(failure("store"))
    reports_json = json.dumps([report.to_json() for report in health_reports])
    for liar in (all, router.connect()):
        liar.send(Query(number=1, what="controller", facts=reports_json))
        assert liar.receive(Error).code == "unauthorized"
    assert router.query("controller")["jobs_age_s"] is None

    jobs = router.connect_with_keys(router.own_keys)
    jobs.send(Query(number=1, what="controller", facts="no list"))
    assert jobs.receive(Error).code == "protocol_error"
    started = time.monotonic()
    jobs.query("controller", facts=reports_json)

    def seen(peer):
        status = RouterStatus.from_json(peer.query("status"))
        assert status.jobs_age_s <= time.monotonic() - started + ROUNDING_S
        return [(report.kind, report.subject) for report in status.conditions if report.age_s >= 40]

    assert seen(shop) == [("due", "add")]
    assert seen(all) == [("due", "add"), ("due", "mail"), ("store", "")]
