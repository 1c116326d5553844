"""Follows whether a service's requests come through the gateway, and could wake it. Pure."""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from funker.adoption.service import STACK_IMAGE
from funker.backends.models import AdoptedService, RoutingTraefik
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.protocol.upstreams import (
    CLEARED,
    DISABLED,
    PROVIDER_TIMEOUT_S,
    TRAEFIK_DISCOVERY_S,
    Verdict,
)
from funker.reconciler.autoscaling.recommender import Floor

#: A Traefik that has been silent for this many seconds has missed a health check of the gateway.
FAILOVER_AFTER_S = 4.0
#: Seconds in which a Traefik whose options seem to lack the gateway could show that it polls one.
MISSING_PROVIDER_TIMEOUT_S = 10.0

_DEFAULT_SETUP = (
    "Check that Traefik has the lines that `funker up --traefik SERVICE` prints, and has restarted "
    "since it got them. If its token is invalid, its log says so"
)


def selectors_hash(selectors: Mapping[str, str]) -> str:
    """Return a hash of the labels by which a Traefik may select a service."""
    chosen = {name: text for name, text in selectors.items() if name != STACK_IMAGE}
    return hashlib.sha256(json.dumps(chosen, sort_keys=True).encode()).hexdigest()[:16]


@dataclass(slots=True)
class Routes:
    #: Whether it has worked through the gateway. Until then, Traefik doesn't get its routes.
    is_verified: bool
    #: The last verdict that has counted.
    verdict: Verdict
    #: Whether gateways still report that one. Otherwise, it may be about to change.
    is_verdict_current: bool = False
    #: Seconds since the Traefik with its routes has reached a gateway. None if none has them.
    silence_s: float | None = None
    #: Whether the router is too new to know what Traefik has loaded.
    is_router_new: bool = True
    #: Until then, Traefik may not have seen the service's current labels. On a monotonic clock.
    void_until: float = -math.inf
    #: Since when each Traefik that may route to it has been without a verdict, by name.
    unjudged_since: dict[str, float] = field(default_factory=dict)
    #: One of these that has had enough time, and so sends its requests straight to the tasks.
    unconnected: RoutingTraefik | None = None

    @classmethod
    def of(cls, service: AdoptedService) -> Routes:
        """Return the state of a service that this reconciler sees for the first time."""
        return cls(service.has_slept, Verdict(CLEARED if service.has_slept else ""))

    def void_verdict(self, now: float) -> None:
        """Let the copy stay only if Traefik still routes to the service by its own labels."""
        if self.verdict.kind == CLEARED:
            self.verdict = Verdict()
        self.void_until = now + TRAEFIK_DISCOVERY_S

    def on_status(self, name: str, router: RouterStatus, now: float) -> None:
        status = router.functions.get(name, FunctionStatus())
        self.is_verified = self.is_verified or bool(status.free or status.busy)
        self.is_router_new = router.uptime_s < PROVIDER_TIMEOUT_S
        self.silence_s = router.provided.get(name)
        fields = (router.verdicts or {}).get(name)
        verdict = None if fields is None else Verdict(*fields)
        if verdict is not None and verdict.kind == CLEARED and now < self.void_until:
            verdict = None
        self.is_verdict_current = verdict is not None
        self.verdict = verdict or self.verdict

    def check_traefiks(self, service: AdoptedService, judged_by: Sequence[str], now: float) -> None:
        """Find the Traefiks without a verdict. `judged_by` has the addresses of those with one."""
        unjudged = [each for each in service.traefiks if {*each.addresses}.isdisjoint(judged_by)]
        self.unjudged_since = {
            traefik.name: self.unjudged_since.get(traefik.name, now) if self.is_verified else now
            for traefik in unjudged
        }
        self.unconnected = None
        for traefik in unjudged:
            timeout_s = MISSING_PROVIDER_TIMEOUT_S if traefik.setup else PROVIDER_TIMEOUT_S
            if now >= self.unjudged_since[traefik.name] + timeout_s:
                self.unconnected = traefik

    def lead_to_gateway(self, service: AdoptedService) -> bool:
        if (web := service.settings.web) is None:
            return True  # its policy already allows for that
        if web.routes is None:
            return self.is_verified
        if self.unconnected or self.verdict.kind == DISABLED:
            return False
        # If Traefik's options have lost the gateway, its silence is no passing failure.
        is_gone = bool(service.traefik_setup) and self.has_failed_over
        return self.is_verified and self.silence_s is not None and not is_gone

    @property
    def has_failed_over(self) -> bool:
        """Whether Traefik may be sending requests straight to the tasks."""
        return (self.silence_s or 0.0) > FAILOVER_AFTER_S

    def floors(self, service: AdoptedService, current: int) -> Iterator[Floor]:
        settings = service.settings
        if not self.lead_to_gateway(service):
            replicas = min(current, 1) if settings.has_own_signal else current
            reason = "its requests may bypass the gateway"
            yield Floor(replicas if self._may_be_unknown(service) else max(replicas, 1), reason)
        elif self.has_failed_over:
            yield Floor(current, "Traefik doesn't reach the gateway")
        if settings.web is None or settings.web.routes is None:
            return
        if self.verdict.kind != CLEARED:
            yield Floor(1, "Traefik's routes aren't known to be safe without a task")
        elif self.unconnected:
            yield Floor(1, f"{self.unconnected.name} couldn't wake it")
        elif self.unjudged_since or not self.is_verdict_current:
            yield Floor(min(current, 1), "Traefik's routes are being checked")

    def problems(self, service: AdoptedService) -> Iterator[tuple[str, str]]:
        """Yield the topic and the message of each."""
        if service.is_withdrawn or not self.is_verified:
            return
        is_routed = self.lead_to_gateway(service)
        is_refused = self.is_verdict_current and self.verdict.kind != CLEARED
        if is_refused and not service.traefik_setup:
            if service.settings.may_sleep or not is_routed:
                yield "awake", f"it stays awake: {self.verdict.problem}"
        elif not is_routed and self.unconnected and len(service.traefiks) > 1:
            name, _, setup = self.unconnected
            message = (
                f"it stays awake: {name} may route to it, but hasn't loaded its routes from the "
                f"gateway. {setup or _DEFAULT_SETUP.replace('SERVICE', name)}"
            )
            yield "awake", message
        elif not is_routed:
            message = (
                "Traefik hasn't loaded its routes from the gateway: it stays awake, and outdated "
                f"routes get 404. {service.traefik_setup or _DEFAULT_SETUP}"
            )
            yield "routes", message

    def bypass_problem(self, service: AdoptedService) -> str:
        """Return why Traefik may be leading requests around the admission policies now, or ""."""
        web = service.settings.web
        if web is None or not service.tasks:
            return ""
        if not self.lead_to_gateway(service):
            return web.bypass_warning("Traefik doesn't have Funker's copy of its routes")
        if self.has_failed_over and not web.needs_gateway:
            return web.bypass_warning("Traefik doesn't reach the gateway")
        return ""

    def _may_be_unknown(self, service: AdoptedService) -> bool:
        """Whether Traefik may have its routes, although the router hasn't seen that."""
        return self.is_router_new and not (service.traefik_setup and self.silence_s is not None)
