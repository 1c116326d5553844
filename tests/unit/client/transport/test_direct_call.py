"""The state machine of a direct call, transition by transition."""

from __future__ import annotations

import itertools

import pytest

from funker.client.transport.direct_call import (
    BAD_ADDRESS_RETRY_DELAY_S,
    BOOT_PROBE_INTERVAL_S,
    BUSY_PROBE_INTERVAL_S,
    GRACE_PERIOD_S,
    HEARTBEAT_TIMEOUT_S,
    INITIAL_LOOKUP_INTERVAL_S,
    MAX_LOOKUP_INTERVAL_S,
    NAME_TIMEOUT_S,
    OWN_STACK_WAIT_S,
    PROBE_TIMEOUT_S,
    RECONNECT_TIMEOUT_S,
    RETRY_DELAY_S,
    Action,
    CallerCancelled,
    ConnectedTo,
    ConnectTo,
    DirectCall,
    DirectCallState,
    DisconnectedFrom,
    DisconnectFrom,
    EndWith,
    Event,
    ReceivedFrom,
    Resolve,
    Resolved,
    SendTo,
    Tick,
    names_in_stack,
)
from funker.protocol.messages import Accept, Ack, Busy, Bye, Call, Cancel, Error, Ping, Pong, Result

ID, OTHER_ID = "1d" * 16, "0d" * 16
#: Addresses of replicas, and their sessions.
A, B, C = "10.0.1.2:5570", "10.0.1.3:5570", "10.0.1.4:5570"
SESSIONS = {A: "aa" * 16, B: "bb" * 16, C: "cc" * 16}
DEADLINE_S = 120.0
JUST = 1e-6


class Calling:
    """A call and its clock. `sees` returns the actions after an event, `waits` while time
    passes.
    """

    def __init__(self, name: str = "add", *, fixed: bool = False, **fields) -> None:
        self.now = 1000.0
        self.call = Call(
            **{"id": ID, "function": name, "deadline_ms": 120_000, "body": b"{}"} | fields
        )
        self.machine = DirectCall(self.call, now=self.now, jitter=lambda: 0.5, fixed=fixed)
        assert self.sees(Tick()) == [Resolve()]

    @property
    def state(self) -> DirectCallState:
        return self.machine.state

    def sees(self, event: Event) -> list[Action]:
        return self.machine.on(event, self.now)

    def hears(self, message, *, at: str = A) -> list[Action]:
        return self.sees(ReceivedFrom(at, message))

    def resolves(self, *addresses: str) -> list[Action]:
        return self.sees(Resolved(addresses))

    def waits(self, seconds: float) -> list[Action]:
        """Return the actions while time passes, with a tick whenever the call asks for one."""
        end, actions, idle_ticks = self.now + seconds, [], 0
        while self.state is not DirectCallState.DONE and (due := self.machine.wakeup()) <= end:
            self.now = max(due, self.now)
            step = self.sees(Tick())
            actions += step
            idle_ticks = 0 if step else idle_ticks + 1
            assert idle_ticks < 3, "it would spin"
        self.now = end
        return actions + self.sees(Tick())

    def lives(self, seconds: float, pong: Pong) -> None:
        """As `waits`, while A answers each PING with this PONG."""
        end = self.now + seconds
        while self.now < end and self.state is DirectCallState.SEEKING:
            asked = self.waits(0.01)
            if any(isinstance(a, SendTo) and isinstance(a.message, Ping) for a in asked):
                self.hears(pong)

    def sent(self, *, at: str = A, resend: bool = False, attempt: int = 1) -> SendTo:
        """Return the CALL as sent to a replica now."""
        assert self.call.deadline_ms is not None
        patience = self.call.deadline_ms - round((self.now - 1000.0) * 1000)
        return SendTo(
            at,
            self.call.replace(
                session=SESSIONS[at], deadline_ms=patience, resend=resend, attempt=attempt
            ),
        )


def a_pong(state: str = "idle", *, at: str = A, function: str = "add", names=("add",)) -> Pong:
    reason = {"message": "ImportError: no", "traceback": "Traceback"} if state == "failed" else {}
    return Pong(
        number=1,
        function=function,
        names=names,
        replica=f"{function}.{at}",
        session=SESSIONS[at],
        state=state,
        **reason,
    )


