"""When a call goes through the router, and when it falls back to a direct call."""

from __future__ import annotations

import threading
from typing import Any, cast

import pytest

from funker.client.transport.fallback import RoutedOrDirect
from funker.client.transport.threaded import Routed
from funker.protocol.messages import Call, Error, Message, Result

CALL = Call(id="1d" * 16, function="add", deadline_ms=10_000, body=b"{}")
NO_ROUTER = Error(
    id=CALL.id, code="router_unavailable", message="no router", hint="up?", retry_safe=True
)


class FakeTransport:
    """Returns given outcomes, and records calls."""

    def __init__(self, outcome: Message) -> None:
        self.outcome = outcome
        self.calls: list[tuple[Call, threading.Event | None]] = []

    def run(self, call: Call, *, cancel: threading.Event | None = None):
        self.calls.append((call, cancel))
        return self.outcome

    def begin(self, call: Call, *, cancel: threading.Event | None = None, **_: object):
        return self.run(call, cancel=cancel)


def run(
    routed_outcome: Message, direct_outcome: Message, call: Call = CALL
) -> tuple[Message, FakeTransport, threading.Event]:
    transport = RoutedOrDirect(cast(Routed, FakeTransport(routed_outcome)), max_body=1000)
    direct = FakeTransport(direct_outcome)
    transport._direct = cast(Any, direct)
    cancel = threading.Event()
    return transport.run(call, cancel=cancel), direct, cancel


@pytest.mark.parametrize(
    "outcome",
    [
        Result(id=CALL.id),
        NO_ROUTER.replace(retry_safe=False),
        NO_ROUTER.replace(code="unauthorized"),
        NO_ROUTER.replace(code="cancelled"),
        NO_ROUTER.replace(code="queue_full"),
        NO_ROUTER.replace(code="function_not_found"),
        NO_ROUTER.replace(code="deadline_exceeded"),
    ],
    ids=lambda outcome: getattr(outcome, "code", "result"),
)
def test_the_router_s_outcome_is_final(outcome: Message) -> None:
    returned, direct, _ = run(outcome, Result(id=CALL.id, body=b"direct"))
    assert returned is outcome
    assert direct.calls == []


def test_a_call_that_no_router_has_goes_directly_with_the_rest_of_its_deadline() -> None:
    result = Result(id=CALL.id, body=b"direct")
    returned, direct, cancel = run(NO_ROUTER, result)
    assert returned is result
    ((call, passed_on),) = direct.calls
    assert passed_on is cancel
    assert call.deadline_ms is not None
    assert 9_000 < call.deadline_ms <= 10_000
    assert call.replace(deadline_ms=10_000) == CALL


def test_a_call_without_a_deadline_has_the_rest_of_the_default() -> None:
    _, direct, _ = run(NO_ROUTER, Result(id=CALL.id), CALL.replace(deadline_ms=None))
    ((call, _),) = direct.calls
    assert call.deadline_ms == pytest.approx(120_000, abs=1000)


def test_a_call_of_a_platform_function_never_goes_directly() -> None:
    returned, direct, _ = run(NO_ROUTER, Result(id=CALL.id), CALL.replace(function="funker.fleet"))
    assert returned is NO_ROUTER
    assert direct.calls == []


def test_a_call_after_its_deadline_isn_t_sent() -> None:
    returned, direct, _ = run(NO_ROUTER, Result(id=CALL.id), CALL.replace(deadline_ms=0))
    assert returned is NO_ROUTER
    assert direct.calls == []


def test_a_name_that_isnt_found_directly_doesnt_hide_that_the_router_is_gone() -> None:
    missing = Error(
        id=CALL.id, code="function_not_found", message="no function 'add'", hint="name?",
        retry_safe=True,
    )  # fmt: skip
    returned, _, _ = run(NO_ROUTER, missing)
    assert returned == NO_ROUTER.replace(
        message="no router; and directly: no function 'add'", hint="up?; name?"
    )


def test_a_direct_call_without_a_free_replica_says_why_it_was_direct() -> None:
    late = Error(id=CALL.id, code="deadline_exceeded", message="none free", retry_safe=True)
    returned, _, _ = run(NO_ROUTER, late)
    assert returned == late.replace(message="none free (called directly: no router)")


@pytest.mark.parametrize(
    "outcome",
    [
        Error(id=CALL.id, code="deadline_exceeded", message="it ran", retry_safe=False),
        Error(id=CALL.id, code="init_failed", message="no module", retry_safe=True),
        Error(id=CALL.id, code="function_error", message="ValueError"),
        Error(id=CALL.id, code="cancelled", message="cancelled", retry_safe=True),
    ],
    ids=lambda outcome: outcome.code,
)
def test_a_replica_s_outcome_of_a_direct_call_is_final(outcome: Error) -> None:
    returned, _, _ = run(NO_ROUTER, outcome)
    assert returned is outcome
