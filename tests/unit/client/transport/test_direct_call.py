"""The state machine of a direct call, transition by transition."""

from __future__ import annotations

import itertools

import pytest

from funker.client.transport.deadlines import GRACE_PERIOD_S, Tick, with_remaining_deadline
from funker.client.transport.direct_call import (
    BAD_ADDRESS_RETRY_DELAY_S,
    BOOT_PROBE_INTERVAL_S,
    BUSY_PROBE_INTERVAL_S,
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
    names_in_stack,
)
from funker.protocol.defaults import DEFAULT_CALL_DEADLINE_S
from funker.protocol.messages import Accept, Ack, Busy, Bye, Call, Cancel, Error, Ping, Pong, Result

ID, OTHER_ID = "1d" * 16, "0d" * 16
#: Addresses of replicas, and their sessions.
REPLICA_A, REPLICA_B, REPLICA_C = "10.0.1.2:5570", "10.0.1.3:5570", "10.0.1.4:5570"
SESSIONS = {REPLICA_A: "aa" * 16, REPLICA_B: "bb" * 16, REPLICA_C: "cc" * 16}
DEADLINE_S = 120.0
EPSILON_S = 1e-6


class DirectCallHarness:
    """Drives a direct call's state machine with a fake clock. Methods return its actions."""

    def __init__(self, name: str = "add", *, fixed: bool = False, **fields) -> None:
        self.now = 1000.0
        self.call = Call(
            **{"id": ID, "function": name, "deadline_ms": 120_000, "body": b"{}"} | fields
        )
        self.machine = DirectCall(self.call, now=self.now, jitter=lambda: 0.5, fixed=fixed)
        assert self.feed(Tick()) == [Resolve()]

    @property
    def state(self) -> DirectCallState:
        return self.machine.state

    def feed(self, event: Event) -> list[Action]:
        return self.machine.on(event, self.now)

    def receive(self, message, *, at: str = REPLICA_A) -> list[Action]:
        return self.feed(ReceivedFrom(at, message))

    def resolve(self, *addresses: str) -> list[Action]:
        return self.feed(Resolved(addresses))

    def advance(self, seconds: float) -> list[Action]:
        """Return the actions while time passes, with a tick whenever the call asks for one."""
        end, actions, idle_ticks = self.now + seconds, [], 0
        while self.state is not DirectCallState.DONE and (due := self.machine.wakeup()) <= end:
            self.now = max(due, self.now)
            step = self.feed(Tick())
            actions += step
            idle_ticks = 0 if step else idle_ticks + 1
            assert idle_ticks < 3, "the timer busy-loops"
        self.now = end
        return actions + self.feed(Tick())

    def advance_with_pongs(self, seconds: float, pong: Pong) -> None:
        """As `advance`, while replica A replies to each PING with this PONG."""
        end = self.now + seconds
        while self.now < end and self.state is DirectCallState.SEEKING:
            actions = self.advance(0.01)
            if any(isinstance(a, SendTo) and isinstance(a.message, Ping) for a in actions):
                self.receive(pong)

    def expected_send(
        self, *, at: str = REPLICA_A, resend: bool = False, attempt: int = 1
    ) -> SendTo:
        """Return the CALL as sent to a replica now."""
        assert self.call.deadline_ms is not None
        deadline_ms = self.call.deadline_ms - round((self.now - 1000.0) * 1000)
        return SendTo(
            at,
            self.call.replace(
                session=SESSIONS[at], deadline_ms=deadline_ms, resend=resend, attempt=attempt
            ),
        )


def a_pong(
    state: str = "idle", *, at: str = REPLICA_A, function: str = "add", names=("add",)
) -> Pong:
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


def seeking_call(*states: str, **fields) -> DirectCallHarness:
    """Return a call with connections to replicas A, B, …, which have reported these states."""
    caller = DirectCallHarness(**fields)
    addresses = list(SESSIONS)[: len(states)]
    caller.resolve(*addresses)
    for address in addresses:
        caller.feed(ConnectedTo(address))
    for address, state in zip(addresses, states, strict=True):
        for action in caller.receive(a_pong(state, at=address), at=address):
            assert action == caller.expected_send(), "only the call to A is expected"
    return caller


def sent_call(*others: str, **fields) -> DirectCallHarness:
    """Return a call that was sent to replica A, while the others have reported these states."""
    caller = seeking_call("idle", *others, **fields)
    assert caller.state is DirectCallState.SENT
    return caller


def running_call(*others: str, **fields) -> DirectCallHarness:
    caller = sent_call(*others, **fields)
    caller.receive(Accept(id=ID))
    assert caller.state is DirectCallState.RUNNING
    return caller


def reconnecting_call(*, accepted: bool, **fields) -> DirectCallHarness:
    """The connection to replica A has broken, and the call is reconnecting."""
    caller = running_call(**fields) if accepted else sent_call(**fields)
    assert caller.feed(DisconnectedFrom(REPLICA_A)) == [
        DisconnectFrom(REPLICA_A),
        ConnectTo(REPLICA_A),
    ]
    assert caller.state is DirectCallState.RECONNECTING
    return caller


def end_with_error(code: str, message: str, *, safe: bool = False, hint: str = "") -> EndWith:
    return EndWith(
        Error(id=ID, code=code, message=message, hint=hint, function="add", retry_safe=safe)
    )


def outcome(actions: list[Action]) -> Result | Error:
    (only_outcome,) = [action.outcome for action in actions if isinstance(action, EndWith)]
    return only_outcome


def failure(actions: list[Action]) -> tuple[str, bool]:
    """Return the code of the call's error, and whether calling again is safe."""
    error = outcome(actions)
    assert isinstance(error, Error)
    assert error.id == ID
    return error.code, error.retry_safe