def seeking(*states: str, **fields) -> Calling:
    """Return a call with connections to A, B, …, which answered with these states."""
    calling = Calling(**fields)
    addresses = list(SESSIONS)[: len(states)]
    calling.resolves(*addresses)
    for address in addresses:
        calling.sees(ConnectedTo(address))
    for address, state in zip(addresses, states, strict=True):
        for action in calling.hears(a_pong(state, at=address), at=address):
            assert action == calling.sent(), "only the call to A is expected"
    return calling


def sent(*others: str, **fields) -> Calling:
    """Return a call that A has, while other replicas answered with these states."""
    calling = seeking("idle", *others, **fields)
    assert calling.state is DirectCallState.SENT
    return calling


def running(*others: str, **fields) -> Calling:
    calling = sent(*others, **fields)
    calling.hears(Accept(id=ID))
    assert calling.state is DirectCallState.RUNNING
    return calling


def asking(*, accepted: bool, **fields) -> Calling:
    """A's connection breaks, and another one opens."""
    calling = running(**fields) if accepted else sent(**fields)
    assert calling.sees(DisconnectedFrom(A)) == [DisconnectFrom(A), ConnectTo(A)]
    assert calling.state is DirectCallState.RECONNECTING
    return calling


def finish(code: str, message: str, *, safe: bool = False, hint: str = "") -> EndWith:
    return EndWith(
        Error(id=ID, code=code, message=message, hint=hint, function="add", retry_safe=safe)
    )


def outcome(actions: list[Action]) -> Result | Error:
    (found,) = [action.outcome for action in actions if isinstance(action, EndWith)]
    return found


def failure(actions: list[Action]) -> tuple[str, bool]:
    """Return the code of the call's error, and whether calling again is safe."""
    error = outcome(actions)
    assert isinstance(error, Error)
    assert error.id == ID
    return error.code, error.retry_safe


def calls_in(actions: list[Action]) -> list[str]:
    """Return the addresses that got the call."""
    return [a.address for a in actions if isinstance(a, SendTo) and isinstance(a.message, Call)]


# SEEKING: from a name to an idle replica


def test_a_call_looks_its_name_up_connects_probes_and_goes_to_the_idle_replica() -> None:
    calling = Calling()
    assert calling.resolves(A, B) == [ConnectTo(A), ConnectTo(B)]
    assert calling.sees(ConnectedTo(A)) == [SendTo(A, Ping(number=1, function="add"))]
    assert calling.sees(ConnectedTo(B)) == [SendTo(B, Ping(number=2, function="add"))]
    assert calling.hears(a_pong("busy")) == []
    assert calling.hears(a_pong("idle", at=B), at=B) == [calling.sent(at=B)]
    assert calling.state is DirectCallState.SENT


def test_a_call_goes_to_the_first_idle_replica_without_waiting_for_the_others() -> None:
    calling = Calling()
    calling.resolves(A, B, C)
    calling.sees(ConnectedTo(A))
    assert calls_in(calling.hears(a_pong("idle"))) == [A]


def test_a_replica_gets_the_rest_of_the_deadline() -> None:
    calling = seeking("busy")
    calling.now += 100
    (call,) = [a.message for a in calling.hears(a_pong("idle")) if isinstance(a, SendTo)]
    assert isinstance(call, Call)
    assert call.deadline_ms == 20_000


def test_without_an_idle_replica_look_ups_become_less_frequent() -> None:
    calling = seeking("busy")
    times = []
    for _ in range(12):
        while Resolve() not in calling.waits(0.001):
            pass
        times.append(calling.now)
        calling.resolves(A)
    gaps = [later - sooner for sooner, later in itertools.pairwise(times)]
    assert gaps == sorted(gaps)
    assert times[0] - 1000.0 == pytest.approx(INITIAL_LOOKUP_INTERVAL_S, abs=0.002)
    assert gaps[-1] == pytest.approx(MAX_LOOKUP_INTERVAL_S, abs=0.002)


def test_there_is_one_look_up_at_a_time() -> None:
    calling = Calling()
    assert Resolve() not in calling.waits(NAME_TIMEOUT_S - JUST)


def test_only_new_addresses_of_the_name_are_probed() -> None:
    calling = seeking("busy")
    assert calling.resolves(A, B) == [ConnectTo(B)]


