"""Decides whether a function admits an HTTP client. Pure.

Every entrance asks `admit`, through `admitter`, before it makes a call or reads a function's body.
The router then checks the client's token.
"""

from __future__ import annotations

import functools
import math
from ipaddress import ip_network
from typing import Any, Final

from funker.gateway.request.errors import Denial
from funker.gateway.request.forwarded import ClientAddress
from funker.gateway.request.function_cache import CachedFunction
from funker.names.canaries import function_of_canary
from funker.spec.parse.rates import Rate, parse_rate
from funker.spec.policies.allowed_ips import allows

#: A client's budget is in one of this many entries of `Budgets`, which its hash selects.
_SET_SIZE: Final = 8
#: Keys have sets of their own, so that no number of anonymous clients affects them.
_ADDRESS_SETS: Final = 32_768
_KEY_SETS: Final = 8192
_ENTRIES: Final = (_ADDRESS_SETS + _KEY_SETS) * _SET_SIZE
#: An entry has three numbers of 8 bytes.
BUDGETS_BYTES: Final = _ENTRIES * 3 * 8
#: A budget is never evicted while more than this share of it is spent.
_BUSY_SHARE: Final = 0.5
#: The share of one request that may be missing from a budget, because of rounding errors.
_TOLERANCE: Final = 0.001


class Client:
    """The sender of a request. Not a named tuple, which is slower to create."""

    def __init__(
        self, credential: str, address: ClientAddress, key: str = "", user: bytes = b""
    ) -> None:
        #: The SHA-256 of its token, or empty. `admit` and `Budgets` need a verified one.
        self.credential = credential
        self.address = address
        #: The name of the token's key, and the user that it claims to act for.
        self.key = key
        self.user = user


class _Bucket:
    """The constants of one client's budget for a function. A canary shares its function's."""

    def __init__(self, function: str, limit: str, sender: str, user: bytes) -> None:
        rate = _rate(limit)
        if ":" in sender:  # an IPv6 client can use any address in its /64
            sender = str(ip_network((sender, 64), strict=False))
        identity = function_of_canary(function) or function, limit, sender, user
        #: Identifies the budget. Positive, and small enough for a machine word in compiled code.
        self.owner: int = hash(identity) & 0x3FFF_FFFF_FFFF_FFFF
        self.period_s: float = rate.period_s
        #: The cost of one request.
        self.interval_s: float = rate.period_s / rate.limit


class Budgets:
    """The token buckets of `--rate-limit`, in a hash table of a fixed size.

    Each is stored as the time at which it is full again (the generic cell rate algorithm). A new
    client replaces the entry of its set that has spent least. If all of them are busy, it waits.

    Forked processes share the memory without a lock. So two requests that spend from one budget in
    the same microsecond may count as one.
    """

    def __init__(self, memory: Any) -> None:
        """`memory` is a writable buffer of `BUDGETS_BYTES` zeros."""
        view = memoryview(memory)
        size = _ENTRIES * 8
        self._owners: Any = view[:size].cast("q")
        self._full_at: Any = view[size : 2 * size].cast("d")
        self._periods_s: Any = view[2 * size :].cast("d")

    def wait_s(self, function: CachedFunction, client: Client, runs: int, now: float) -> float:
        """Return how long the client has to wait until it can spend so much. 0 if it can now."""
        bucket = _bucket(function, client)
        entry = self._entry(bucket.owner, client, now)
        if self._owners[entry] == bucket.owner:
            spent_s: float = max(0.0, self._full_at[entry] - now)
        elif (excess := self._spent_share(entry, now) - _BUSY_SHARE) > 0:
            return float(excess * self._periods_s[entry])
        else:
            spent_s = 0.0
        wait_s = spent_s + runs * bucket.interval_s - bucket.period_s
        return wait_s if wait_s > _TOLERANCE * bucket.interval_s else 0.0

    def spend(self, function: CachedFunction, client: Client, runs: int, now: float) -> None:
        """Count a request that `admit` has admitted."""
        if not (runs and function.http.rate_limit):
            return
        bucket = _bucket(function, client)
        entry = self._entry(bucket.owner, client, now)
        if self._owners[entry] != bucket.owner:
            self._full_at[entry] = now
            self._periods_s[entry] = bucket.period_s
            self._owners[entry] = bucket.owner
        full_at: float = self._full_at[entry]
        self._full_at[entry] = max(full_at, now) + runs * bucket.interval_s

    def refund(self, function: CachedFunction, client: Client, now: float) -> None:
        """Undo `spend` for one run."""
        if not function.http.rate_limit:
            return
        bucket = _bucket(function, client)
        entry = self._entry(bucket.owner, client, now)
        if self._owners[entry] == bucket.owner:
            self._full_at[entry] -= bucket.interval_s

    def _entry(self, owner: int, client: Client, now: float) -> int:
        """Return the index of the owner's entry, or else of the one that it would replace."""
        number = _ADDRESS_SETS + owner % _KEY_SETS if client.credential else owner % _ADDRESS_SETS
        first = number * _SET_SIZE
        for entry in range(first, first + _SET_SIZE):
            if self._owners[entry] == owner:
                return entry
        least = first
        for entry in range(first + 1, first + _SET_SIZE):
            if self._spent_share(entry, now) < self._spent_share(least, now):
                least = entry
        return least

    def _spent_share(self, entry: int, now: float) -> float:
        spent_s: float = self._full_at[entry] - now
        return float(spent_s / self._periods_s[entry]) if spent_s > 0 else 0.0