def call_recipients(actions: list[Action]) -> list[str]:
    """Return the addresses that got the call."""
    return [a.address for a in actions if isinstance(a, SendTo) and isinstance(a.message, Call)]


# SEEKING: from a name to an idle replica


def test_a_call_looks_its_name_up_connects_probes_and_goes_to_the_idle_replica() -> None:
    caller = DirectCallHarness()
    assert caller.resolve(REPLICA_A, REPLICA_B) == [ConnectTo(REPLICA_A), ConnectTo(REPLICA_B)]
    assert caller.feed(ConnectedTo(REPLICA_A)) == [
        SendTo(REPLICA_A, Ping(number=1, function="add"))
    ]
    assert caller.feed(ConnectedTo(REPLICA_B)) == [
        SendTo(REPLICA_B, Ping(number=2, function="add"))
    ]
    assert caller.receive(a_pong("busy")) == []
    assert caller.receive(a_pong("idle", at=REPLICA_B), at=REPLICA_B) == [
        caller.expected_send(at=REPLICA_B)
    ]
    assert caller.state is DirectCallState.SENT


def test_a_call_goes_to_the_first_idle_replica_without_waiting_for_the_others() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A, REPLICA_B, REPLICA_C)
    caller.feed(ConnectedTo(REPLICA_A))
    assert call_recipients(caller.receive(a_pong("idle"))) == [REPLICA_A]


def test_a_replica_gets_the_rest_of_the_deadline() -> None:
    caller = seeking_call("busy")
    caller.now += 100
    (call,) = [a.message for a in caller.receive(a_pong("idle")) if isinstance(a, SendTo)]
    assert isinstance(call, Call)
    assert call.deadline_ms == 20_000


def test_without_a_deadline_only_the_replica_limits_a_running_call() -> None:
    caller = seeking_call("busy", deadline_ms=None)
    (call,) = [a.message for a in caller.receive(a_pong("idle")) if isinstance(a, SendTo)]
    assert isinstance(call, Call)
    assert call.deadline_ms is None
    for _ in range(round(2 * DEADLINE_S)):
        caller.receive(Accept(id=ID))
        caller.advance(1)
    assert caller.state is DirectCallState.RUNNING


def test_without_an_idle_replica_look_ups_become_less_frequent() -> None:
    caller = seeking_call("busy")
    times = []
    for _ in range(12):
        while Resolve() not in caller.advance(0.001):
            pass
        times.append(caller.now)
        caller.resolve(REPLICA_A)
    gaps = [later - sooner for sooner, later in itertools.pairwise(times)]
    assert gaps == sorted(gaps)
    assert times[0] - 1000.0 == pytest.approx(INITIAL_LOOKUP_INTERVAL_S, abs=0.002)
    assert gaps[-1] == pytest.approx(MAX_LOOKUP_INTERVAL_S, abs=0.002)


def test_there_is_one_look_up_at_a_time() -> None:
    caller = DirectCallHarness()
    assert Resolve() not in caller.advance(NAME_TIMEOUT_S - EPSILON_S)


def test_only_new_addresses_of_the_name_are_probed() -> None:
    caller = seeking_call("busy")
    assert caller.resolve(REPLICA_A, REPLICA_B) == [ConnectTo(REPLICA_B)]


@pytest.mark.parametrize(
    ("state", "pause"),
    [("boot", BOOT_PROBE_INTERVAL_S), ("busy", BUSY_PROBE_INTERVAL_S), ("idle", PROBE_TIMEOUT_S)],
)
def test_a_busy_replica_is_probed_again_later(state: str, pause: float) -> None:
    caller = seeking_call(state, "boot")
    if state == "idle":  # can't be called yet: another function may have the alias
        caller = DirectCallHarness()
        caller.resolve(REPLICA_A, REPLICA_B)
        caller.feed(ConnectedTo(REPLICA_A))
        caller.feed(ConnectedTo(REPLICA_B))
        caller.receive(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    at = [a for a in caller.advance(pause) if isinstance(a, SendTo) and a.address == REPLICA_A]
    assert len(at) == 1
    assert isinstance(at[0].message, Ping)


def test_an_address_that_refuses_is_tried_again_soon() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A)
    assert caller.feed(DisconnectedFrom(REPLICA_A)) == []
    caller.advance(RETRY_DELAY_S - EPSILON_S)
    assert caller.resolve(REPLICA_A) == []
    caller.advance(2 * EPSILON_S)
    assert caller.resolve(REPLICA_A) == [ConnectTo(REPLICA_A)]


@pytest.mark.parametrize("connected", [False, True])
def test_an_address_that_is_silent_is_disconnected_and_tried_again_later(connected: bool) -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A)
    if connected:
        caller.feed(ConnectedTo(REPLICA_A))
    assert DisconnectFrom(REPLICA_A) not in caller.advance(PROBE_TIMEOUT_S - EPSILON_S)
    assert DisconnectFrom(REPLICA_A) in caller.advance(2 * EPSILON_S)
    caller.advance(RETRY_DELAY_S + EPSILON_S)
    assert ConnectTo(REPLICA_A) in caller.resolve(REPLICA_A)


def test_another_function_at_a_given_address_ends_the_call() -> None:
    caller = DirectCallHarness(fixed=True)
    caller.resolve(REPLICA_A)
    caller.feed(ConnectedTo(REPLICA_A))
    [end] = caller.receive(a_pong("idle", function="mul", names=("mul",)))
    assert isinstance(end, EndWith)
    assert isinstance(end.outcome, Error)
    assert end.outcome.code == "function_not_found"
    assert "'mul'" in end.outcome.message
    assert end.outcome.retry_safe


