"""How an update replaces a function's replicas: how many at a time, and in which order."""

from __future__ import annotations

UPDATE = {
    # More replicas at a time would compete for the engine.
    "Parallelism": 4,
    "Delay": 0,
    # A replica that ends after a call during the update would count as failed.
    "FailureAction": "continue",
    "MaxFailureRatio": 0,
    # New replicas are up before old replicas stop, so that calls go on.
    "Order": "start-first",
}
#: An update without room for two versions.
UPDATE_IN_PLACE = UPDATE | {"Parallelism": 1, "Order": "stop-first"}
#: An update that stops all old replicas together, so that no more calls start in the old version.
UPDATE_AT_ONCE = UPDATE | {"Parallelism": 0, "Order": "stop-first"}