def admit(
    function: CachedFunction, client: Client, runs: int, budgets: Budgets, now: float
) -> Denial | None:
    """Return why the function refuses the client, or None. It only reads `budgets`.

    `runs` is how often the request would run the function: 0 for a job's result or a list of
    functions, and more than 1 for a batch of events.
    """
    http = function.http
    allowed = http.allow_ips
    if allowed and (client.address.problem or not allows(allowed, client.address.text)):
        return _address_denial(function.name, client.address)
    if runs and http.rate_limit and (wait_s := budgets.wait_s(function, client, runs, now)):
        return _rate_denial(function, client, runs, wait_s)
    return None


@functools.lru_cache(1024)
def _rate(text: str) -> Rate:
    return parse_rate(text, field="rate-limit")


_cached_bucket = functools.lru_cache(4096)(_Bucket)


def _bucket(function: CachedFunction, client: Client) -> _Bucket:
    sender = client.credential or client.address.text
    user = client.user and _user(function, client)
    return _cached_bucket(function.name, function.http.rate_limit, sender, user)


def _user(function: CachedFunction, client: Client) -> bytes:
    """Return the client's user, if its key is that of the function's login proxy."""
    return client.user if client.key and client.key == function.http.login_proxy else b""


def _rate_denial(function: CachedFunction, client: Client, runs: int, wait_s: float) -> Denial:
    limit = function.http.rate_limit
    sender = "user" if _user(function, client) else "key" if client.credential else "address"
    message = f"{function.name} accepts {limit} from each {sender}"
    if client.address.problem and not client.credential:
        message += f". Clients share this address: {client.address.problem}"
    seconds = math.ceil(wait_s)
    hint = f"Try again in {seconds} second{'' if seconds == 1 else 's'}."
    if runs > _rate(limit).limit:
        hint = f"Send at most {_rate(limit).limit} events or jobs in one request."
    return Denial(429, "rate_limited", message, hint=hint, retry_after_s=seconds)


def _address_denial(name: str, address: ClientAddress) -> Denial:
    message = f"{name} doesn't accept requests from {address.text}"
    hint = "`--allow-ip` and the label funker.http.allow-ips list the addresses that it accepts."
    if address.problem:
        message = (
            f"{name} accepts only some addresses, and the client's is unknown: {address.problem}"
        )
        hint = "See docs/guides/https.md#client-ip-address-and-trusted-proxies."
    return Denial(403, "address_not_allowed", message, hint=hint)