def test_an_address_of_another_function_is_ignored_for_a_while() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A)
    caller.feed(ConnectedTo(REPLICA_A))
    other_function = a_pong("idle", function="mul", names=("mul",))
    assert caller.receive(other_function) == [DisconnectFrom(REPLICA_A)]
    assert caller.resolve(REPLICA_A) == []
    caller.advance(BAD_ADDRESS_RETRY_DELAY_S)
    assert caller.resolve(REPLICA_A) == [ConnectTo(REPLICA_A)]


def test_an_unknown_state_is_ignored() -> None:
    caller = seeking_call("tired")
    assert caller.state is DirectCallState.SEEKING
    assert DisconnectFrom(REPLICA_A) in caller.advance(PROBE_TIMEOUT_S)


def test_a_replica_that_says_bye_gets_an_ack_and_counts_as_busy() -> None:
    caller = seeking_call("busy")
    bye = Bye(replica="add.1", session=SESSIONS[REPLICA_A], held=(OTHER_ID,))
    assert caller.receive(bye) == [SendTo(REPLICA_A, Ack(id=SESSIONS[REPLICA_A]))]
    assert caller.state is DirectCallState.SEEKING


def test_unexpected_messages_change_nothing() -> None:
    caller = seeking_call("busy")
    for message in (Accept(id=ID), Busy(id=ID, session=SESSIONS[REPLICA_A]), Result(id=ID)):
        assert caller.receive(message) == []
        assert caller.receive(message, at="10.9.9.9:5570") == []
    assert caller.receive(Error(id=ID, code="function_error", message="no")) == []
    assert caller.receive(a_pong("idle", at=REPLICA_B), at=REPLICA_B) == []  # never connected to
    assert caller.state is DirectCallState.SEEKING


# Names


def test_a_name_without_any_address_is_an_unknown_function() -> None:
    caller = DirectCallHarness()
    caller.resolve()
    actions: list[Action] = []
    while caller.state is not DirectCallState.DONE:
        actions = caller.advance(0.01)
        caller.resolve()
    assert caller.now - 1000.0 == pytest.approx(NAME_TIMEOUT_S, abs=0.02)
    assert failure(actions) == ("function_not_found", True)


def test_an_early_deadline_also_ends_an_unknown_name() -> None:
    assert failure(DirectCallHarness(deadline_ms=2000).advance(2)) == ("function_not_found", True)


def test_a_name_that_was_known_before_is_awaited_until_the_deadline() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A)
    caller.feed(DisconnectedFrom(REPLICA_A))
    caller.resolve()
    assert not [a for a in caller.advance(DEADLINE_S - EPSILON_S) if isinstance(a, EndWith)]
    assert failure(caller.advance(EPSILON_S)) == ("deadline_exceeded", True)


def test_a_name_that_appears_late_is_found() -> None:
    caller = DirectCallHarness()
    caller.resolve()
    caller.advance(NAME_TIMEOUT_S - 1)
    caller.resolve(REPLICA_A)
    caller.feed(ConnectedTo(REPLICA_A))
    assert call_recipients(caller.receive(a_pong("idle"))) == [REPLICA_A]


def test_an_alias_waits_until_all_addresses_have_replied() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.feed(ConnectedTo(REPLICA_A))
    caller.feed(ConnectedTo(REPLICA_B))
    shop = a_pong("idle", function="shop_add", names=("shop_add", "add"))
    assert caller.receive(shop) == []
    also = a_pong("busy", at=REPLICA_B, function="shop_add", names=("shop_add", "add"))
    assert caller.receive(also, at=REPLICA_B) == [caller.expected_send(at=REPLICA_A)]


