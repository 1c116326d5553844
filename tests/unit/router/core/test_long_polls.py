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

CALLER, OTHER_CALLER = b"ann", b"bob"
FIRST_VERSION = 1000


class LongPollHarness:
    """Long polls with a fake clock. `replies` returns (peer, version) pairs."""

    def __init__(self) -> None:
        self.now = 50.0
        self.long_polls = LongPolls(FIRST_VERSION)

    def poll(
        self, peer: bytes = CALLER, seen: int = 0, wait_s: float = 30.0, **fields: object
    ) -> bool:
        values = {"number": 1, "what": "calls", "function": "add", **fields}
        query = Query(seen=seen, wait_ms=round(wait_s * 1000), **values)
        return self.long_polls.hold(peer, query, self.now)

    def replies(self) -> list[tuple[bytes, int]]:
        return [(poll.peer, version) for poll, version in self.long_polls.pop_ready(self.now)]

    def poll_version(self, peer: bytes = CALLER, **fields: object) -> int:
        """Poll, and return the version of the immediate reply."""
        assert self.poll(peer, **fields)  # type: ignore[arg-type]
        assert self.long_polls.due_at <= self.now
        ((replied_to, version),) = self.replies()
        assert replied_to == peer
        return version


def test_a_poll_without_this_router_s_version_returns_at_once() -> None:
    polls = LongPollHarness()
    version = polls.poll_version()
    assert version >= FIRST_VERSION
    polls.now += MIN_REPLY_INTERVAL_S
    assert polls.poll_version(seen=7) == version


def test_a_poll_with_the_latest_version_waits_for_a_change() -> None:
    polls = LongPollHarness()
    version = polls.poll_version()
    polls.now += 1
    assert polls.poll(seen=version)
    polls.long_polls.changed("calls", "mul")
    polls.long_polls.changed("status", "add")
    assert polls.long_polls.due_at > polls.now
    assert polls.replies() == []
    polls.long_polls.changed("calls", "add")
    assert polls.long_polls.due_at <= polls.now
    ((peer, newer),) = polls.replies()
    assert peer == CALLER
    assert newer != version


def test_a_change_between_two_polls_isnt_missed() -> None:
    polls = LongPollHarness()
    version = polls.poll_version()
    polls.long_polls.changed("calls", "add")
    polls.now += MIN_REPLY_INTERVAL_S
    assert polls.poll_version(seen=version) != version


def test_a_poll_without_a_function_returns_on_a_change_of_any_function() -> None:
    polls = LongPollHarness()
    version = polls.poll_version(function="")
    polls.now += 1
    polls.poll(function="", seen=version)
    polls.poll(OTHER_CALLER, function="", seen=version)
    polls.long_polls.changed("calls", "mul")
    assert [peer for peer, _ in polls.replies()] == [CALLER, OTHER_CALLER]


def test_a_poll_without_a_change_returns_at_its_timeout() -> None:
    polls = LongPollHarness()
    version = polls.poll_version()
    assert polls.poll(seen=version, wait_s=2)
    assert polls.long_polls.due_at == polls.now + 2
    polls.now += 2
    assert polls.replies() == [(CALLER, version)]
    assert polls.poll(seen=version, wait_s=1e6)
    assert polls.replies() == []
    assert polls.long_polls.due_at == polls.now + MAX_LONG_POLL_S


def test_many_changes_cause_a_single_reply() -> None:
    polls = LongPollHarness()
    version = polls.poll_version()
    replied_at = polls.now
    for _ in range(5):
        polls.long_polls.changed("calls", "add")
    assert polls.poll(seen=version)
    assert polls.replies() == []
    assert polls.long_polls.due_at == replied_at + MIN_REPLY_INTERVAL_S
    polls.now = replied_at + MIN_REPLY_INTERVAL_S
    ((_, newest),) = polls.replies()
    assert polls.poll(seen=newest)
    polls.now += MIN_REPLY_INTERVAL_S
    assert polls.replies() == []


def test_queries_that_cannot_wait_are_not_held() -> None:
    polls = LongPollHarness()
    assert not polls.poll(wait_s=0)
    assert not polls.poll(what="call", id="1d" * 16)
    assert polls.long_polls.due_at == float("inf")


def test_idle_topics_expire_and_pending_polls_are_limited() -> None:
    polls = LongPollHarness()
    version = polls.poll_version()
    polls.now += IDLE_TOPIC_TTL_S
    assert polls.replies() == []
    assert polls.long_polls.due_at == float("inf")
    assert polls.poll_version() != version
    assert all(polls.poll(function=str(n)) for n in range(MAX_PENDING_POLLS))
    assert not polls.poll()
    assert len(polls.replies()) == MAX_PENDING_POLLS
    assert polls.poll()
