"""Load shedding: rejects queued calls that can't start before their deadline. Pure.

Once a call has used half of its time, the queue's throughput predicts whether it will start in
time. If not, the call fails early instead of waiting for its deadline.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import inf

from funker.protocol.messages import Error
from funker.router.core.state.liveness import SWEEP_INTERVAL_S
from funker.router.core.state.open_calls import MAX_RUN_TIME_FRACTION, OpenCall
from funker.router.core.state.replicas import FunctionPool


def calls_to_shed(pools: Iterable[FunctionPool], now: float) -> Iterator[tuple[OpenCall, Error]]:
    """Yield the queued calls that can't start in time, each with its error.

    Halfway to the deadline, the estimate allows for throughput to double as replicas are added.
    Towards the deadline, it converges on the current throughput.
    """
    for pool in [pool for pool in pools if now >= pool.sheddable_at]:
        pool.sheddable_at = inf
        run_s = (pool.demand.service.value or 0.0) + SWEEP_INTERVAL_S
        ahead = 0
        for call in list(pool.queue.foreground()):
            if pool.sheddable_at > now:
                pool.sheddable_at = min(pool.sheddable_at, call.sheddable_at)
            waited = now - call.queued_at
            served = pool.queue.served - call.served_before
            remaining = call.deadline - now
            remaining -= min(run_s, (waited + remaining) * MAX_RUN_TIME_FRACTION)
            can_estimate = served > 0 and waited > remaining
            if can_estimate and ahead * waited / served >= remaining * (1 + remaining / waited):
                yield call, overload_error(call, pool, now)
            else:
                ahead += 1


def overload_error(call: OpenCall, pool: FunctionPool, now: float) -> Error:
    served = pool.queue.served - call.served_before
    waited = now - call.queued_at
    message = (
        f"{pool.function}: too many calls are queued; {served} have started in {waited:.3g} s, and "
        "this call can't start before its deadline"
    )
    hint = "reduce the call rate, add replicas (`funker scale`), or raise the deadline"
    return queue_full_error(call, message, hint)


def queue_full_error(call: OpenCall, message: str, hint: str) -> Error:
    """Return a `queue_full` error for the call."""
    return Error(
        id=call.id,
        code="queue_full",
        message=message,
        hint=hint,
        function=call.message.function,
        retry_safe=not call.may_have_started,
    )