@pytest.mark.parametrize(
    ("state", "pause"),
    [("boot", BOOT_PROBE_INTERVAL_S), ("busy", BUSY_PROBE_INTERVAL_S), ("idle", PROBE_TIMEOUT_S)],
)
def test_a_busy_replica_is_probed_again_later(state: str, pause: float) -> None:
    calling = seeking(state, "boot")
    if state == "idle":  # can't be called yet: another function may have the alias
        calling = Calling()
        calling.resolves(A, B)
        calling.sees(ConnectedTo(A))
        calling.sees(ConnectedTo(B))
        calling.hears(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    at = [a for a in calling.waits(pause) if isinstance(a, SendTo) and a.address == A]
    assert len(at) == 1
    assert isinstance(at[0].message, Ping)


def test_an_address_that_refuses_is_tried_again_soon() -> None:
    calling = Calling()
    calling.resolves(A)
    assert calling.sees(DisconnectedFrom(A)) == []
    calling.waits(RETRY_DELAY_S - JUST)
    assert calling.resolves(A) == []
    calling.waits(2 * JUST)
    assert calling.resolves(A) == [ConnectTo(A)]


@pytest.mark.parametrize("connected", [False, True])
def test_an_address_that_is_silent_is_given_up_and_tried_again_later(connected: bool) -> None:
    calling = Calling()
    calling.resolves(A)
    if connected:
        calling.sees(ConnectedTo(A))
    assert DisconnectFrom(A) not in calling.waits(PROBE_TIMEOUT_S - JUST)
    assert DisconnectFrom(A) in calling.waits(2 * JUST)
    calling.waits(RETRY_DELAY_S + JUST)
    assert ConnectTo(A) in calling.resolves(A)


def test_another_function_at_a_given_address_ends_the_call() -> None:
    calling = Calling(fixed=True)
    calling.resolves(A)
    calling.sees(ConnectedTo(A))
    [finish] = calling.hears(a_pong("idle", function="mul", names=("mul",)))
    assert isinstance(finish, EndWith)
    assert isinstance(finish.outcome, Error)
    assert finish.outcome.code == "function_not_found"
    assert "'mul'" in finish.outcome.message
    assert finish.outcome.retry_safe


def test_an_address_of_another_function_is_ignored_for_a_while() -> None:
    calling = Calling()
    calling.resolves(A)
    calling.sees(ConnectedTo(A))
    stranger = a_pong("idle", function="mul", names=("mul",))
    assert calling.hears(stranger) == [DisconnectFrom(A)]
    assert calling.resolves(A) == []
    calling.waits(BAD_ADDRESS_RETRY_DELAY_S)
    assert calling.resolves(A) == [ConnectTo(A)]


def test_an_unknown_state_is_ignored() -> None:
    calling = seeking("tired")
    assert calling.state is DirectCallState.SEEKING
    assert DisconnectFrom(A) in calling.waits(PROBE_TIMEOUT_S)


def test_a_replica_that_says_bye_gets_an_ack_and_counts_as_busy() -> None:
    calling = seeking("busy")
    bye = Bye(replica="add.1", session=SESSIONS[A], held=(OTHER_ID,))
    assert calling.hears(bye) == [SendTo(A, Ack(id=SESSIONS[A]))]
    assert calling.state is DirectCallState.SEEKING


def test_messages_out_of_turn_change_nothing() -> None:
    calling = seeking("busy")
    for message in (Accept(id=ID), Busy(id=ID, session=SESSIONS[A]), Result(id=ID)):
        assert calling.hears(message) == []
        assert calling.hears(message, at="10.9.9.9:5570") == []
    assert calling.hears(Error(id=ID, code="function_error", message="no")) == []
    assert calling.hears(a_pong("idle", at=B), at=B) == []  # never connected to
    assert calling.state is DirectCallState.SEEKING


# Names


def test_a_name_without_any_address_is_an_unknown_function() -> None:
    calling = Calling()
    calling.resolves()
    actions: list[Action] = []
    while calling.state is not DirectCallState.DONE:
        actions = calling.waits(0.01)
        calling.resolves()
    assert calling.now - 1000.0 == pytest.approx(NAME_TIMEOUT_S, abs=0.02)
    assert failure(actions) == ("function_not_found", True)


def test_an_early_deadline_also_ends_an_unknown_name() -> None:
    assert failure(Calling(deadline_ms=2000).waits(2)) == ("function_not_found", True)


def test_a_name_that_was_known_before_is_awaited_until_the_deadline() -> None:
    calling = Calling()
    calling.resolves(A)
    calling.sees(DisconnectedFrom(A))
    calling.resolves()
    assert not [a for a in calling.waits(DEADLINE_S - JUST) if isinstance(a, EndWith)]
    assert failure(calling.waits(JUST)) == ("deadline_exceeded", True)


def test_a_name_that_appears_late_is_found() -> None:
    calling = Calling()
    calling.resolves()
    calling.waits(NAME_TIMEOUT_S - 1)
    calling.resolves(A)
    calling.sees(ConnectedTo(A))
    assert calls_in(calling.hears(a_pong("idle"))) == [A]


def test_an_alias_waits_until_all_addresses_have_answered() -> None:
    calling = Calling()
    calling.resolves(A, B)
    calling.sees(ConnectedTo(A))
    calling.sees(ConnectedTo(B))
    shop = a_pong("idle", function="shop_add", names=("shop_add", "add"))
    assert calling.hears(shop) == []
    also = a_pong("busy", at=B, function="shop_add", names=("shop_add", "add"))
    assert calling.hears(also, at=B) == [calling.sent(at=A)]


def test_an_alias_waits_for_a_silent_address_only_for_a_while() -> None:
    calling = Calling()
    calling.resolves(A, B)
    calling.sees(ConnectedTo(A))
    calling.hears(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    actions = calling.waits(PROBE_TIMEOUT_S)
    assert DisconnectFrom(B) in actions
    if not calls_in(actions):  # A's last PONG is a second old by then, so A got another PING
        actions = calling.hears(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    assert calls_in(actions) == [A]


def test_an_alias_of_two_functions_is_ambiguous() -> None:
    calling = Calling()
    calling.resolves(A, B)
    calling.sees(ConnectedTo(A))
    calling.sees(ConnectedTo(B))
    calling.hears(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    blog = a_pong("busy", at=B, function="blog_add", names=("blog_add", "add"))
    assert calling.hears(blog, at=B) == [
        finish(
            "ambiguous_function",
            "'add' may be blog_add or shop_add",
            safe=True,
            hint="call it by its full name",
        )
    ]


def test_a_function_with_the_full_name_goes_before_an_alias() -> None:
    calling = Calling()
    calling.resolves(A, B)
    calling.sees(ConnectedTo(A))
    calling.sees(ConnectedTo(B))
    calling.hears(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    assert calling.hears(a_pong("busy", at=B), at=B) == []
    assert calls_in(calling.hears(a_pong("idle", at=B), at=B)) == [B]


def in_stack(at: str, function: str) -> Pong:
    return a_pong(at=at, function=function, names=(function, "add"))


def test_a_function_of_the_caller_s_stack_goes_before_others() -> None:
    calling = Calling(service="shop_front")
    calling.resolves(A, B, C)
    calling.hears(in_stack(A, "blog_add"))
    assert calls_in(calling.hears(in_stack(B, "shop_add"), at=B)) == [B]
    assert calling.machine.function == "shop_add"


def test_another_stack_s_function_is_called_only_if_the_caller_s_has_none_for_a_while() -> None:
    calling = Calling(service="shop_front")
    calling.resolves(A)
    calling.sees(ConnectedTo(A))
    calling.hears(in_stack(A, "blog_add"))
    calling.lives(OWN_STACK_WAIT_S - 0.1, in_stack(A, "blog_add"))
    assert calling.state is DirectCallState.SEEKING
    calling.lives(0.2, in_stack(A, "blog_add"))
    assert (calling.state, calling.machine.function) == (DirectCallState.SENT, "blog_add")


@pytest.mark.parametrize(
    ("service", "function"), [("shop_front", "add"), ("shop_front", "shop_sum"), ("", "blog_add")]
)
def test_a_function_of_that_very_name_or_of_the_same_stack_is_called_at_once(
    service: str, function: str
) -> None:
    calling = Calling(service=service)
    calling.resolves(A)
    assert calls_in(calling.hears(in_stack(A, function))) == [A]


@pytest.mark.parametrize(
    ("service", "name", "full"),
    [
        ("shop_front", "add", ("shop_add",)),
        ("shop_eu_front", "add", ("shop_eu_add", "shop_add")),
        ("shop_front", "shop_add", ()),
        ("front", "add", ()),
        ("_front", "add", ()),
        ("", "add", ()),
    ],
)
def test_a_service_s_name_tells_the_full_names_of_its_neighbours(
    service: str, name: str, full: tuple[str, ...]
) -> None:
    assert names_in_stack(name, service) == full


# Replicas that failed


def test_if_all_replicas_have_failed_the_call_fails_with_the_reason() -> None:
    calling = seeking("failed", "boot")
    assert calling.hears(a_pong("failed", at=B), at=B) == [
        EndWith(
            Error(
                id=ID,
                code="init_failed",
                message="ImportError: no",
                traceback="Traceback",
                function="add",
                replica=f"add.{A}",
                retry_safe=True,
            )
        )
    ]


def test_a_failed_replica_is_skipped_if_another_may_serve() -> None:
    calling = seeking("failed", "busy")
    assert calling.state is DirectCallState.SEEKING
    assert calls_in(calling.hears(a_pong("idle", at=B), at=B)) == [B]


def test_a_call_fails_only_after_all_replicas_have_answered() -> None:
    calling = Calling()
    calling.resolves(A, B)
    calling.sees(ConnectedTo(A))
    assert calling.hears(a_pong("failed")) == []
    assert failure(calling.sees(DisconnectedFrom(B))) == ("init_failed", True)


@pytest.mark.parametrize("comes_back", [True, False])
def test_a_slow_replica_counts_as_long_as_the_name_has_its_address(comes_back: bool) -> None:
    calling = Calling()
    calling.resolves(A, B)
    calling.sees(ConnectedTo(A))
    calling.hears(a_pong("failed"))
    assert DisconnectFrom(B) in calling.waits(PROBE_TIMEOUT_S + 0.1)
    assert calling.hears(a_pong("failed")) == []
    if comes_back:
        assert calling.resolves(A, B) == [ConnectTo(B)]
        calling.sees(ConnectedTo(B))
        assert calls_in(calling.hears(a_pong(at=B), at=B)) == [B]
    else:
        calling.resolves(A)
        assert failure(calling.hears(a_pong("failed"))) == ("init_failed", True)


def test_a_replica_that_fails_just_before_the_call_is_skipped() -> None:
    calling = sent("idle")
    refused = Error(id=ID, code="init_failed", message="ImportError: no", retry_safe=True)
    assert calling.hears(refused) == [DisconnectFrom(A), calling.sent(at=B)]


# SENT


def test_busy_sends_the_call_to_the_next_idle_replica() -> None:
    calling = sent("idle")
    assert calling.hears(Busy(id=ID, session=SESSIONS[A])) == [calling.sent(at=B)]
    assert calling.state is DirectCallState.SENT


def test_after_busy_without_another_idle_replica_the_search_continues() -> None:
    calling = sent("busy")
    calling.resolves(A, B)
    assert calling.hears(Busy(id=ID, session=SESSIONS[A])) == [Resolve()]
    assert calling.state is DirectCallState.SEEKING
    assert calls_in(calling.hears(a_pong("idle", at=B), at=B)) == [B]


def test_a_bye_that_crosses_the_call_sends_it_to_the_next_idle_replica() -> None:
    calling = sent("idle")
    bye = Bye(replica="add.1", session=SESSIONS[A], held=(OTHER_ID,))
    assert calling.hears(bye) == [SendTo(A, Ack(id=SESSIONS[A])), calling.sent(at=B)]


def test_a_bye_that_holds_the_call_means_that_it_was_accepted() -> None:
    calling = sent("idle")
    assert calling.hears(Bye(replica="add.1", session=SESSIONS[A], held=(ID,))) == []
    assert calling.state is DirectCallState.SENT


def test_a_bye_of_another_session_says_nothing_about_the_call() -> None:
    calling = sent("idle")
    assert failure(calling.hears(Bye(replica="add.1", session=SESSIONS[C]))) == (
        "replica_lost",
        False,
    )


def test_busy_of_another_session_says_nothing_about_the_call() -> None:
    calling = sent("idle")
    assert failure(calling.hears(Busy(id=ID, session=SESSIONS[C]))) == ("replica_lost", False)


def test_messages_about_another_call_are_ignored() -> None:
    calling = sent("idle")
    for message in (
        Busy(id=OTHER_ID, session=SESSIONS[A]),
        Accept(id=OTHER_ID),
        Result(id=OTHER_ID),
        Error(id=OTHER_ID, code="init_failed", message="no"),
        Error(id=OTHER_ID, code="function_error", message="no"),
    ):
        assert calling.hears(message) == []
    assert calling.state is DirectCallState.SENT


def test_messages_of_other_replicas_about_the_call_are_ignored() -> None:
    calling = sent("busy")
    for message in (Busy(id=ID, session=SESSIONS[B]), Accept(id=ID), Result(id=ID)):
        assert calling.hears(message, at=B) == []
    assert calling.state is DirectCallState.SENT


def test_after_accept_all_other_connections_are_closed() -> None:
    calling = sent("busy", "busy")
    assert calling.hears(Accept(id=ID)) == [DisconnectFrom(B), DisconnectFrom(C)]
    assert calling.state is DirectCallState.RUNNING


def test_an_answer_that_overtakes_the_accept_counts() -> None:
    calling = sent()
    assert calling.hears(Result(id=ID)) == [SendTo(A, Ack(id=ID)), EndWith(Result(id=ID))]


def test_a_refusal_is_the_outcome() -> None:
    error = Error(id=ID, code="payload_too_large", message="101 bytes", retry_safe=True)
    assert sent().hears(error) == [SendTo(A, Ack(id=ID)), EndWith(error)]


def test_an_error_about_unreadable_frames_is_the_outcome() -> None:
    error = Error(code="protocol_error", message="unknown kind")
    assert sent().hears(error) == [SendTo(A, Ack(id=ID)), EndWith(error)]


def test_a_replica_that_no_longer_serves_the_name_is_skipped() -> None:
    calling = sent("idle")
    refused = Error(id=ID, code="function_not_found", message="serves mul", retry_safe=True)
    assert calling.hears(refused) == [DisconnectFrom(A), calling.sent(at=B)]


# RUNNING


@pytest.mark.parametrize(
    "message",
    [
        Result(id=ID, body=b"3"),
        Error(id=ID, code="function_error", message="ValueError: no"),
        Error(id=ID, code="init_failed", message="said by a handler's own call"),
    ],
)
def test_the_outcome_is_acknowledged_and_ends_the_call(message) -> None:
    calling = running()
    assert calling.hears(message) == [SendTo(A, Ack(id=ID)), EndWith(message)]
    assert calling.state is DirectCallState.DONE


def test_after_the_outcome_events_have_no_effect() -> None:
    calling = running("busy")
    calling.hears(Result(id=ID))
    for event in (
        ReceivedFrom(A, Result(id=ID)),
        DisconnectedFrom(A),
        CallerCancelled(),
        Tick(),
        Resolved((B,)),
        ConnectedTo(B),
        ReceivedFrom(B, a_pong("idle", at=B)),
    ):
        calling.now += 100
        assert calling.sees(event) == []


def test_signs_of_life_keep_a_long_call_alive() -> None:
    calling = running()
    for _ in range(200):
        assert calling.waits(0.5) == []
        assert calling.hears(Pong(number=0, names=("add",), state="busy")) == []
    assert calling.state is DirectCallState.RUNNING


def test_the_replica_with_the_call_is_kept_whatever_its_pongs_say() -> None:
    calling = sent("idle")
    assert calling.hears(a_pong("idle", function="mul", names=("mul",))) == []
    assert calling.hears(Busy(id=ID, session=SESSIONS[A])) == [calling.sent(at=B)]


@pytest.mark.parametrize("accepted", [False, True])
def test_a_silent_replica_is_lost(accepted: bool) -> None:
    calling = running() if accepted else sent()
    assert calling.waits(HEARTBEAT_TIMEOUT_S - JUST) == []
    assert failure(calling.waits(2 * JUST)) == ("replica_lost", False)


def test_a_bye_without_an_accepted_call_means_that_the_replica_forgot_it() -> None:
    calling = running()
    bye = Bye(replica="add.1", session=SESSIONS[A])
    assert failure(calling.hears(bye)) == ("replica_lost", False)


def test_busy_after_accept_means_that_another_replica_has_the_address() -> None:
    calling = running()
    assert failure(calling.hears(Busy(id=ID, session=SESSIONS[A]))) == ("replica_lost", False)


# ASKING: after a broken connection


@pytest.mark.parametrize("accepted", [False, True])
def test_after_a_broken_connection_the_same_session_is_asked_again(accepted: bool) -> None:
    calling = asking(accepted=accepted)
    calling.waits(0.01)
    assert calling.sees(ConnectedTo(A)) == [calling.sent(resend=True)]
    assert calling.state is (DirectCallState.RUNNING if accepted else DirectCallState.SENT)
    assert calling.hears(Accept(id=ID)) == []
    assert calling.hears(Result(id=ID)) == [SendTo(A, Ack(id=ID)), EndWith(Result(id=ID))]


def test_a_refusing_replica_is_asked_again_for_a_while() -> None:
    calling = asking(accepted=True)
    started, attempts, actions = calling.now, 0, []
    while calling.state is not DirectCallState.DONE:
        if ConnectTo(A) in actions or not attempts:
            attempts += 1
            calling.sees(DisconnectedFrom(A))
        actions = calling.waits(0.01)
    assert calling.now - started == pytest.approx(RECONNECT_TIMEOUT_S, abs=0.02)
    assert 20 < attempts < 60
    assert failure(actions) == ("replica_lost", False)


def test_a_silent_replica_is_given_up_in_time() -> None:
    calling = asking(accepted=True)
    assert calling.waits(RECONNECT_TIMEOUT_S - JUST) == []
    assert failure(calling.waits(2 * JUST)) == ("replica_lost", False)


def test_a_replica_that_keeps_breaking_connections_is_given_up() -> None:
    # As a replica with a lower limit for messages does.
    calling = sent("idle")
    started, sent_again, actions = calling.now, 0, []
    while calling.state is not DirectCallState.DONE:
        assert calling.now - started < RECONNECT_TIMEOUT_S + 0.1
        actions = calling.sees(DisconnectedFrom(A)) + calling.waits(RETRY_DELAY_S)
        if ConnectTo(A) in actions:
            sent_again += len(calls_in(calling.sees(ConnectedTo(A))))
    assert 1 < sent_again < 60
    assert failure(actions) == ("replica_lost", False)


def test_a_message_between_two_broken_connections_restarts_the_time_limit() -> None:
    calling = running()
    for _ in range(5):
        calling.sees(DisconnectedFrom(A))
        calling.waits(RECONNECT_TIMEOUT_S * 0.9)
        calling.sees(ConnectedTo(A))
        calling.hears(Accept(id=ID))
    assert calling.state is DirectCallState.RUNNING


def test_another_replica_at_the_address_means_that_the_first_is_lost() -> None:
    calling = asking(accepted=False)
    calling.sees(ConnectedTo(A))
    assert failure(calling.hears(Busy(id=ID, session=SESSIONS[C]))) == ("replica_lost", False)


def test_a_call_that_never_arrived_goes_to_another_replica() -> None:
    calling = sent("idle")
    calling.sees(DisconnectedFrom(A))
    calling.sees(ConnectedTo(A))
    assert calls_in(calling.hears(Busy(id=ID, session=SESSIONS[A]))) == [B]


def test_only_idempotent_calls_go_to_another_replica_after_a_loss() -> None:
    calling = sent("idle")
    calling.sees(DisconnectedFrom(A))
    assert calls_in(calling.waits(RECONNECT_TIMEOUT_S)) == []
    assert calling.state is DirectCallState.DONE


def test_the_end_of_other_replicas_doesnt_matter_during_a_call() -> None:
    calling = sent("busy")
    assert calling.sees(DisconnectedFrom(B)) == []
    assert calling.state is DirectCallState.SENT


# Idempotent calls


@pytest.mark.parametrize("how", ["cut off", "silent", "replaced", "forgotten"])
def test_an_idempotent_call_goes_on_with_another_replica_after_a_loss(how: str) -> None:
    calling = sent("idle", idempotent=True)
    actions: list[Action] = []
    if how == "cut off":
        calling.sees(DisconnectedFrom(A))
        actions = calling.waits(RECONNECT_TIMEOUT_S)
    elif how == "silent":
        actions = calling.waits(HEARTBEAT_TIMEOUT_S)
    elif how == "replaced":
        actions = calling.hears(Busy(id=ID, session=SESSIONS[C]))
    elif how == "forgotten":
        actions = calling.hears(Bye(replica="add.1", session=SESSIONS[C]))
    if not calls_in(actions):
        actions = calling.hears(a_pong("idle", at=B), at=B)
    assert [a for a in actions if isinstance(a, SendTo) and isinstance(a.message, Call)] == [
        calling.sent(at=B, attempt=2)
    ]


def test_after_a_loss_no_error_claims_that_the_call_never_started() -> None:
    calling = running(idempotent=True)
    calling.sees(DisconnectedFrom(A))
    calling.waits(RECONNECT_TIMEOUT_S)
    assert calling.state is DirectCallState.SEEKING
    assert failure(calling.waits(DEADLINE_S)) == ("deadline_exceeded", False)


# Deadlines


def test_a_deadline_that_passes_while_waiting_is_safe_to_retry() -> None:
    calling = seeking("busy", "boot", deadline_ms=20)
    assert calling.waits(0.02) == [
        finish(
            "deadline_exceeded",
            "no replica of 'add' was free before the deadline; its replicas: boot, busy",
            safe=True,
            hint="raise the deadline, or the number of replicas",
        )
    ]


def test_a_replica_that_is_asked_again_at_the_deadline_was_busy_when_it_last_spoke() -> None:
    calling = seeking("busy", deadline_ms=int(BUSY_PROBE_INTERVAL_S * 1000) + 20)
    assert any(isinstance(a, SendTo) for a in calling.waits(BUSY_PROBE_INTERVAL_S)), (
        "it isn't asked again"
    )
    error = outcome(calling.waits(0.02))
    assert isinstance(error, Error)
    assert error.message.endswith("; its replicas: busy")


def test_a_replica_that_was_idle_and_refused_the_call_is_busy() -> None:
    calling = sent(deadline_ms=20)
    calling.hears(Busy(id=ID, session=SESSIONS[A]))
    error = outcome(calling.waits(0.02))
    assert isinstance(error, Error)
    assert error.message.endswith("; its replicas: busy")


@pytest.mark.parametrize("accepted", [False, True])
def test_after_the_deadline_of_a_running_call_the_replica_has_the_last_word(
    accepted: bool,
) -> None:
    calling = running(deadline_ms=5000) if accepted else sent(deadline_ms=5000)
    assert calling.waits(5 + GRACE_PERIOD_S - JUST) == []
    word = Error(id=ID, code="deadline_exceeded", message="the caller's deadline passed")
    assert calling.hears(word) == [SendTo(A, Ack(id=ID)), EndWith(word)]


def test_without_the_replicas_word_the_call_is_cancelled_after_the_deadline() -> None:
    calling = running(deadline_ms=5000)
    assert calling.waits(5 + GRACE_PERIOD_S) == [
        SendTo(A, Cancel(id=ID)),
        finish("deadline_exceeded", "the deadline passed while the call was running"),
    ]


def test_a_deadline_that_passes_while_asking_ends_the_call() -> None:
    calling = asking(accepted=True, deadline_ms=500)
    assert failure(calling.waits(0.5 + GRACE_PERIOD_S)) == ("deadline_exceeded", False)


def test_nothing_is_sent_after_the_deadline() -> None:
    calling = seeking("busy", deadline_ms=5000)
    calling.now += 5  # an event that waited while this process slept
    assert failure(calling.hears(a_pong("idle"))) == ("deadline_exceeded", True)
    calling = sent("idle", deadline_ms=5000)
    calling.waits(5.1)
    assert failure(calling.hears(Busy(id=ID, session=SESSIONS[A]))) == ("deadline_exceeded", True)


# Cancelling


def test_cancelling_before_a_replica_is_found_is_safe_to_retry() -> None:
    calling = seeking("busy")
    assert calling.sees(CallerCancelled()) == [
        finish("cancelled", "cancelled by the caller", safe=True)
    ]


def test_cancelling_while_asking_ends_the_call() -> None:
    assert failure(asking(accepted=True).sees(CallerCancelled())) == ("cancelled", False)


@pytest.mark.parametrize("accepted", [False, True])
def test_cancelling_a_running_call_waits_for_the_replicas_word(
    accepted: bool,
) -> None:
    calling = running() if accepted else sent()
    assert calling.sees(CallerCancelled()) == [SendTo(A, Cancel(id=ID))]
    assert calling.sees(CallerCancelled()) == []
    word = Error(id=ID, code="cancelled", message="the caller cancelled it", output_tail="tail")
    assert calling.hears(word) == [SendTo(A, Ack(id=ID)), EndWith(word)]


def test_an_answer_that_crosses_the_cancel_counts() -> None:
    calling = running()
    calling.sees(CallerCancelled())
    assert outcome(calling.hears(Result(id=ID))) == Result(id=ID)


def test_without_the_replicas_word_a_cancelled_call_ends_after_the_grace() -> None:
    calling = running()
    calling.sees(CallerCancelled())
    assert calling.waits(GRACE_PERIOD_S - JUST) == []
    assert calling.waits(2 * JUST) == [finish("cancelled", "cancelled by the caller")]


def test_a_cancelled_call_goes_to_no_other_replica() -> None:
    calling = sent("idle")
    calling.sees(CallerCancelled())
    assert calling.hears(Busy(id=ID, session=SESSIONS[A])) == [
        finish("cancelled", "cancelled by the caller", safe=True)
    ]


def test_a_cancelled_idempotent_call_isnt_made_again_after_a_loss() -> None:
    calling = sent("idle", idempotent=True)
    calling.sees(CallerCancelled())
    assert failure(calling.hears(Busy(id=ID, session=SESSIONS[C]))) == ("cancelled", False)


def test_a_cancelled_call_ends_after_the_grace_if_the_connection_breaks() -> None:
    calling = running()
    calling.sees(CallerCancelled())
    calling.sees(DisconnectedFrom(A))
    assert failure(calling.waits(GRACE_PERIOD_S)) == ("cancelled", False)
