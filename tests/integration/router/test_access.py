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
from funker.protocol.status import HealthReport, RouterStatus
from tests.integration.router.hub import ROUNDING_S, key_file

ID, OTHER_ID = "1d" * 16, "0d" * 16
FUNCTIONS = {"add": {"names": []}, "mail": {"names": []}}


class People:
    """Owners of keys known to the router, by name."""

    def __init__(self, hub):
        self.hub = hub
        self.keys = {}
        self.secrets = {}

    def __call__(self, name, **grants):
        """Make a key, tell the router, and return a guest with the key."""
        public, secret = zmq.curve_keypair()
        self.keys[name] = Key(name, public.decode(), **grants)
        self.secrets[name] = Keys(self.hub.keys.router, public, secret)
        self.tell()
        return self.again(name)

    def again(self, name, routing_id=None):
        """Open another connection with the same key."""
        return self.hub.guest(self.secrets[name], routing_id)

    def tell(self, **functions):
        self.hub.learn(*self.keys.values(), **(FUNCTIONS | functions))


@pytest.fixture
def people(hub):
    return People(hub)


def call(id=ID, function="add", **fields):
    return Call(id=id, function=function, body=b"{}", deadline_ms=20_000, **fields)


def refused(hub):
    return hub.ask("status")["refused"]


def test_a_key_calls_its_grants_and_nothing_else(hub, people):
    shop, add, mail = people("shop", call=["add"]), hub.guest(), hub.guest()
    add.ready("add")
    mail.ready("mail")
    shop.attach()
    shop.send(call())
    assert add.serves().caller == "shop"
    assert shop.receive(Result).body == b"1"
    shop.send(call(OTHER_ID, "mail"))
    error = shop.receive(Error)
    assert (error.code, error.retry_safe) == ("unauthorized", True)
    assert "shop may not call mail" in error.message
    assert refused(hub) == 1


def test_a_forged_ready_gets_no_call(hub, people):
    thief, honest, caller = people("thief", serve=["thief"]), hub.guest(), hub.guest()
    thief.ready("add")
    assert thief.receive(Error).code == "unauthorized"
    honest.ready("add")
    caller.attach()
    caller.send(call())
    honest.serves(b"honest")
    assert caller.receive(Result).body == b"honest"
    assert thief.gets_nothing(100)
    assert refused(hub) == 1


def test_a_stolen_routing_id_gets_neither_calls_nor_trust(hub, people):
    replica, caller = hub.guest(name=b"replica"), hub.guest()
    session = replica.ready("add")
    caller.attach()
    caller.send(call())
    replica.send(Accept(id=replica.receive(Call).id))
    caller.receive(Accept)
    thief = people("thief", serve=["thief"])
    thief = people.again("thief", b"replica")
    thief.ready("add", session, held=(ID,))
    assert thief.receive(Error).code == "unauthorized"
    thief.send(Result(id=ID, body=b"forged"))
    assert thief.receive(Ack, Pong, Error).kind != "RESULT"
    # Only the honest replica may report the outcome, over its own connection.
    again = hub.guest(name=b"replica")
    again.ready("add", session, held=(ID,), link=1)
    assert again.receive(Call).resend
    again.send(Result(id=ID, body=b"honest"))
    assert caller.receive(Result).body == b"honest"


def test_a_result_for_a_call_of_another_function_is_nobodys(hub, people):
    replica, caller, thief = hub.guest(), hub.guest(), people("thief", serve=["thief"])
    replica.ready("add")
    thief.ready("thief")
    caller.attach()
    caller.send(call())
    replica.receive(Call)
    thief.send(Accept(id=ID))
    thief.send(Result(id=ID, body=b"forged"))
    thief.send(Ready(function="thief", replica="thief.1", session=OTHER_ID, held=(ID,)))
    thief.send(Ping(number=1))
    while thief.receive().kind != "PONG":
        pass
    assert refused(hub) == 2
    replica.send(Result(id=ID, body=b"honest"))
    assert caller.receive(Result).body == b"honest"


