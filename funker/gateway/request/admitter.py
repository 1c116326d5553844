"""Gives `admit` current settings and the client, for all of the gateway's entrances.

- A function without admission policies costs no work.
- No client is refused by settings that are older than `MIN_REFRESH_INTERVAL_S`, while a router
  responds. The router refuses calls that outdated settings have admitted.
- A request that one function refuses costs no budget of the others that it names.
- A request is counted once, even if several handlers take turns, unless the settings change.
- A function that has refused a request isn't asked about it again.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping, Sequence

from funker.client.transport.event_loop import LoopTransport
from funker.gateway.http.connection import IncomingRequest
from funker.gateway.http.types import Header
from funker.gateway.request.admission import BUDGETS_BYTES, Budgets, Client, admit
from funker.gateway.request.cache_refresh import FunctionCacheRefresher
from funker.gateway.request.errors import Denial
from funker.gateway.request.forwarded import ClientAddress, ClientAddresses, identity_headers
from funker.gateway.request.function_cache import CachedFunction
from funker.gateway.request.function_request import Request
from funker.gateway.request.headers import USER_HEADER
from funker.protocol.errors import CallError
from funker.protocol.messages import Denied, Error
from funker.telemetry.admission import DENIED, NOT_ADMITTED, admission_request

__all__ = ["BUDGETS_BYTES", "Admitter", "Budgets", "Client", "Verdicts"]

#: The set of valid tokens is cleared at this size. Each is then checked again.
MAX_KNOWN_KEYS = 10_000
#: A login proxy's token is checked again this often, because it can create any number of budgets.
LOGIN_PROXY_CHECK_INTERVAL_S = 10.0
#: Users whose names begin with the same bytes, up to this length, share a budget.
MAX_USER_BYTES = 1024


class Verdicts:
    """What the functions in one request to the job service have decided on its client."""

    def __init__(self) -> None:
        #: The `access_tag` of each function that has admitted the client.
        self.tags: dict[str, str] = {}
        self.denials: dict[str, Denial] = {}

    def to_json(self) -> dict[str, str]:
        return {**self.tags, **dict.fromkeys(self.denials, DENIED)}


class Admitter:
    def __init__(
        self,
        router: LoopTransport,
        refresher: FunctionCacheRefresher,
        addresses: ClientAddresses,
        budgets: Budgets,
    ) -> None:
        self._router = router
        self._refresher = refresher
        self._cache = refresher.cache
        self._addresses = addresses
        self._budgets = budgets
        # The key of each credential that the router has confirmed. Others have no own budget.
        self._keys: dict[str, str] = {}
        self._login_proxies: set[str] = set()
        self._next_check_at = 0.0
        # The number of unreported refusals and the last message, by function and error code.
        self._refusals: dict[tuple[str, str], tuple[int, str]] = {}

    def client(self, peer: str, headers: Sequence[Header], credential: str) -> Client:
        """Return the sender of a request with these headers, whose connection is from `peer`."""
        forwarding = self._addresses.forwarding(peer, headers)
        return self._client(credential, forwarding.client(), identity_headers(headers))

    def known_address(self, peer: str, headers: Sequence[Header]) -> str:
        """Return the client's address as allow lists see it, or "" if it is unknown."""
        address = self._addresses.forwarding(peer, headers).client()
        return "" if address.problem else address.text

    def on_tick(self, now: float) -> None:
        """Report the refusals to the router. Call this once a second."""
        if not self._router.is_attached:
            return
        for (function, code), (count, message) in self._refusals.items():
            self._router.report(Denied(function=function, code=code, count=count, message=message))
        self._refusals.clear()
        if now >= self._next_check_at:
            self._next_check_at = now + LOGIN_PROXY_CHECK_INTERVAL_S
            while self._login_proxies:
                self._keys.pop(self._login_proxies.pop(), None)

    def admits_now(self, request: Request, incoming: IncomingRequest, runs: int = 1) -> bool:
        """Whether the cached settings admit the request. If not, `require_request` decides."""
        function = request.function
        if not function.policies or incoming.admitted_as == function.access_tag:
            return True
        if function.http.rate_limit and request.token and request.token not in self._keys:
            return False
        if self._admit(function, self._client_of(request, incoming), runs) is not None:
            return False
        incoming.admitted_as = function.access_tag if runs else ""
        return True

    async def require_request(
        self, request: Request, incoming: IncomingRequest, runs: int = 1
    ) -> None:
        """Raise the `Denial` of the current settings, which may not be those of `request`."""
        await self._refresher.refresh_unless_recent()
        client = self._client_of(request, incoming)
        client = await self._verified(client, [self._cache.function_for(request.target)])
        function = self._cache.function_for(request.target)
        if (denial := self._admit(function, client, runs)) is not None:
            self._count(function, denial)
            raise denial
        incoming.admitted_as = function.access_tag if runs else ""

    async def require(self, name: str, client: Client, runs: int = 1) -> str:
        """Return the `access_tag` for a call of the function. Raises `Denial`."""
        function = self._cache.find(name)
        if self._admit(function, await self._verified(client, [function]), runs) is not None:
            await self._refresher.refresh_unless_recent()
            function = self._cache.find(name)
            if denial := self._admit(function, await self._verified(client, [function]), runs):
                self._count(function, denial)
                raise denial
        return function.access_tag

    async def visible(self, names: Collection[str], client: Client) -> set[str]:
        """Return the functions that a list may show to the client."""
        await self._refresher.refresh_unless_recent()
        return {name for name in names if self._admit(self._cache.find(name), client, 0) is None}

    async def admit_jobs(self, required: Error, client: Client, verdicts: Verdicts) -> None:
        """Decide on the functions of an `AdmissionRequired`, and add to `verdicts`.

        Raises `Denial` if the request can't continue. A partial one can't if a function refuses it
        only for now: the client can then send it again, and nothing is lost. Raises `CallError` if
        there is no new verdict.
        """
        runs, is_partial = admission_request(required)
        for name in runs:
            if name in verdicts.denials:
                raise verdicts.denials[name]
        await self._refresher.refresh_unless_recent()
        if not self._has_new_settings(runs, verdicts.tags):
            await self._refresher.refresh()
        if not self._has_new_settings(runs, verdicts.tags):
            raise NOT_ADMITTED.exception()
        functions = {name: self._cache.find(name) for name in runs}
        client = await self._verified(client, functions.values())
        now = time.monotonic()
        denials = {
            name: denial
            for name, function in functions.items()
            if (denial := admit(function, client, runs[name], self._budgets, now))
        }
        for name, refusal in denials.items():
            if runs[name] or not is_partial:  # a list only leaves the function out
                self._count(functions[name], refusal)
        if final := [each for each in denials.values() if each.retry_after_s or not is_partial]:
            raise max(final, key=lambda denial: denial.retry_after_s)
        verdicts.denials.update(denials)
        for name, function in functions.items():
            if name not in denials:
                verdicts.tags[name] = function.access_tag
                self._budgets.spend(function, client, runs[name], now)

    def refund(self, request: Request, incoming: IncomingRequest) -> None:
        """Undo the count of a request that its function has admitted, but another has refused."""
        if incoming.admitted_as and incoming.admitted_as == request.function.access_tag:
            incoming.admitted_as = ""
            client = self._without_unknown_token(self._client_of(request, incoming))
            self._budgets.refund(request.function, client, time.monotonic())

    def _count(self, function: CachedFunction, denial: Denial) -> None:
        key = function.name, denial.code
        count, _ = self._refusals.get(key, (0, ""))
        self._refusals[key] = count + 1, denial.message

    def _admit(self, function: CachedFunction, client: Client, runs: int) -> Denial | None:
        now = time.monotonic()
        denial = admit(function, client, runs, self._budgets, now)
        if denial is None:
            self._budgets.spend(function, client, runs, now)
        return denial

    async def _verified(self, client: Client, functions: Iterable[CachedFunction]) -> Client:
        """Return the client without its token, unless the router accepts that for a function."""
        for function in functions:
            is_unknown = client.credential and client.credential not in self._keys
            if is_unknown and function.http.rate_limit and self._router.is_attached:
                await self._verify(client.credential, function.name)
        return self._without_unknown_token(client)

    def _without_unknown_token(self, client: Client) -> Client:
        if (key := self._keys.get(client.credential)) is None:
            return Client("", client.address)
        return Client(client.credential, client.address, key, client.user)

    async def _verify(self, credential: str, function: str) -> None:
        try:
            reply = await self._router.query("function", function=function, credential=credential)
        except CallError:
            return
        if reply.get("caller"):
            if len(self._keys) >= MAX_KNOWN_KEYS:
                self._keys.clear()
            self._keys[credential] = reply["caller"]

    def _has_new_settings(self, names: Collection[str], admitted: Mapping[str, str]) -> bool:
        return any(self._cache.find(name).access_tag != admitted.get(name) for name in names)

    def _client_of(self, request: Request, incoming: IncomingRequest) -> Client:
        forwarding = request.forwarding
        if forwarding is None:
            head = incoming.head
            forwarding = self._addresses.forwarding(
                head.client, head.headers, trusts_peer=request.is_from_traefik
            )
        return self._client(request.token, forwarding.client(), request.identity)

    def _client(
        self, credential: str, address: ClientAddress, identity: list[Header] | None
    ) -> Client:
        user = dict(identity).get(USER_HEADER) if identity else None
        if not user:
            return Client(credential, address)
        if key := self._keys.get(credential, ""):
            self._login_proxies.add(credential)
        return Client(credential, address, key, user[:MAX_USER_BYTES])
