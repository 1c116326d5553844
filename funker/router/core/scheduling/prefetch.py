"""Prefetching: sends a busy replica its next calls before its slot is free. Pure.

Without it, a replica with one slot is idle for a round trip to the router after each call, and each
process on the way wakes up for every single message. For a handler that takes less time than that
round trip, this halves the throughput.

- The router prefetches only when a replica has just reported an outcome, and only as many calls as
  the replica should finish within `PREFETCH_WINDOW_S`. So a replica that is stuck gets none.
- A prefetched call is dispatched like any other: it is in the dispatch log, and it may have run if
  the replica is lost. If it can't start soon, the replica returns it with BUSY.
- Prefetched calls count as queued in a function's status.
"""

from __future__ import annotations

import math

from funker.router.core.fast_codec import read_stats
from funker.router.core.state.open_calls import OpenCall
from funker.router.core.state.replicas import Replica

#: How long a prefetched call is expected to wait in the replica, at most.
PREFETCH_WINDOW_S = 0.01
#: Stands for a run time that the replica has rounded to 0 ms.
MIN_SLOT_TIME_S = 0.00025
#: Larger bodies stay in the router, because a returned call crosses the network again.
MAX_PREFETCH_BODY_BYTES = 64 * 1024


def prefetch_count(replica: Replica) -> int:
    """Return how many more calls the replica should get, in addition to the ones that it has."""
    pool = replica.pool
    service_s = pool.demand.service.value
    if not replica.running or replica.draining or not replica.accepted or service_s is None:
        return 0
    if replica.is_ejected:
        return 0
    if pool.spare_concurrency < math.inf or pool.deadlock is not None:
        return 0  # for a concurrency limit or a deadlock, the router decides when each call starts
    limit = replica.ready.prefetch
    if limit * service_s > PREFETCH_WINDOW_S:
        limit = int(PREFETCH_WINDOW_S / service_s)
    fair_share = -(-(len(pool.queue) + pool.inflight) // len(pool.replicas))  # rounded up
    return min(replica.slots + limit, fair_share) - len(replica.running)


def slot_time_s(result_header: bytes, round_trip_s: float) -> float:
    """Return the service time of a call: how long it ran, according to its replica.

    The round trip would make the autoscaler add replicas for time that a busy replica doesn't
    spend. On a busy machine, these lengthen the round trip even more.
    """
    run_ms = read_stats("times", result_header).get("run")
    return round_trip_s if run_ms is None else max(run_ms / 1000, MIN_SLOT_TIME_S)


def may_prefetch(call: OpenCall, replica: Replica, now: float) -> bool:
    """Return whether the call may wait in the replica instead of the queue.

    A job may not, because a job that is lost with its replica needs an operator's decision.
    """
    message = call.message
    if call.is_background or message.upload or message.visit or message.probe:
        return False
    return (
        call.body_size <= min(MAX_PREFETCH_BODY_BYTES, replica.max_body)
        and not call.pending_queries
        and call.caller.is_attached(now)
    )
