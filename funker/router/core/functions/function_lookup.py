"""Resolves a call's function name, and checks that the caller may call the function. Pure.

Names resolve within the caller's environment or stack first. Until the caller's environment is
known, the result is `UNDECIDED`, and the call waits.

A function's access may narrow while a call waits, and the replica that gets the call may be of the
version that has narrowed it. Or its key may be removed. Such a call is checked again before it is
dispatched.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial

from funker.names.canaries import function_of_canary
from funker.protocol.errors import Unauthorized
from funker.protocol.key_permissions import JOB_SERVICE_FUNCTIONS
from funker.protocol.messages import Error
from funker.router.core.functions.access import UNDECIDED, Access
from funker.router.core.functions.catalogue import NameResolver
from funker.router.core.state.open_calls import OpenCall
from funker.router.core.state.replicas import FunctionPool, Replicas
from funker.telemetry.admission import NOT_ADMITTED
from funker.telemetry.proxy_stats import STALE_ACCESS

#: If a replica joined this recently, the function is routable whatever the reconciler reports.
RECENT_JOIN_WINDOW_S = 60.0


class FunctionLookup:
    """Combines name resolution, access control and availability checks."""

    def __init__(self, *, replicas: Replicas, names: NameResolver, access: Access) -> None:
        #: Functions whose replicas can't join this router.
        self.unrouted: Collection[str] = ()
        #: Functions that can't start, because one of their volumes is unavailable.
        self.without_volume: Collection[str] = ()
        #: The error for calls to the job service, if that service can't run.
        self.jobs_problem: Error | None = None
        #: Increases whenever the HTTP settings of a function change, or a key is removed.
        self.access_generation = 0
        #: The tag that a gateway's calls need, for each function that has admission policies.
        self.admitted_tags: Mapping[str, str] = {}
        self._access_tags: frozenset[str] = frozenset()
        self._replicas = replicas
        self._names = names
        self._access = access

    def update_access_tags(self, tags: frozenset[str]) -> None:
        if not self._access_tags <= tags:
            self.recheck_queued_calls()
        self._access_tags = tags

    def recheck_queued_calls(self) -> None:
        """Have the access of all calls so far checked again before their dispatch."""
        self.access_generation += 1

    def is_stale(self, access_tag: str) -> bool:
        """Return whether the HTTP settings with this tag are known to have changed."""
        return bool(access_tag and self._access_tags) and access_tag not in self._access_tags

    def is_admitted(self, function: str, peer: bytes, access_tag: str) -> bool:
        """Return False for a gateway that hasn't applied the function's admission policies."""
        required = self.admitted_tags.get(function)
        return required is None or required == access_tag or not self._access.is_gateway(peer)

    def stale_access_error(self, call: OpenCall) -> Error | None:
        """Return an error if a gateway has applied outdated HTTP settings to the call."""
        if not self.is_stale(call.message.access_tag):
            return None
        return Error(
            code=STALE_ACCESS,
            message="the function's HTTP settings have changed during the request",
            hint="try again",
            retry_safe=not call.may_have_started,
        )

    def recheck_access(self, call: OpenCall, now: float) -> Error | None:
        """Return an error if a call that was admitted earlier is no longer allowed."""
        if stale := self.stale_access_error(call):
            return stale
        function = self.function_of(call, now)
        if isinstance(function, Error) and (
            function.code == Unauthorized.code or function is NOT_ADMITTED
        ):
            return function.replace(retry_safe=not call.may_have_started)
        return None

    def function_of(self, call: OpenCall, now: float) -> str | Error:
        """Return the full name of the call's function, or the error that rejects the call."""
        message = call.message
        peer = call.caller.peer
        function = self.resolve(
            message.function, peer, message.credential, message.caller, now, service=message.service
        )
        if (
            self.admitted_tags
            and isinstance(function, str)
            and not self.is_admitted(function, peer, message.access_tag)
        ):
            return self.stale_access_error(call) or NOT_ADMITTED
        return function

    def resolve(
        self,
        name: str,
        peer: bytes,
        credential: str,
        on_behalf_of: str,
        now: float,
        *,
        service: str = "",
    ) -> str | Error:
        """Resolve a name as for a call. The caller is identified as in `Access.check_call`."""
        if self._names.environments and self._access.may_become_known(peer, credential):
            return UNDECIDED  # the caller's environment isn't known yet
        name = self._global_name(name, peer, credential, on_behalf_of, service)
        pool = self._replicas.pools.get(name)
        is_served = pool is not None and pool.joined_at is not None  # with or without a catalogue
        if is_served and not self._names.is_in_stack(name, service):
            function: str | Error = name
        else:
            may_suggest = partial(self._access.may_know_of, peer, credential, on_behalf_of)
            function = self._names.resolve(name, now, service, may_suggest)
        if isinstance(function, Error):
            return function
        refusal = self._access.check_call(peer, credential, function, on_behalf_of)
        return refusal or self.unserved_error(function, now) or function

    def _global_name(
        self, name: str, peer: bytes, credential: str, on_behalf_of: str, service: str
    ) -> str:
        """Translate a name within the caller's environment to its global name."""
        if not self._names.environments:
            return name
        key_name = self._access.caller(peer, credential, on_behalf_of)
        return self._names.environments.full_name(name, service, key_name)

    def full_name(self, call: OpenCall) -> str:
        """Return the global name of the call's function."""
        message = call.message
        peer = call.caller.peer
        return self._global_name(
            message.function, peer, message.credential, message.caller, message.service
        )

    def may_refer_to(self, call: OpenCall, function: str) -> bool:
        """Return whether the call may refer to this function, given the names known so far."""
        name = self.full_name(call)
        service = call.message.service
        return any(
            name == candidate or self._names.may_refer_to(name, candidate, service)
            for candidate in filter(None, (function, function_of_canary(function)))
        )

    @property
    def unserved(self) -> Collection[str]:
        """Functions for which `unserved_error` may return an error."""
        return (
            *self.unrouted,
            *self.without_volume,
            *(JOB_SERVICE_FUNCTIONS if self.jobs_problem else ()),
        )

    def unserved_error(self, function: str, now: float) -> Error | None:
        """Return an error if no replica will be able to serve the function, or else None."""
        pool = self._replicas.pools.get(function)
        if self.jobs_problem and function in JOB_SERVICE_FUNCTIONS and not (pool and pool.replicas):
            return self.jobs_problem.replace(function=function)
        if function in self.without_volume and not (pool and pool.replicas):
            # Without the node's name, because anonymous visitors get this message, too.
            return Error(
                code="router_unavailable",
                message=f"{function} can't start, because its volume is unavailable",
                hint="try again later. `funker ls` names its node, and the ways out",
                function=function,
            )
        if function not in self.unrouted or (pool is not None and _joined_recently(pool, now)):
            return None
        return Error(
            code="router_unavailable",
            message=f"the replicas of {function} can't join the router: "
            "they lack the router's key, or aren't on its network",
            hint="`funker up` gives a key to the functions that Funker deployed. For any other, "
            f"`funker inspect {function}` prints the lines to add",
            function=function,
        )


def _joined_recently(pool: FunctionPool, now: float) -> bool:
    """Return whether replicas have joined recently, which overrides the reconciler's report."""
    return bool(pool.replicas) or (
        pool.joined_at is not None and now < pool.joined_at + RECENT_JOIN_WINDOW_S
    )