def test_a_call_belongs_to_its_callers_key(hub, people):
    replica, ann = hub.guest(), people("ann", call=["add"])
    eve = people("eve", call=["add"])
    replica.ready("add")
    ann.attach()
    ann.send(call())
    replica.receive(Call)
    for said in (call(), call(resend=True), Cancel(id=ID), Ack(id=ID)):
        eve.send(said)
    assert [eve.receive(Error).code for _ in range(2)] == ["unauthorized"] * 2
    eve.attach()
    assert replica.gets_nothing(100)  # neither a question nor a CANCEL, nor an ACK
    assert refused(hub) == 3
    # The owner may use another connection as well.
    again = people.again("ann")
    again.attach()
    again.send(call(resend=True))
    assert replica.receive(Call).resend
    replica.send(Result(id=ID, body=b"3"))
    assert again.receive(Result).body == b"3"
    again.send(Ack(id=ID))
    replica.receive(Ack)
    eve.send(call())
    assert eve.receive(Error).code == "unauthorized"
    assert refused(hub) == 4


def test_callers_see_only_functions_that_they_may_call(hub, people):
    shop, add, mail, caller = people("shop", call=["add"]), hub.guest(), hub.guest(), hub.guest()
    add.ready("add")
    mail.ready("mail")
    caller.attach()
    for function, replica in (("add", add), ("mail", mail)):
        id = caller.calls(function)
        replica.serves()
        caller.receive(Result)
        caller.send(Ack(id=id))
    assert shop.ask("status")["functions"].keys() == {"add"}
    assert [record["function"] for record in shop.ask("calls")] == ["add"]
    assert shop.ask("call", id=id) is None
    assert hub.ask("call", id=id)["function"] == "mail"


def test_a_gateway_has_the_rights_of_the_tokens_owner_or_of_the_public(hub, people):
    token = hashlib.sha256(b"token").hexdigest()
    people("shop", call=["add"], token=token)
    gateway, add, mail = people("gateway", for_others=True), hub.guest(), hub.guest()
    add.ready("add")
    mail.ready("mail")
    people.tell(mail={"names": [], "http": {"public": True}})
    gateway.attach()
    gateway.send(call(credential=token))
    said = add.serves()
    assert (said.caller, said.credential) == ("shop", "")
    gateway.send(call(OTHER_ID, "mail"))
    assert mail.serves().caller == ""
    gateway.calls("mail", credential="00" * 32)  # a token for the function itself
    mail.serves()
    people("other", call=["mail"], token="0f" * 32)
    for credential, says in (
        ("", "isn't public"),
        ("0f" * 32, "other may not call add"),
        ("00" * 32, "no longer valid"),
    ):
        gateway.calls("add", credential=credential)
        assert says in gateway.receive(Error).message


def test_the_jobs_process_calls_with_the_rights_of_the_submitter(hub, people):
    people("shop", call=["add"])
    jobs, eve = people("jobs", call=["*"], serve=["funker.jobs"]), people("eve", call=["mail"])
    add, mail = hub.guest(), hub.guest()
    add.ready("add")
    mail.ready("mail")
    jobs.attach()
    jobs.send(call(caller="shop"))
    assert add.serves().caller == "shop"
    jobs.receive(Result)
    jobs.send(call(OTHER_ID, "mail", caller="shop"))
    assert "shop may not call mail" in jobs.receive(Error).message
    jobs.calls("mail", caller="nobody")
    assert jobs.receive(Error).code == "unauthorized"
    eve.attach()
    eve.calls("add", caller="shop")
    assert "eve may not call add" in eve.receive(Error).message


def test_no_other_key_calls_for_others(hub, people):
    token = hashlib.sha256(b"token").hexdigest()
    people("shop", call=["add"], token=token)
    eve, add = people("eve", call=["mail"]), hub.guest()
    add.ready("add")
    eve.attach()
    eve.calls("add", credential=token, caller="shop")
    assert "eve may not call add" in eve.receive(Error).message


def test_funkers_own_functions_need_a_grant_by_name(hub, people):
    guest, admin = hub.guest(), people("admin", call=["funker.*"])
    fleet = hub.stranger(hub.own_keys)
    guest.ready("funker.fleet")
    assert guest.receive(Error).code == "unauthorized"
    fleet.ready("funker.fleet")
    guest.attach()
    guest.calls("funker.fleet")
    assert guest.receive(Error).code == "unauthorized"
    admin.attach()
    admin.calls("funker.fleet")
    assert fleet.serves().caller == "admin"


