"""Long polls: queries that wait until their reply changes or they time out."""

from __future__ import annotations

from funker.protocol.messages import Query
from funker.router.core.long_polls import (
    IDLE_TOPIC_TTL_S,
    MAX_LONG_POLL_S,
    MAX_PENDING_POLLS,
    MIN_REPLY_INTERVAL_S,
    LongPolls,
)

ANN, BOB = b"ann", b"bob"
FIRST = 1000


class Desk:
    """Long polls with a clock, and their answers: (peer, number, version)."""

    def __init__(self) -> None:
        self.now = 50.0
        self.long_polls = LongPolls(FIRST)

    def ask(self, peer: bytes = ANN, seen: int = 0, wait_s: float = 30.0, **fields: object) -> bool:
        values = {"number": 1, "what": "calls", "function": "add", **fields}
        query = Query(seen=seen, wait_ms=round(wait_s * 1000), **values)
        return self.long_polls.hold(peer, query, self.now)

    def answers(self) -> list[tuple[bytes, int]]:
        return [
            (question.peer, version) for question, version in self.long_polls.pop_ready(self.now)
        ]

    def seen(self, peer: bytes = ANN, **fields: object) -> int:
        """Return the version of an immediate answer."""
        assert self.ask(peer, **fields)  # type: ignore[arg-type]
        assert self.long_polls.due_at <= self.now
        ((who, version),) = self.answers()
        assert who == peer
        return version


def test_a_question_without_this_routers_version_is_answered_at_once() -> None:
    desk = Desk()
    version = desk.seen()
    assert version >= FIRST
    desk.now += MIN_REPLY_INTERVAL_S
    assert desk.seen(seen=7) == version


def test_a_question_with_the_latest_version_waits_for_a_change() -> None:
    desk = Desk()
    version = desk.seen()
    desk.now += 1
    assert desk.ask(seen=version)
    desk.long_polls.changed("calls", "mul")
    desk.long_polls.changed("status", "add")
    assert desk.long_polls.due_at > desk.now
    assert desk.answers() == []
    desk.long_polls.changed("calls", "add")
    assert desk.long_polls.due_at <= desk.now
    ((peer, newer),) = desk.answers()
    assert peer == ANN
    assert newer != version


def test_a_change_between_two_questions_isnt_missed() -> None:
    desk = Desk()
    version = desk.seen()
    desk.long_polls.changed("calls", "add")
    desk.now += MIN_REPLY_INTERVAL_S
    assert desk.seen(seen=version) != version


def test_a_question_without_a_function_hears_of_all_functions() -> None:
    desk = Desk()
    version = desk.seen(function="")
    desk.now += 1
    desk.ask(function="", seen=version)
    desk.ask(BOB, function="", seen=version)
    desk.long_polls.changed("calls", "mul")
    assert [peer for peer, _ in desk.answers()] == [ANN, BOB]


def test_without_news_a_question_is_answered_when_its_time_is_over() -> None:
    desk = Desk()
    version = desk.seen()
    assert desk.ask(seen=version, wait_s=2)
    assert desk.long_polls.due_at == desk.now + 2
    desk.now += 2
    assert desk.answers() == [(ANN, version)]
    assert desk.ask(seen=version, wait_s=1e6)
    assert desk.answers() == []
    assert desk.long_polls.due_at == desk.now + MAX_LONG_POLL_S


def test_many_changes_make_a_single_answer() -> None:
    desk = Desk()
    version = desk.seen()
    answered_at = desk.now
    for _ in range(5):
        desk.long_polls.changed("calls", "add")
    assert desk.ask(seen=version)
    assert desk.answers() == []
    assert desk.long_polls.due_at == answered_at + MIN_REPLY_INTERVAL_S
    desk.now = answered_at + MIN_REPLY_INTERVAL_S
    ((_, newest),) = desk.answers()
    assert desk.ask(seen=newest)
    desk.now += MIN_REPLY_INTERVAL_S
    assert desk.answers() == []


def test_other_questions_are_answered_at_once() -> None:
    desk = Desk()
    assert not desk.ask(wait_s=0)
    assert not desk.ask(what="call", id="1d" * 16)
    assert desk.long_polls.due_at == float("inf")


def test_nothing_grows_without_bounds() -> None:
    desk = Desk()
    version = desk.seen()
    desk.now += IDLE_TOPIC_TTL_S
    assert desk.answers() == []
    assert desk.long_polls.due_at == float("inf")
    assert desk.seen() != version
    assert all(desk.ask(function=str(n)) for n in range(MAX_PENDING_POLLS))
    assert not desk.ask()
    assert len(desk.answers()) == MAX_PENDING_POLLS
    assert desk.ask()
