"""How much a function is called, and how long its calls take: λ, S and R. Pure.

By Little's law λ·(S+R) replicas are busy or being replaced on average, which is what an autoscaler
needs to know. Every call adds samples, in O(1). Times are seconds on one monotonic clock, rates are
calls per second.

    λ   arrivals ÷ window, over the last 60 s and the last 6 s. A *sliding window counter* with
        buckets of 1 s: all whole seconds in the window, and a share of the second at its far end.
        (The windows are the stable and the panic window of Knative's autoscaler.) A window that
        began before the measurement is shortened to it, but not below 6 s, so that a new router
        doesn't report half of the load.
    S   from handing out a call to its outcome
    R   from the outcome of a one-shot replica to the READY of its replacement, which has the same
        NAME.SLOT in its name NAME.SLOT.TASK

    S and R are means with fading weights: m = Σ xᵢ·e^(-(t-tᵢ)/30 s) ÷ Σ e^(-(t-tᵢ)/30 s).
    The samples are 30 s old on average, as in a window of 60 s, but a function that is called once
    an hour has a mean as well.

Each attempt of a call counts, since each is work.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from math import exp, floor

from funker.protocol.status import BUCKETS_S

WINDOW = 60
FAST_WINDOW = 6
#: Seconds after which a sample's weight has fallen to 1/e.
FADE_S = 30.0
#: Seconds within which a replacement joins; a later replica means that the function was scaled down
#: and up. And how many replicas without a replacement are remembered.
RECYCLE_MAX_S, DEPARTURES = 30.0, 10_000


class Rate:
    """Events per second over windows that end now."""

    __slots__ = ("_counts", "_second", "_since")

    def __init__(self, since: float) -> None:
        """`since` is the start of the measurement."""
        self._since = since
        self._second = floor(since)
        # Events by second, modulo the length: a window, and the second at its far end.
        self._counts = [0] * (WINDOW + 1)

    def note(self, now: float, number: int = 1) -> None:
        second = int(now)
        if second != self._second:
            self._advance(second)
        self._counts[second % (WINDOW + 1)] += number

    def over(self, window: int, now: float) -> float:
        """Return the events per second in the last `window` seconds, at most `WINDOW`."""
        second = floor(now)
        self._advance(second)
        counts = self._counts
        size = WINDOW + 1
        whole = sum(counts[(second - back) % size] for back in range(window))
        inside = 1 - (now - second)
        seen = whole + inside * counts[(second - window) % size]
        return seen / min(window, max(now - self._since, FAST_WINDOW))

    def _advance(self, second: int) -> None:
        for between in range(max(self._second + 1, second - WINDOW), second + 1):
            self._counts[between % (WINDOW + 1)] = 0
        self._second = max(second, self._second)


class Mean:
    __slots__ = ("_at", "_sum", "_weight")

    def __init__(self) -> None:
        self._at = 0.0
        # Both as of `_at`. They fade alike, so their ratio stays until the next sample.
        self._sum = self._weight = 0.0

    def add(self, value: float, now: float, number: int = 1) -> None:
        fading = exp((self._at - now) / FADE_S) if self._weight else 0.0
        self._sum = self._sum * fading + value * number
        self._weight = self._weight * fading + number
        self._at = now

    @property
    def value(self) -> float | None:
        return self._sum / self._weight if self._weight else None


class Histogram:
    __slots__ = ("counts", "sum")

    def __init__(self) -> None:
        #: Samples by their smallest bucket in `BUCKETS_S`, and in the last place all longer
        #: samples.
        self.counts = [0] * (len(BUCKETS_S) + 1)
        self.sum = 0.0

    def add(self, seconds: float, number: int = 1) -> None:
        self.counts[bisect_left(BUCKETS_S, seconds)] += number
        self.sum += seconds * number

    def to_json(self) -> dict[str, object]:
        return {"counts": self.counts, "sum": round(self.sum, 6)}


class DemandMeter:
    __slots__ = ("_departures", "_places", "_rate", "last_at", "recycle", "recycles", "service")

    def __init__(self, since: float) -> None:
        self._rate = Rate(since)
        #: When the last call came; None: never.
        self.last_at: float | None = None
        #: S and R.
        self.service = Mean()
        self.recycle = Mean()
        self.recycles = Histogram()
        # When replicas without a replacement left, by place, and all of them in order.
        self._places: dict[str, deque[float]] = {}
        self._departures: deque[tuple[float, str]] = deque()

    def arrived(self, now: float, number: int = 1) -> None:
        """`number`: 0 for a visit, whose requests are counted later."""
        self.last_at = now
        self._rate.note(now, number)

    def rate(self, window: int, now: float) -> float:
        return self._rate.over(window, now)

    def departed(self, replica: str, now: float) -> None:
        """A replica has answered the only call of its life."""
        place = _place(replica)
        self._forget(now)
        self._departures.append((now, place))
        self._places.setdefault(place, deque()).append(now)

    def joined(self, replica: str, now: float) -> None:
        """A replica has joined, perhaps as a replacement."""
        self._forget(now)
        place = _place(replica)
        waiting = self._places.get(place)
        if waiting:
            taken = now - waiting.popleft()
            self.recycle.add(taken, now)
            self.recycles.add(taken)
            if not waiting:
                del self._places[place]

    def _forget(self, now: float) -> None:
        departures = self._departures
        while departures and (
            departures[0][0] < now - RECYCLE_MAX_S or len(departures) >= DEPARTURES
        ):
            at, place = departures.popleft()
            waiting = self._places.get(place)
            if waiting and waiting[0] <= at:
                waiting.popleft()
                if not waiting:
                    del self._places[place]


def _place(replica: str) -> str:
    """Return NAME.SLOT of NAME.SLOT.TASK. Names without dots share one place."""
    return replica.rpartition(".")[0]
