"""Compares promises with deeds. Does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from tests.faults.ledger import Started
from tests.journeys.day.ledger import Fault, Promise, Said, Trouble

#: For how many seconds from its beginning a trouble may cost users an answer, as
#: docs/internals/faults.md and protocol.md allow. All other troubles cost nothing. A lost node
#: returns after 30 s, and the engines may then choose another leader. A drained node's gateway and
#: web servers move.
COSTS = {"gateway": 5.0, "agent": 15.0, "drain": 45.0, "gateways": 45.0, "node": 100.0}
#: Seconds until `funker ls` has to say that calls fail, and that they don't fail any more.
SAID_S = 60.0
#: `funker ls` shows the calls of so many seconds. A new router hears of earlier ones a bit later.
RECENT_S, FORGETS = 390.0, ("router", "agent", "node", "gateways")


def judge(
    promises: Sequence[Promise], runs: Iterable[Started], troubles: Sequence[Trouble]
) -> Iterator[Fault]:
    """Yield each promise that was broken."""
    done = Counter(run.key for run in runs)
    for promise in promises:
        count, wanted = done.pop(promise.key, 0), promise.runs or 0
        lasted = f"after {promise.ended - promise.at:.1f} s"
        if count > wanted and not promise.idempotent:
            says = f"{promise.key} ran {count} times, not {wanted}"
            yield Fault(promise.at, promise.user, "doubled", says)
        if promise.error:
            if not _is_allowed(promise.at, promise.ended, troubles):
                says = f"{promise.key}, {lasted}: {promise.error}"
                yield Fault(promise.ended, promise.user, "cut off", says)
        elif count < wanted:
            says = f"{promise.key} ran {count} times, not {wanted}"
            yield Fault(promise.at, promise.user, "lost", says)
    for key in done:
        yield Fault(0.0, key.rpartition("-")[0], "doubled", f"nobody asked for {key}")


def judge_said(
    said: Sequence[Said],
    troubles: Sequence[Trouble],
    faults: Sequence[Fault],
    owners: Mapping[str, str],
) -> Iterator[Fault]:
    """Yield when `funker ls` said something wrong about a function, once for each time.

    `owners` has the user of each function. After a fault of this user, `funker ls` may complain.
    """
    before: dict[str, str] = {}
    for sample in said:
        now = {}
        restarted = any(
            trouble.kind in FORGETS and 0 <= sample.at - trouble.began < SAID_S
            for trouble in troubles
        )
        for name, (level, says) in sample.problems.items():
            ails = [
                trouble
                for trouble in troubles
                if trouble.target == name and trouble.began <= sample.at <= trouble.ended + SAID_S
            ]
            broken = any(
                fault.user == owners.get(name) and 0 <= sample.at - fault.at < RECENT_S
                for fault in faults
            )
            if any(one.began + SAID_S < sample.at < one.ended for one in ails):
                if not says and not restarted:
                    now[name] = "calls fail, and `funker ls` says nothing"
            elif level == "bad" and not (
                ails or broken or _is_allowed(sample.at - RECENT_S, sample.at, troubles)
            ):
                now[name] = f"nothing is wrong, and `funker ls` says: {says}"
        for name in now.keys() - before.keys():
            yield Fault(sample.at, "funker-ls", "wrong", f"{name}: {now[name]}")
        before = now


def _is_allowed(began: float, ended: float, troubles: Iterable[Trouble]) -> bool:
    """Whether a trouble explains an error between these times."""
    return any(
        began - COSTS[trouble.kind] <= trouble.began <= ended
        for trouble in troubles
        if trouble.kind in COSTS
    )
