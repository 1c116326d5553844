"""Tells the job service how many jobs each function can take, and records its backlogs. Pure.

- A job service process gets the slots that its jobs occupy, plus those that are free. Slots with
  other calls don't count, so jobs wait in the store instead of the queue.
- A function with a replica always gets one job, which waits for its turn (see `state.job_load`).
- A function without replicas gets none. Its backlog counts as queued calls, so replicas start.
  If they can't load the handler, the job service learns why, and for how long.
- A backlog doesn't count until the job service has left out the jobs that wait for the rate.
- If the next job can only fail, it is let through to get its error, and starts no replica.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from funker.names.canaries import canary_of
from funker.protocol.errors import FunctionNotFound
from funker.protocol.messages import Error
from funker.router.core.functions.function_lookup import FunctionLookup
from funker.router.core.scheduling.scheduler import Scheduler
from funker.router.core.state.job_load import LOOKAHEAD_S
from funker.router.core.state.open_calls import OpenCall, Phase
from funker.router.core.state.replicas import FunctionPool, Replicas
from funker.telemetry.job_backlog import Backlog, JobCapacity

#: Upper bound of a function's lookahead, unless it has more slots. A larger one wouldn't save the
#: job service more commits.
MAX_LOOKAHEAD = 64


class JobCapacities:
    def __init__(self, *, replicas: Replicas, lookup: FunctionLookup, scheduler: Scheduler) -> None:
        self._replicas = replicas
        self._lookup = lookup
        self._scheduler = scheduler

    def on_report(
        self, peer: bytes, calls: Iterable[OpenCall], backlogs: Mapping[str, Backlog], now: float
    ) -> dict[str, JobCapacity]:
        """Record the backlogs of a job service process with these open calls."""
        dequeued: Counter[str] = Counter()
        stalled: Counter[str] = Counter()
        for call in calls:
            if call.is_background and call.phase not in (Phase.QUEUED, Phase.COMPLETED):
                dequeued[call.message.function] += 1
                if call.phase is Phase.RETRYING or now > (call.sent_at or 0.0) + LOOKAHEAD_S:
                    stalled[call.message.function] += 1
        return {
            name: self._capacity(peer, name, backlog, dequeued[name], stalled[name], now)
            for name, backlog in backlogs.items()
        }

    def _capacity(
        self, peer: bytes, name: str, backlog: Backlog, dequeued: int, stalled: int, now: float
    ) -> JobCapacity:
        """`stalled` of the `dequeued` calls aren't about to free a slot."""
        function = self._lookup.resolve(name, peer, "", backlog.caller, now)
        if isinstance(function, Error):
            # Calls to an unknown name wait for the next catalogue, and then fail together.
            is_unknown = function.code == FunctionNotFound.code
            return JobCapacity(dequeued + 1, MAX_LOOKAHEAD if is_unknown else 0)
        pool = self._replicas.pool(function)
        canary = self._replicas.pools.get(canary_of(function))
        pools = [pool, canary] if canary is not None and canary.policy.share else [pool]
        free = sum(map(_free_slots, pools))
        rate = pool.policy.job_rate
        self._record_backlog(pool, backlog if rate in ("", backlog.rate) else Backlog(), free, now)
        if (error := self._scheduler.loading_error(pool, now)) is not None:
            refused = pool.refused_replica()
            outage_s = int(now - (refused.joined_at if refused else pool.load_failures.since))
            return JobCapacity(
                dequeued + free, rate=rate, load_error=error.message, load_error_age_s=outage_s
            )
        slots = dequeued + free
        lookahead = _lookahead(pool, slots - stalled)
        if len(pool.replicas) > pool.draining and not (free or lookahead or dequeued):
            lookahead = 1
        return JobCapacity(slots, lookahead, rate)

    def _record_backlog(self, pool: FunctionPool, backlog: Backlog, free: int, now: float) -> None:
        # If quick jobs leave slots free, they wait for the job service, and not for replicas.
        is_idle = free > 0 and pool.jobs.lookahead_per_slot > 0
        jobs = 0 if is_idle else max(0, backlog.jobs - free)
        has_grown = jobs > pool.jobs.backlog
        pool.jobs.record_backlog(jobs, backlog.age_s, now)
        if has_grown:
            self._scheduler.record_demand(pool)


def _free_slots(pool: FunctionPool) -> int:
    free = sum(replica.free for replica in pool.free.values())
    return int(max(0, min(free, pool.spare_concurrency)))


def _lookahead(pool: FunctionPool, slots: int) -> int:
    """Return how many jobs may be queued for these slots, which are free or soon will be."""
    if pool.is_one_shot:
        return 0  # however quick a job is, the next one waits for a new container
    return min(int(slots * pool.jobs.lookahead_per_slot), max(MAX_LOOKAHEAD, slots))