def test_no_alias_takes_the_name_of_funkers_own_functions(hub, people):
    fleet, mail, caller = hub.stranger(hub.own_keys), hub.guest(), people("ann", call=["*"])
    people.tell(mail={"names": ["funker.fleet"]})
    mail.ready("mail")
    fleet.ready("funker.fleet")
    caller.attach()
    caller.calls("funker.fleet")
    assert caller.receive(Error).code == "unauthorized"
    admin = people("admin", call=["funker.*"])
    people.tell(mail={"names": ["funker.fleet"]})
    admin.attach()
    admin.calls("funker.fleet")
    fleet.serves(b"true")
    assert admin.receive(Result).body == b"true"
    assert mail.gets_no_call(100)
    assert refused(hub) == 1


def test_a_removed_key_may_do_nothing_and_its_calls_end(hub, people):
    shop, worker = people("shop", call=["add"]), people("worker", serve=["add"])
    worker.ready("add", free=2, slots=2)
    shop.attach()
    shop.send(call())
    worker.receive(Call)
    del people.keys["shop"], people.keys["worker"]
    people.tell()
    shop.send(call(OTHER_ID))
    assert "no longer valid" in shop.receive(Error).message
    worker.send(Result(id=ID, body=b"3"))
    assert shop.receive(Result).body == b"3"
    caller = hub.guest()
    caller.attach()
    caller.calls("add")
    hub.until("add", queued=1)
    before = refused(hub)
    people.again("shop").happens(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
    assert refused(hub) == before + 1


def test_a_restarted_router_locks_no_client_out(hub, people):
    shop, worker = people("shop", call=["add"]), people("worker", serve=["add"])
    worker.ready("add")
    shop.attach()
    hub.stop()
    hub.start()  # without a reconciler, the router knows only the last catalogue
    shop, worker = people.again("shop"), people.again("worker")
    worker.ready("add")
    shop.attach()
    shop.send(call())
    worker.serves()
    assert shop.receive(Result).body == b"1"


def test_calls_of_a_key_that_a_starting_router_hasnt_heard_of_wait_for_its_word(hub, people):
    gateway, worker = (
        people("gateway", call=["*"], for_others=True),
        people("worker", serve=["add"]),
    )
    hub.stop()
    hub.start()
    gateway, worker = people.again("gateway"), people.again("worker")
    worker.ready("add")
    gateway.attach()
    gateway.send(call(credential="0f" * 32))
    assert gateway.gets_nothing(500), "nothing is decided yet"
    people("shop", call=["add"], token="0f" * 32)
    assert worker.serves().caller == "shop"
    assert gateway.receive(Result).body == b"1"


def test_a_replica_with_a_key_of_its_own_takes_calls_from_its_router_alone(
    hub, people, serve, tmp_path
):
    people("add", serve=["add"])
    keys = people.secrets["add"]
    file = key_file(
        tmp_path / "own",
        ROUTER_PUBLIC=keys.router,
        CLIENT_PUBLIC=keys.public,
        CLIENT_SECRET=keys.secret,
        DIRECT_CALLS=b"no",
    )
    code = "def handle(x, y): return x + y"
    served = serve(code, name="add", **hub.variables | {"FUNKER_KEY_FILE": str(file)})
    assert funker.call("add", x=1, y=2) == 3
    with pytest.raises(funker.Unauthorized, match="add accepts calls only through its router"):
        served(x=1, y=2)


def test_only_the_jobs_process_reports_facts_and_a_key_sees_those_of_its_functions(hub, people):
    shop, all = people("shop", call=["add"]), people("all", call=["*"])
    facts = [HealthReport("due", name, age_s=40.0) for name in ("add", "mail")]
    facts.append(HealthReport("store", why="the disk is full", age_s=40.0))
    told = json.dumps([each.to_json() for each in facts])
    for liar in (all, hub.guest()):
        liar.send(Query(number=1, what="controller", facts=told))
        assert liar.receive(Error).code == "unauthorized"
    assert hub.ask("controller")["jobs_age_s"] is None

    jobs = hub.stranger(hub.own_keys)
    jobs.send(Query(number=1, what="controller", facts="no list"))
    assert jobs.receive(Error).code == "protocol_error"
    started = time.monotonic()
    jobs.ask("controller", facts=told)

    def seen(guest):
        status = RouterStatus.from_json(guest.ask("status"))
        assert status.jobs_age_s <= time.monotonic() - started + ROUNDING_S
        return [(each.kind, each.function) for each in status.facts if each.age_s >= 40]

    assert seen(shop) == [("due", "add")]
    assert seen(all) == [("due", "add"), ("due", "mail"), ("store", "")]