def test_an_alias_waits_for_a_silent_address_only_for_a_while() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.feed(ConnectedTo(REPLICA_A))
    caller.receive(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    actions = caller.advance(PROBE_TIMEOUT_S)
    assert DisconnectFrom(REPLICA_B) in actions
    if not call_recipients(actions):  # A's last PONG is a second old by then, so A got another PING
        actions = caller.receive(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    assert call_recipients(actions) == [REPLICA_A]


def test_an_alias_of_two_functions_is_ambiguous() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.feed(ConnectedTo(REPLICA_A))
    caller.feed(ConnectedTo(REPLICA_B))
    caller.receive(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    blog = a_pong("busy", at=REPLICA_B, function="blog_add", names=("blog_add", "add"))
    assert caller.receive(blog, at=REPLICA_B) == [
        end_with_error(
            "ambiguous_function",
            "'add' may be blog_add or shop_add",
            safe=True,
            hint="call it by its full name",
        )
    ]


def test_a_function_with_the_full_name_goes_before_an_alias() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.feed(ConnectedTo(REPLICA_A))
    caller.feed(ConnectedTo(REPLICA_B))
    caller.receive(a_pong("idle", function="shop_add", names=("shop_add", "add")))
    assert caller.receive(a_pong("busy", at=REPLICA_B), at=REPLICA_B) == []
    assert call_recipients(caller.receive(a_pong("idle", at=REPLICA_B), at=REPLICA_B)) == [
        REPLICA_B
    ]


def pong_with_alias(at: str, function: str) -> Pong:
    return a_pong(at=at, function=function, names=(function, "add"))


def test_a_function_of_the_caller_s_stack_goes_before_others() -> None:
    caller = DirectCallHarness(service="shop_front")
    caller.resolve(REPLICA_A, REPLICA_B, REPLICA_C)
    caller.receive(pong_with_alias(REPLICA_A, "blog_add"))
    assert call_recipients(
        caller.receive(pong_with_alias(REPLICA_B, "shop_add"), at=REPLICA_B)
    ) == [REPLICA_B]
    assert caller.machine.function == "shop_add"


def test_another_stack_s_function_is_called_only_if_the_caller_s_has_none_for_a_while() -> None:
    caller = DirectCallHarness(service="shop_front")
    caller.resolve(REPLICA_A)
    caller.feed(ConnectedTo(REPLICA_A))
    caller.receive(pong_with_alias(REPLICA_A, "blog_add"))
    caller.advance_with_pongs(OWN_STACK_WAIT_S - 0.1, pong_with_alias(REPLICA_A, "blog_add"))
    assert caller.state is DirectCallState.SEEKING
    caller.advance_with_pongs(0.2, pong_with_alias(REPLICA_A, "blog_add"))
    assert (caller.state, caller.machine.function) == (DirectCallState.SENT, "blog_add")


@pytest.mark.parametrize(
    ("service", "function"), [("shop_front", "add"), ("shop_front", "shop_sum"), ("", "blog_add")]
)
def test_a_function_of_that_very_name_or_of_the_same_stack_is_called_at_once(
    service: str, function: str
) -> None:
    caller = DirectCallHarness(service=service)
    caller.resolve(REPLICA_A)
    assert call_recipients(caller.receive(pong_with_alias(REPLICA_A, function))) == [REPLICA_A]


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
def test_a_short_name_expands_to_full_names_in_the_caller_s_stacks(
    service: str, name: str, full: tuple[str, ...]
) -> None:
    assert names_in_stack(name, service) == full


# Replicas that failed


def test_if_all_replicas_have_failed_the_call_fails_with_the_reason() -> None:
    caller = seeking_call("failed", "boot")
    assert caller.receive(a_pong("failed", at=REPLICA_B), at=REPLICA_B) == [
        EndWith(
            Error(
                id=ID,
                code="init_failed",
                message="ImportError: no",
                traceback="Traceback",
                function="add",
                replica=f"add.{REPLICA_A}",
                retry_safe=True,
            )
        )
    ]


def test_a_failed_replica_is_skipped_if_another_may_serve() -> None:
    caller = seeking_call("failed", "busy")
    assert caller.state is DirectCallState.SEEKING
    assert call_recipients(caller.receive(a_pong("idle", at=REPLICA_B), at=REPLICA_B)) == [
        REPLICA_B
    ]


def test_a_call_fails_only_after_all_replicas_have_replied() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.feed(ConnectedTo(REPLICA_A))
    assert caller.receive(a_pong("failed")) == []
    assert failure(caller.feed(DisconnectedFrom(REPLICA_B))) == ("init_failed", True)


@pytest.mark.parametrize("comes_back", [True, False])
def test_a_slow_replica_counts_as_long_as_the_name_has_its_address(comes_back: bool) -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.feed(ConnectedTo(REPLICA_A))
    caller.receive(a_pong("failed"))
    assert DisconnectFrom(REPLICA_B) in caller.advance(PROBE_TIMEOUT_S + 0.1)
    assert caller.receive(a_pong("failed")) == []
    if comes_back:
        assert caller.resolve(REPLICA_A, REPLICA_B) == [ConnectTo(REPLICA_B)]
        caller.feed(ConnectedTo(REPLICA_B))
        assert call_recipients(caller.receive(a_pong(at=REPLICA_B), at=REPLICA_B)) == [REPLICA_B]
    else:
        caller.resolve(REPLICA_A)
        assert failure(caller.receive(a_pong("failed"))) == ("init_failed", True)


def test_a_replica_that_fails_just_before_the_call_is_skipped() -> None:
    caller = sent_call("idle")
    refused = Error(id=ID, code="init_failed", message="ImportError: no", retry_safe=True)
    assert caller.receive(refused) == [
        DisconnectFrom(REPLICA_A),
        caller.expected_send(at=REPLICA_B),
    ]


# SENT


def test_busy_sends_the_call_to_the_next_idle_replica() -> None:
    caller = sent_call("idle")
    assert caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A])) == [
        caller.expected_send(at=REPLICA_B)
    ]
    assert caller.state is DirectCallState.SENT


def test_after_busy_without_another_idle_replica_the_search_continues() -> None:
    caller = sent_call("busy")
    caller.resolve(REPLICA_A, REPLICA_B)
    assert caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A])) == [Resolve()]
    assert caller.state is DirectCallState.SEEKING
    assert call_recipients(caller.receive(a_pong("idle", at=REPLICA_B), at=REPLICA_B)) == [
        REPLICA_B
    ]


def test_a_bye_that_crosses_the_call_sends_it_to_the_next_idle_replica() -> None:
    caller = sent_call("idle")
    bye = Bye(replica="add.1", session=SESSIONS[REPLICA_A], held=(OTHER_ID,))
    assert caller.receive(bye) == [
        SendTo(REPLICA_A, Ack(id=SESSIONS[REPLICA_A])),
        caller.expected_send(at=REPLICA_B),
    ]


def test_a_bye_that_holds_the_call_means_that_it_was_accepted() -> None:
    caller = sent_call("idle")
    assert caller.receive(Bye(replica="add.1", session=SESSIONS[REPLICA_A], held=(ID,))) == []
    assert caller.state is DirectCallState.SENT


def test_a_bye_of_another_session_means_that_the_replica_is_lost() -> None:
    caller = sent_call("idle")
    assert failure(caller.receive(Bye(replica="add.1", session=SESSIONS[REPLICA_C]))) == (
        "replica_lost",
        False,
    )


def test_busy_of_another_session_means_that_the_replica_is_lost() -> None:
    caller = sent_call("idle")
    assert failure(caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_C]))) == (
        "replica_lost",
        False,
    )


def test_messages_about_another_call_are_ignored() -> None:
    caller = sent_call("idle")
    for message in (
        Busy(id=OTHER_ID, session=SESSIONS[REPLICA_A]),
        Accept(id=OTHER_ID),
        Result(id=OTHER_ID),
        Error(id=OTHER_ID, code="init_failed", message="no"),
        Error(id=OTHER_ID, code="function_error", message="no"),
    ):
        assert caller.receive(message) == []
    assert caller.state is DirectCallState.SENT


