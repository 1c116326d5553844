"""A sample shop whose checkout has become slow, on a local controller.

`price` became slow in its version 3, and `checkout` waits for `price`. `invoice` and its jobs have
been failing since its version 2, and `stock` fails intermittently. Per-minute rollups are
backfilled into the job store, as if the shop had been running since yesterday.
"""

from __future__ import annotations

import contextlib
import json
import random
import time
from collections.abc import Iterator, Mapping
from typing import Any

from funker.jobs.history.rollup_store import RollupStore
from funker.jobs.queue.store import Store
from funker.telemetry.rollups import MINUTE_S, Rollup, bucket_of
from tests.integration.local.conftest import Machine
from tests.ports import free_port

CHECKOUT = '''
import funker

def handle(cart: str, items: int = 1):
    """Turn a cart into an order, and say what it costs."""
    print(f"cart {cart}: {items} item(s)")
    left = funker.call("stock", cart=cart)
    total = funker.call("price", cart=cart, items=items)
    return {"order": f"o-{cart}", "total": total, "currency": "EUR", "left": left}
'''
PRICE = '''
import time

def handle(cart: str, items: int = 1):
    """What the items of a cart cost."""
    time.sleep(%s)
    return 7.44 * items
'''
STOCK = '''
def handle(cart):
    """How many are left."""
    if cart.startswith("x"):
        raise ConnectionError("warehouse 'berlin' closed the connection")
    return 14
'''
INVOICE = '''
import os

def handle(order, email):
    """Send an invoice."""
    return {"sent": email, "by": %s}
'''
ORDER = '''
import funker

def handle(order, total):
    """Charge a card, and wait for an approval."""
    payment = funker.step("charge", "pay_{}".format, order)
    funker.step("ask the boss", print, "please approve")
    return [payment, funker.wait_for("approved", within="14d")]
'''
HISTORY_S = 24 * 60 * MINUTE_S
#: Minutes ago: the deploys that broke something.
BROKEN_FOR_MINUTES = 24


class Shop:
    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.port = free_port()
        self.url = f"http://localhost:{self.port}"
        self._rng = random.Random(7)
        #: The first minute that has no backfilled metrics yet, counted from the Unix epoch.
        self._next_minute = int((time.time() - HISTORY_S) // MINUTE_S)

    def open(self, *, at_full_minute: bool = False) -> None:
        """Deploy the functions, and backfill a day of metrics."""
        machine = self.machine
        machine.backend.up({"FUNKER_HTTP": str(self.port), "FUNKER_REMOTE_DEPLOY": "1"})
        self.deploy("stock", STOCK)
        for seconds in (0.02, 0.01, 0.15):
            self.deploy("price", PRICE % seconds)
        self.deploy("checkout", CHECKOUT)
        for sender in ("'shop'", "os.environ['SENDER']"):
            self.deploy("invoice", INVOICE % sender)
        self.deploy("report", "def handle(): return 'done'", "--schedule", "0 6 * * *")
        self.deploy("thumbnail", "def handle(image): return image", "--min", "0", "--idle", "1s")
        machine.down()
        if at_full_minute:
            time.sleep(MINUTE_S - time.time() % MINUTE_S)
        self._backdate()
        self.backfill()
        machine.backend.up({})

    def backfill(self) -> None:
        """Store the metrics of all complete minutes that have none yet."""
        minutes = range(self._next_minute, int(time.time() // MINUTE_S))
        if not minutes:
            return
        with contextlib.closing(Store(str(self.machine.state.jobs))) as store:
            RollupStore(store).add([*_rollup_history(self._rng, minutes)], "past")
        self._next_minute = minutes.stop

    def deploy(self, name: str, code: str, *options: str) -> None:
        source = self.machine.write(code, name)
        self.machine.funker.ok("deploy", "--reset", "--isolation", "process", *options, str(source))

    def make_traffic(self) -> None:
        """Make some calls and jobs."""
        for cart in ("c1", "c2", "x3"):
            self.machine.funker("call", "checkout", f"cart={cart}", "items=2")
        for order in ("o-1", "o-2"):
            self.machine.funker.ok("submit", "invoice", f"order={order}", "email=ada@shop.example")

    def token(self, name: str, *call: str) -> str:
        words = [word for function in call for word in ("--call", function)]
        key = self.machine.funker.ok("keys", "create", name, *words, "--json").json
        return str(key["token"])

    def _backdate(self) -> None:
        """Make the functions a day old, and their last versions half an hour."""
        functions = self.machine.state.functions
        for file in functions.glob("*.json"):
            record = json.loads(file.read_text())
            file.write_text(json.dumps({**record, "created": record["created"] - HISTORY_S}))
        for file in functions.glob("*.versions"):
            versions: list[dict[str, Any]] = json.loads(file.read_text())
            age = BROKEN_FOR_MINUTES * MINUTE_S if len(versions) > 1 else HISTORY_S
            for number, version in enumerate(versions):
                version["at"] = time.time() - age - number * 7 * 3600
                version["by"] = "ann@laptop"
                version["message"] = _DEPLOY_MESSAGES.get((file.stem, version["number"]), "")
            file.write_text(json.dumps(versions))


_DEPLOY_MESSAGES: Mapping[tuple[str, int], str] = {
    ("price", 3): "ask the tax office for each item",
    ("price", 2): "cache discounts",
    ("invoice", 2): "read the sender from the settings",
    ("checkout", 1): "first version",
}


def _rollup_history(rng: random.Random, minutes: range) -> Iterator[Rollup]:
    """Yield these minutes, with traffic as in a shop."""
    for minute in minutes:
        at, is_broken = minute * MINUTE_S, minutes.stop - minute <= BROKEN_FOR_MINUTES
        busy = 0.6 + 0.4 * abs((minute / 720) % 2 - 1)
        calls = max(1, round(rng.gauss(40, 6) * busy))
        price = 310 if is_broken else 48
        yield _rollup(rng, "price", 3 if is_broken else 2, at, calls, price)
        yield _rollup(rng, "stock", 1, at, calls, 6, errors=(rng.random() < 0.5 and 2) or 0)
        others = {"price": calls * price, "stock": calls * 6}
        yield _rollup(rng, "checkout", 1, at, calls, price + 30, others=others)
        if minute % 3 == 0:
            errors = 4 if is_broken else 0
            yield _rollup(rng, "invoice", 2 if is_broken else 1, at, 4, 90, errors=errors)


def _rollup(
    rng: random.Random,
    function: str,
    version: int,
    at: int,
    calls: int,
    median_ms: float,
    *,
    errors: int = 0,
    others: Mapping[str, int] | None = None,
) -> Rollup:
    times = [round(median_ms * rng.lognormvariate(0, 0.25)) for _ in range(calls - errors)]
    took: dict[int, int] = {}
    for ms in times:
        took[bucket_of(ms)] = took.get(bucket_of(ms), 0) + 1
    return Rollup(function, version, at, calls, errors, calls, sum(times), took, others or {})
