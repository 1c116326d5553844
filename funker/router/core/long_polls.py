"""Questions that wait for the next change. Pure.

A QUERY may name the version of the answer that the asker has, and how long to wait. The router
answers once there is another version, or when the time is over. So nobody needs to poll.

- A function's topic (`TOPICS`) has a version only while somebody asks, so other functions cost
  nothing.
- Versions start at a number of the router's own. An asker with another router's version gets an
  answer at once.
- Answers on one topic are at least `PAUSE_S` apart, since many calls of a busy function end
  together.
"""

from __future__ import annotations

import itertools
from typing import NamedTuple

from funker.protocol.messages import Query

#: `status`: replicas join or leave. `calls`: calls end.
TOPICS = ("status", "calls")
#: Seconds between two answers on one topic, at least.
PAUSE_S = 0.1
#: Longest wait of a question, and how long a topic without questions is remembered, in seconds.
WAIT_S, FORGET_S = 60.0, 10.0
#: How many questions may wait. The router answers all others at once.
QUESTIONS = 10_000


class Question(NamedTuple):
    peer: bytes
    query: Query
    #: When to answer without any change.
    until: float


class _Topic:
    __slots__ = ("answered_at", "questions", "version")

    def __init__(self, version: int) -> None:
        self.version = version
        self.answered_at = float("-inf")
        self.questions: list[Question] = []

    def due_at(self) -> float:
        if not self.questions:
            return self.answered_at + FORGET_S
        if any(question.query.seen != self.version for question in self.questions):
            return self.answered_at + PAUSE_S
        return min(question.until for question in self.questions)


class LongPolls:
    """All topics. Times are seconds on any one monotonic clock. `first` is the first version."""

    def __init__(self, first: int) -> None:
        self._versions = itertools.count(first)
        # By topic and function. An empty name stands for all functions.
        self._topics: dict[tuple[str, str], _Topic] = {}
        self._waiting = 0
        #: When to call `answerable` next.
        self.due_at = float("inf")

    def ask(self, peer: bytes, query: Query, now: float) -> bool:
        """Keep the question for `answerable`. Return False if the answer is due at once."""
        if not query.wait_ms or query.what not in TOPICS or self._waiting >= QUESTIONS:
            return False
        key = (query.what, query.function)
        if (topic := self._topics.get(key)) is None:
            topic = self._topics[key] = _Topic(next(self._versions))
        until = now + min(query.wait_ms / 1000, WAIT_S)
        topic.questions.append(Question(peer, query, until))
        self._waiting += 1
        self.due_at = min(self.due_at, topic.due_at())
        return True

    def changed(self, what: str, function: str) -> None:
        """Note a change. Questions about the function, and about all functions, get an answer."""
        if not self._topics:
            return
        for key in ((what, function), (what, "")):
            if (topic := self._topics.get(key)) is not None:
                topic.version = next(self._versions)
                self.due_at = min(self.due_at, topic.due_at())

    def answerable(self, now: float) -> list[tuple[Question, int]]:
        """Return the questions to answer now, each with the version of the answer."""
        found = []
        for key, topic in list(self._topics.items()):
            may_answer = now >= topic.answered_at + PAUSE_S
            waiting = []
            for question in topic.questions:
                is_news = question.query.seen != topic.version
                if question.until <= now or (is_news and may_answer):
                    found.append((question, topic.version))
                else:
                    waiting.append(question)
            if len(waiting) < len(topic.questions):
                topic.questions = waiting
                topic.answered_at = now
            elif not waiting and now >= topic.answered_at + FORGET_S:
                del self._topics[key]
        self._waiting -= len(found)
        self.due_at = min((topic.due_at() for topic in self._topics.values()), default=float("inf"))
        return found