def test_messages_of_other_replicas_about_the_call_are_ignored() -> None:
    caller = sent_call("busy")
    for message in (Busy(id=ID, session=SESSIONS[REPLICA_B]), Accept(id=ID), Result(id=ID)):
        assert caller.receive(message, at=REPLICA_B) == []
    assert caller.state is DirectCallState.SENT


def test_after_accept_all_other_connections_are_closed() -> None:
    caller = sent_call("busy", "busy")
    assert caller.receive(Accept(id=ID)) == [DisconnectFrom(REPLICA_B), DisconnectFrom(REPLICA_C)]
    assert caller.state is DirectCallState.RUNNING


def test_a_result_that_overtakes_the_accept_counts() -> None:
    caller = sent_call()
    assert caller.receive(Result(id=ID)) == [SendTo(REPLICA_A, Ack(id=ID)), EndWith(Result(id=ID))]


def test_a_refusal_is_the_outcome() -> None:
    error = Error(id=ID, code="payload_too_large", message="101 bytes", retry_safe=True)
    assert sent_call().receive(error) == [SendTo(REPLICA_A, Ack(id=ID)), EndWith(error)]


def test_an_error_about_unreadable_frames_is_the_outcome() -> None:
    error = Error(code="protocol_error", message="unknown kind")
    assert sent_call().receive(error) == [SendTo(REPLICA_A, Ack(id=ID)), EndWith(error)]


def test_a_replica_that_no_longer_serves_the_name_is_skipped() -> None:
    caller = sent_call("idle")
    refused = Error(id=ID, code="function_not_found", message="serves mul", retry_safe=True)
    assert caller.receive(refused) == [
        DisconnectFrom(REPLICA_A),
        caller.expected_send(at=REPLICA_B),
    ]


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
    caller = running_call()
    assert caller.receive(message) == [SendTo(REPLICA_A, Ack(id=ID)), EndWith(message)]
    assert caller.state is DirectCallState.DONE


def test_after_the_outcome_events_have_no_effect() -> None:
    caller = running_call("busy")
    caller.receive(Result(id=ID))
    for event in (
        ReceivedFrom(REPLICA_A, Result(id=ID)),
        DisconnectedFrom(REPLICA_A),
        CallerCancelled(),
        Tick(),
        Resolved((REPLICA_B,)),
        ConnectedTo(REPLICA_B),
        ReceivedFrom(REPLICA_B, a_pong("idle", at=REPLICA_B)),
    ):
        caller.now += 100
        assert caller.feed(event) == []


def test_heartbeats_keep_a_long_call_alive() -> None:
    caller = running_call()
    for _ in range(200):
        assert caller.advance(0.5) == []
        assert caller.receive(Pong(number=0, names=("add",), state="busy")) == []
    assert caller.state is DirectCallState.RUNNING


def test_the_replica_with_the_call_is_kept_whatever_its_pongs_say() -> None:
    caller = sent_call("idle")
    assert caller.receive(a_pong("idle", function="mul", names=("mul",))) == []
    assert caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A])) == [
        caller.expected_send(at=REPLICA_B)
    ]


@pytest.mark.parametrize("accepted", [False, True])
def test_a_silent_replica_is_lost(accepted: bool) -> None:
    caller = running_call() if accepted else sent_call()
    assert caller.advance(HEARTBEAT_TIMEOUT_S - EPSILON_S) == []
    assert failure(caller.advance(2 * EPSILON_S)) == ("replica_lost", False)


def test_a_bye_without_an_accepted_call_means_that_the_replica_forgot_it() -> None:
    caller = running_call()
    bye = Bye(replica="add.1", session=SESSIONS[REPLICA_A])
    assert failure(caller.receive(bye)) == ("replica_lost", False)


def test_busy_after_accept_means_that_another_replica_has_the_address() -> None:
    caller = running_call()
    assert failure(caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A]))) == (
        "replica_lost",
        False,
    )


# RECONNECTING: after a broken connection


@pytest.mark.parametrize("accepted", [False, True])
def test_after_a_broken_connection_the_same_session_gets_the_call_resent(accepted: bool) -> None:
    caller = reconnecting_call(accepted=accepted)
    caller.advance(0.01)
    assert caller.feed(ConnectedTo(REPLICA_A)) == [caller.expected_send(resend=True)]
    assert caller.state is (DirectCallState.RUNNING if accepted else DirectCallState.SENT)
    assert caller.receive(Accept(id=ID)) == []
    assert caller.receive(Result(id=ID)) == [SendTo(REPLICA_A, Ack(id=ID)), EndWith(Result(id=ID))]


def test_a_refusing_replica_is_redialled_until_the_reconnect_timeout() -> None:
    caller = reconnecting_call(accepted=True)
    started, attempts, actions = caller.now, 0, []
    while caller.state is not DirectCallState.DONE:
        if ConnectTo(REPLICA_A) in actions or not attempts:
            attempts += 1
            caller.feed(DisconnectedFrom(REPLICA_A))
        actions = caller.advance(0.01)
    assert caller.now - started == pytest.approx(RECONNECT_TIMEOUT_S, abs=0.02)
    assert 20 < attempts < 60
    assert failure(actions) == ("replica_lost", False)


def test_a_replica_that_is_silent_during_a_reconnect_is_lost_at_the_timeout() -> None:
    caller = reconnecting_call(accepted=True)
    assert caller.advance(RECONNECT_TIMEOUT_S - EPSILON_S) == []
    assert failure(caller.advance(2 * EPSILON_S)) == ("replica_lost", False)


