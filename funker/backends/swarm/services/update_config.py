"""The `UpdateConfig` of functions' services: the parallelism and order of a rolling update."""

from __future__ import annotations

from funker.backends.swarm.engine.objects import UpdateConfig

#: The default rolling update.
UPDATE: UpdateConfig = {
    # With more at a time, starting replicas would compete for the engine.
    "Parallelism": 4,
    "Delay": 0,
    # A one-shot replica that exits after its call during the update would count as a failure.
    "FailureAction": "continue",
    "MaxFailureRatio": 0,
    # New replicas start before old ones stop, so that there is no downtime.
    "Order": "start-first",
}
#: For a swarm that lacks the capacity to run two versions side by side.
UPDATE_IN_PLACE = UPDATE | {"Parallelism": 1, "Order": "stop-first"}
#: Stops all old replicas at once, for rollbacks and for `--update-order stop-first`.
UPDATE_AT_ONCE = UPDATE | {"Parallelism": 0, "Order": "stop-first"}
