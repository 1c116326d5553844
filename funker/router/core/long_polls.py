"""Long polling: queries that wait for the next change. Pure.

A QUERY may carry the version that the client already has, and a timeout. The router replies as soon
as the version differs, or when the timeout expires.

- A function's topic (`TOPICS`) has a version only while it is being polled, so unwatched functions
  cost nothing.
- Each router starts its versions at a different number, so a client with another router's version
  gets an immediate reply.
- Replies on a topic are at least `MIN_REPLY_INTERVAL_S` apart, which coalesces the many changes of
  a busy function.
- The topic of all functions' status records which functions have changed, so that a reply can omit
  the others.
"""

from __future__ import annotations

import itertools
from collections import OrderedDict
from typing import NamedTuple

from funker.protocol.messages import Query
from funker.protocol.upstreams import PROBES_QUERY, UPSTREAMS_QUERY

#: `status` changes when replicas join or leave, and `calls` when calls finish.
TOPICS = ("status", "calls", UPSTREAMS_QUERY, PROBES_QUERY)
#: Minimum interval between replies on the same topic.
MIN_REPLY_INTERVAL_S = 0.1
#: Upper bound of a long poll's timeout.
MAX_LONG_POLL_S = 60.0
#: How long a topic without pending queries is kept.
IDLE_TOPIC_TTL_S = 10.0
#: Maximum number of pending long polls. Further queries get an immediate reply.
MAX_PENDING_POLLS = 10_000
#: Maximum number of changed functions to record. A client that has missed more gets all functions.
MAX_RECORDED_CHANGES = 1024
_ALL_STATUSES = ("status", "")


class PendingQuery(NamedTuple):
    peer: bytes
    query: Query
    #: When to reply even if nothing has changed.
    deadline: float


class _Topic:
    __slots__ = ("_changes", "_recorded_since", "pending", "replied_at", "version")

    def __init__(self, version: int) -> None:
        self.version = version
        self.replied_at = float("-inf")
        self.pending: list[PendingQuery] = []
        # The version of each function's last change, oldest first. Has all changes after the
        # version `_recorded_since`.
        self._changes: OrderedDict[str, int] = OrderedDict()
        self._recorded_since = version

    def record_change(self, function: str) -> None:
        """Record what the current version has changed. An empty name means all functions."""
        if not function:
            self._changes.clear()
            self._recorded_since = self.version
            return
        self._changes[function] = self.version
        self._changes.move_to_end(function)
        if len(self._changes) > MAX_RECORDED_CHANGES:
            _, self._recorded_since = self._changes.popitem(last=False)

    def changed_since(self, version: int) -> list[str] | None:
        if not self._recorded_since <= version <= self.version:
            return None
        changes = self._changes
        return [*itertools.takewhile(lambda name: changes[name] > version, reversed(changes))]

    def due_at(self) -> float:
        if not self.pending:
            return self.replied_at + IDLE_TOPIC_TTL_S
        if any(poll.query.seen != self.version for poll in self.pending):
            return self.replied_at + MIN_REPLY_INTERVAL_S
        return min(poll.deadline for poll in self.pending)


class LongPolls:
    """All topics. Times are seconds on a monotonic clock. `first` is the first version number."""

    def __init__(self, first: int) -> None:
        self._versions = itertools.count(first)
        # Keyed by topic and function. An empty function name means all functions.
        self._topics: dict[tuple[str, str], _Topic] = {}
        self._waiting = 0
        #: When to call `pop_ready` next.
        self.due_at = float("inf")

    def hold(self, peer: bytes, query: Query, now: float) -> bool:
        """Hold the query for `pop_ready`. Return False if it needs an immediate reply instead."""
        if not query.wait_ms or query.what not in TOPICS or self._waiting >= MAX_PENDING_POLLS:
            return False
        key = (query.what, query.function)
        if (topic := self._topics.get(key)) is None:
            topic = self._topics[key] = _Topic(next(self._versions))
        deadline = now + min(query.wait_ms / 1000, MAX_LONG_POLL_S)
        topic.pending.append(PendingQuery(peer, query, deadline))
        self._waiting += 1
        self.due_at = min(self.due_at, topic.due_at())
        return True

    def changed(self, what: str, function: str) -> None:
        """Record a change, which wakes the long polls for this function and for all functions."""
        if not self._topics:
            return
        for key in ((what, function), (what, "")):
            if (topic := self._topics.get(key)) is not None:
                topic.version = next(self._versions)
                self.due_at = min(self.due_at, topic.due_at())
                if key == _ALL_STATUSES:
                    topic.record_change(function)

    def changed_since(self, query: Query) -> list[str] | None:
        """Return the functions that changed since the version `seen`. None if it needs all."""
        if not query.changes or (query.what, query.function) != _ALL_STATUSES:
            return None
        topic = self._topics.get(_ALL_STATUSES)
        return None if topic is None else topic.changed_since(query.seen)

    def pop_ready(self, now: float) -> list[tuple[PendingQuery, int]]:
        """Remove and return the queries that are due for a reply, each with the reply's version."""
        ready = []
        for key, topic in list(self._topics.items()):
            may_reply = now >= topic.replied_at + MIN_REPLY_INTERVAL_S
            waiting = []
            for poll in topic.pending:
                has_changed = poll.query.seen != topic.version
                if poll.deadline <= now or (has_changed and may_reply):
                    ready.append((poll, topic.version))
                else:
                    waiting.append(poll)
            if len(waiting) < len(topic.pending):
                topic.pending = waiting
                topic.replied_at = now
            elif not waiting and now >= topic.replied_at + IDLE_TOPIC_TTL_S:
                del self._topics[key]
        self._waiting -= len(ready)
        self.due_at = min((topic.due_at() for topic in self._topics.values()), default=float("inf"))
        return ready