def test_a_replica_that_keeps_breaking_connections_is_lost() -> None:
    # As a replica with a lower limit for messages does.
    caller = sent_call("idle")
    started, sent_again, actions = caller.now, 0, []
    while caller.state is not DirectCallState.DONE:
        assert caller.now - started < RECONNECT_TIMEOUT_S + 0.1
        actions = caller.feed(DisconnectedFrom(REPLICA_A)) + caller.advance(RETRY_DELAY_S)
        if ConnectTo(REPLICA_A) in actions:
            sent_again += len(call_recipients(caller.feed(ConnectedTo(REPLICA_A))))
    assert 1 < sent_again < 60
    assert failure(actions) == ("replica_lost", False)


def test_a_message_between_two_broken_connections_restarts_the_time_limit() -> None:
    caller = running_call()
    for _ in range(5):
        caller.feed(DisconnectedFrom(REPLICA_A))
        caller.advance(RECONNECT_TIMEOUT_S * 0.9)
        caller.feed(ConnectedTo(REPLICA_A))
        caller.receive(Accept(id=ID))
    assert caller.state is DirectCallState.RUNNING


def test_another_replica_at_the_address_means_that_the_first_is_lost() -> None:
    caller = reconnecting_call(accepted=False)
    caller.feed(ConnectedTo(REPLICA_A))
    assert failure(caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_C]))) == (
        "replica_lost",
        False,
    )


def test_a_call_that_never_arrived_goes_to_another_replica() -> None:
    caller = sent_call("idle")
    caller.feed(DisconnectedFrom(REPLICA_A))
    caller.feed(ConnectedTo(REPLICA_A))
    assert call_recipients(caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A]))) == [REPLICA_B]


def test_only_idempotent_calls_go_to_another_replica_after_a_loss() -> None:
    caller = sent_call("idle")
    caller.feed(DisconnectedFrom(REPLICA_A))
    assert call_recipients(caller.advance(RECONNECT_TIMEOUT_S)) == []
    assert caller.state is DirectCallState.DONE


def test_the_end_of_other_replicas_doesnt_matter_during_a_call() -> None:
    caller = sent_call("busy")
    assert caller.feed(DisconnectedFrom(REPLICA_B)) == []
    assert caller.state is DirectCallState.SENT


# Idempotent calls


@pytest.mark.parametrize("how", ["cut off", "silent", "replaced", "forgotten"])
def test_an_idempotent_call_goes_on_with_another_replica_after_a_loss(how: str) -> None:
    caller = sent_call("idle", idempotent=True)
    actions: list[Action] = []
    if how == "cut off":
        caller.feed(DisconnectedFrom(REPLICA_A))
        actions = caller.advance(RECONNECT_TIMEOUT_S)
    elif how == "silent":
        actions = caller.advance(HEARTBEAT_TIMEOUT_S)
    elif how == "replaced":
        actions = caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_C]))
    elif how == "forgotten":
        actions = caller.receive(Bye(replica="add.1", session=SESSIONS[REPLICA_C]))
    if not call_recipients(actions):
        actions = caller.receive(a_pong("idle", at=REPLICA_B), at=REPLICA_B)
    assert [a for a in actions if isinstance(a, SendTo) and isinstance(a.message, Call)] == [
        caller.expected_send(at=REPLICA_B, attempt=2)
    ]


def test_after_a_loss_no_error_claims_that_the_call_never_started() -> None:
    caller = running_call(idempotent=True)
    caller.feed(DisconnectedFrom(REPLICA_A))
    caller.advance(RECONNECT_TIMEOUT_S)
    assert caller.state is DirectCallState.SEEKING
    assert failure(caller.advance(DEADLINE_S)) == ("deadline_exceeded", False)


# Deadlines


def test_a_deadline_that_passes_while_waiting_is_safe_to_retry() -> None:
    caller = seeking_call("busy", "boot", deadline_ms=20)
    assert caller.advance(0.02) == [
        end_with_error(
            "deadline_exceeded",
            "no replica of 'add' was free before the deadline; its replicas: boot, busy",
            safe=True,
            hint="raise the deadline, or the number of replicas",
        )
    ]


def test_a_deadline_error_shows_the_last_known_state_of_a_replica_that_is_being_probed() -> None:
    caller = seeking_call("busy", deadline_ms=int(BUSY_PROBE_INTERVAL_S * 1000) + 20)
    assert any(isinstance(a, SendTo) for a in caller.advance(BUSY_PROBE_INTERVAL_S)), (
        "it wasn't probed again"
    )
    error = outcome(caller.advance(0.02))
    assert isinstance(error, Error)
    assert error.message.endswith("; its replicas: busy")


def test_a_replica_that_was_idle_and_refused_the_call_is_busy() -> None:
    caller = sent_call(deadline_ms=20)
    caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A]))
    error = outcome(caller.advance(0.02))
    assert isinstance(error, Error)
    assert error.message.endswith("; its replicas: busy")


@pytest.mark.parametrize("accepted", [False, True])
def test_the_replica_s_outcome_counts_during_the_grace_period_after_the_deadline(
    accepted: bool,
) -> None:
    caller = running_call(deadline_ms=5000) if accepted else sent_call(deadline_ms=5000)
    assert caller.advance(5 + GRACE_PERIOD_S - EPSILON_S) == []
    error = Error(id=ID, code="deadline_exceeded", message="the caller's deadline passed")
    assert caller.receive(error) == [SendTo(REPLICA_A, Ack(id=ID)), EndWith(error)]


def test_without_an_outcome_the_call_is_cancelled_after_the_deadline() -> None:
    caller = running_call(deadline_ms=5000)
    assert caller.advance(5 + GRACE_PERIOD_S) == [
        SendTo(REPLICA_A, Cancel(id=ID)),
        end_with_error("deadline_exceeded", "the deadline passed while the call was running"),
    ]


