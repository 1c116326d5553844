"""A web app whose payments fail, with an hour of history."""

from __future__ import annotations

import contextlib
import json
import random
import textwrap
import time

from funker.jobs.history.replica_store import ReplicaStore
from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store import Store
from funker.telemetry.replica_counts import ReplicaChange
from funker.telemetry.rollups import MINUTE_S, Rollup, bucket_of
from tests.integration.dashboard.shop import Shop
from tests.ports import free_port

NAME = "storefront"
SERVER = r"""
    import os
    import time
    from wsgiref.simple_server import make_server

    def app(environ, start_response):
        path = environ["PATH_INFO"]
        if path.endswith("/pay"):
            print(f"\x1b[31mERROR\x1b[0m <b>card declined</b> for {path}", flush=True)
        time.sleep(0.3 if path == "/search" else 0)
        start_response("500 Failed" if path.endswith("/pay") else "200 OK", [])
        return [b""]

    make_server("127.0.0.1", int(os.environ["PORT"]), app).serve_forever()
"""
#: Minutes since the payments began to fail.
BROKEN_FOR_MINUTES = 18
#: Minutes ago, and the replica count from then on.
SCALING = ((52, 2), (41, 3), (33, 5), (24, 4), (12, 2), (5, 1))


def deploy(shop: Shop) -> None:
    source = shop.machine.write("", NAME, app_py=textwrap.dedent(SERVER))
    options = ("--public", "--port", str(free_port()), "--command", "python3 app.py")
    shop.machine.funker.ok("deploy", source, *options)


def write_history(shop: Shop) -> None:
    """Make the app an hour old, and store its metrics for that hour. Restarts the controller."""
    machine, now = shop.machine, time.time()
    machine.down()
    file = machine.state.functions / f"{NAME}.json"
    file.write_text(json.dumps({**json.loads(file.read_text()), "created": now - 2 * 3600}))
    counts = [1, *(count for _, count in SCALING)]
    changes = [
        ReplicaChange(NAME, now - ago * MINUTE_S, before, after)
        for before, (ago, after) in zip(counts, SCALING, strict=False)
    ]
    rng = random.Random(7)
    with contextlib.closing(Store(str(machine.state.jobs))) as store:
        ReplicaStore(store).add(changes)
        RollupStore(store).add([_rollup(rng, now, ago) for ago in range(1, 61)], "past")
    machine.backend.up({})


def _rollup(rng: random.Random, now: float, ago: int) -> Rollup:
    replicas = next((count for since, count in reversed(SCALING) if ago <= since), 1)
    calls = round(rng.gauss(400, 30) * (replicas + 1))
    payments, searches = calls // 12, calls // 8
    failed_payments = payments if ago <= BROKEN_FOR_MINUTES else 0
    failed_searches = int(rng.random() < 0.1 and ago <= BROKEN_FOR_MINUTES)
    errors = failed_payments + failed_searches
    redirects, missing = calls // 10, calls // 25
    statuses = {"3xx": redirects, "4xx": missing, "5xx": errors}
    statuses["2xx"] = calls - sum(statuses.values())
    paths = {
        "POST /cart/:id/pay": (payments, failed_payments, 140 * payments),
        "GET /search": (searches, failed_searches, 310 * searches),
        "GET /products/:id": (calls // 2, 0, 24 * (calls // 2)),
        "GET /": (calls // 5, 0, 9 * (calls // 5)),
    }
    fast, slow = rng.randrange(20, 30), rng.randrange(250, 350)
    took = {bucket_of(fast): calls - errors - searches, bucket_of(slow): searches}
    at = (int(now // MINUTE_S) - ago) * MINUTE_S
    return Rollup(NAME, 1, at, calls, errors, 0, 60 * calls, took, {}, statuses, paths)