def test_a_deadline_that_passes_while_reconnecting_ends_the_call() -> None:
    caller = reconnecting_call(accepted=True, deadline_ms=500)
    assert failure(caller.advance(0.5 + GRACE_PERIOD_S)) == ("deadline_exceeded", False)


def test_nothing_is_sent_after_the_deadline() -> None:
    caller = seeking_call("busy", deadline_ms=5000)
    caller.now += 5  # an event that waited while this process was suspended
    assert failure(caller.receive(a_pong("idle"))) == ("deadline_exceeded", True)
    caller = sent_call("idle", deadline_ms=5000)
    caller.advance(5.1)
    assert failure(caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A]))) == (
        "deadline_exceeded",
        True,
    )


# Cancelling


def test_cancelling_before_a_replica_is_found_is_safe_to_retry() -> None:
    caller = seeking_call("busy")
    assert caller.feed(CallerCancelled()) == [
        end_with_error("cancelled", "cancelled by the caller", safe=True)
    ]


def test_cancelling_while_reconnecting_ends_the_call() -> None:
    assert failure(reconnecting_call(accepted=True).feed(CallerCancelled())) == ("cancelled", False)


@pytest.mark.parametrize("accepted", [False, True])
def test_cancelling_a_running_call_waits_for_the_replica_s_outcome(
    accepted: bool,
) -> None:
    caller = running_call() if accepted else sent_call()
    assert caller.feed(CallerCancelled()) == [SendTo(REPLICA_A, Cancel(id=ID))]
    assert caller.feed(CallerCancelled()) == []
    error = Error(id=ID, code="cancelled", message="the caller cancelled it", output_tail="tail")
    assert caller.receive(error) == [SendTo(REPLICA_A, Ack(id=ID)), EndWith(error)]


def test_a_result_that_crosses_the_cancel_counts() -> None:
    caller = running_call()
    caller.feed(CallerCancelled())
    assert outcome(caller.receive(Result(id=ID))) == Result(id=ID)


def test_without_an_outcome_a_cancelled_call_ends_after_the_grace() -> None:
    caller = running_call()
    caller.feed(CallerCancelled())
    assert caller.advance(GRACE_PERIOD_S - EPSILON_S) == []
    assert caller.advance(2 * EPSILON_S) == [end_with_error("cancelled", "cancelled by the caller")]


def test_a_cancelled_call_goes_to_no_other_replica() -> None:
    caller = sent_call("idle")
    caller.feed(CallerCancelled())
    assert caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A])) == [
        end_with_error("cancelled", "cancelled by the caller", safe=True)
    ]


def test_a_cancelled_idempotent_call_is_not_retried_after_a_loss() -> None:
    caller = sent_call("idle", idempotent=True)
    caller.feed(CallerCancelled())
    assert failure(caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_C]))) == ("cancelled", False)


def test_a_cancelled_call_ends_after_the_grace_if_the_connection_breaks() -> None:
    caller = running_call()
    caller.feed(CallerCancelled())
    caller.feed(DisconnectedFrom(REPLICA_A))
    assert failure(caller.advance(GRACE_PERIOD_S)) == ("cancelled", False)


# Refusals before the call is sent


@pytest.mark.parametrize(
    ("pong", "code", "detail"),
    [
        (a_pong().replace(routed=True), "unauthorized", "funker-client-key"),
        (a_pong().replace(max_body=1), "payload_too_large", "the body has 2 bytes, the limit is 1"),
    ],
)
def test_a_call_is_not_sent_to_a_replica_that_would_refuse_it(pong, code, detail) -> None:
    (action,) = seeking_call("busy").receive(pong)
    error = outcome([action])
    assert (error.code, error.retry_safe, detail in error.message + error.hint) == (
        code,
        True,
        True,
    )


@pytest.mark.parametrize("body", [b"{}", None])
def test_a_body_within_the_replica_s_limit_is_sent_to_a_pinned_address(body) -> None:
    caller = seeking_call("busy", body=body, fixed=True, service="shop_web")
    assert caller.receive(a_pong().replace(max_body=2)) == [caller.expected_send()]


@pytest.mark.parametrize(
    ("fields", "spent_s", "left_ms"),
    [
        ({"deadline_ms": 2000}, 0.5, 1500),
        ({"deadline_ms": 2000}, 1.999, 1),
        ({"deadline_ms": 2000}, 2, None),
        ({}, DEFAULT_CALL_DEADLINE_S, None),
    ],
)
def test_the_time_that_was_spent_is_deducted_from_the_deadline(fields, spent_s, left_ms) -> None:
    call = with_remaining_deadline(Call(id=ID, function="add", **fields), spent_s)
    assert (call and call.deadline_ms) == left_ms


def test_a_short_name_is_looked_up_in_three_stacks_at_most() -> None:
    assert names_in_stack("add", "a_b_c_d_web") == ("a_b_c_d_add", "a_b_c_add", "a_b_add")


@pytest.mark.parametrize(("deadline_ms", "wait_s"), [(120_000, 3), (1000, 0.5)])
def test_another_stack_s_function_is_used_after_half_of_a_short_deadline(
    deadline_ms, wait_s
) -> None:
    caller = DirectCallHarness(service="shop_web", deadline_ms=deadline_ms)
    caller.now += wait_s - 0.125
    caller.resolve(REPLICA_A)
    caller.receive(a_pong(function="blog_add"))
    caller.advance(0.12)
    assert caller.state is DirectCallState.SEEKING
    assert caller.advance(0.005)[-1] == caller.expected_send()


def test_an_alias_in_the_caller_s_own_stack_comes_before_that_of_another_stack() -> None:
    caller = DirectCallHarness(service="shop_web")
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.receive(a_pong(function="blog_sum", at=REPLICA_B), at=REPLICA_B)
    assert caller.receive(a_pong(function="shop_sum")) == [caller.expected_send()]


def test_an_alias_is_used_once_the_replicas_that_have_not_replied_have_timed_out() -> None:
    caller = DirectCallHarness()
    caller.resolve(REPLICA_B, REPLICA_A, REPLICA_C)
    caller.now += 0.5
    caller.receive(a_pong(function="sum"))
    assert caller.advance(0.5)[-1] == caller.expected_send()


@pytest.mark.parametrize(
    ("addresses", "code", "ending"),
    [
        ((), "function_not_found", "share a network"),
        ((REPLICA_A,), "deadline_exceeded", "its replicas: connecting"),
    ],
)
def test_a_call_that_finds_no_replica_says_what_it_has_seen(addresses, code, ending) -> None:
    caller = DirectCallHarness(deadline_ms=500)
    caller.resolve(*addresses)
    error = outcome(caller.advance(0.5))
    assert (error.code, ending in f"{error.message} {error.hint}") == (code, True)


# Addresses


def test_lookups_slow_down_by_half_each_time_and_start_over_when_a_replica_refuses() -> None:
    def delay_after_lookup() -> float:
        caller.resolve()
        return round(caller.machine.wakeup() - caller.now, 6)

    caller = seeking_call("busy")
    assert [delay_after_lookup() for _ in range(2)] == [0.045, 0.0675]
    caller.receive(a_pong())
    assert caller.resolve(REPLICA_B) == [], "no other replica is needed while one has the call"
    caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A]))
    assert delay_after_lookup() == 0.03


@pytest.mark.parametrize(
    ("cause", "avoided_s"),
    [
        (sent_call, 1),
        (lambda: running_call(idempotent=True), 1),
        (lambda: seeking_call("busy"), 0.03),
    ],
    ids=["failed to load", "lost", "silent"],
)
def test_an_address_that_has_failed_is_avoided_for_a_while(cause, avoided_s) -> None:
    caller = cause()
    if caller.state is DirectCallState.SENT:
        caller.receive(Error(id=ID, code="init_failed", message="no"))
    else:
        caller.advance(8 if caller.state is DirectCallState.RUNNING else 1.25)
    caller.now += avoided_s - 0.001
    assert ConnectTo(REPLICA_A) not in caller.resolve(REPLICA_A)
    caller.now += 0.002
    assert ConnectTo(REPLICA_A) in caller.resolve(REPLICA_A)


@pytest.mark.parametrize(
    "event", [ReceivedFrom(REPLICA_B, a_pong("failed", at=REPLICA_B)), DisconnectedFrom(REPLICA_B)]
)
def test_a_load_failure_is_final_once_a_slow_replica_has_failed_too_or_is_gone(event) -> None:
    caller = seeking_call("busy", "busy")
    caller.advance(1.25)
    caller.resolve(REPLICA_A, REPLICA_B)
    caller.now += 0.05
    caller.resolve(REPLICA_A, REPLICA_B)
    assert not [a for a in caller.receive(a_pong("failed")) if isinstance(a, EndWith)]
    assert outcome(caller.feed(event)).code == "init_failed"


def test_a_replica_that_has_refused_the_call_gets_it_again_once_it_is_idle() -> None:
    caller = sent_call()
    caller.receive(Busy(id=ID, session=SESSIONS[REPLICA_A]))
    assert caller.receive(a_pong()) == [caller.expected_send()]


def test_a_second_replica_may_refuse_an_idempotent_call_that_the_first_had_accepted() -> None:
    caller = running_call(idempotent=True)
    caller.advance(8)
    for address in (REPLICA_B, REPLICA_C):
        caller.resolve(address)
        assert caller.receive(a_pong(at=address), at=address) == [
            caller.expected_send(at=address, attempt=2)
        ]
        caller.receive(Busy(id=ID, session=SESSIONS[address]), at=address)


@pytest.mark.parametrize(
    "event",
    [
        ReceivedFrom(REPLICA_B, Bye(replica="b", session=SESSIONS[REPLICA_A])),
        ReceivedFrom(REPLICA_B, Error(id=ID, code="init_failed", message="no")),
        ConnectedTo(REPLICA_B),
    ],
)
def test_no_event_of_another_address_moves_a_call_that_was_sent(event) -> None:
    caller = sent_call("idle")
    caller.feed(event)
    assert caller.state is DirectCallState.SENT


def test_only_the_replica_s_own_connection_ends_a_reconnect() -> None:
    caller = sent_call("idle")
    caller.feed(DisconnectedFrom(REPLICA_A))
    for event in (
        ConnectedTo(REPLICA_B),
        DisconnectedFrom(REPLICA_B),
        ReceivedFrom(REPLICA_A, Accept(id=ID)),
    ):
        caller.feed(event)
    assert (caller.state, caller.advance(1)) == (DirectCallState.RECONNECTING, [])


def test_a_connection_that_breaks_again_is_retried_after_a_delay_until_the_first_deadline() -> None:
    caller = reconnecting_call(accepted=True)
    for event in (ConnectedTo(REPLICA_A), DisconnectedFrom(REPLICA_A)):
        actions = caller.feed(event)
    assert (actions, caller.machine.wakeup()) == ([], caller.now + RETRY_DELAY_S)
    assert ConnectTo(REPLICA_A) in caller.advance(RETRY_DELAY_S)
    assert caller.machine.wakeup() == 1000 + RECONNECT_TIMEOUT_S


def test_a_reconnect_restarts_the_heartbeat_timeout() -> None:
    caller = running_call()
    caller.advance(7.5)
    for event in (DisconnectedFrom(REPLICA_A), ConnectedTo(REPLICA_A)):
        caller.feed(event)
    assert caller.machine.wakeup() == caller.now + 8
