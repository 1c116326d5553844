"""Docker health checks, used as readiness probes: healthy means that the handler is loaded.

Without a health check, the swarm stops the old replica as soon as the new container runs, and
callers wait until the new replica has loaded. The check's command comes from the replica's pong,
because images may contain other runtimes or older versions. Long-lived replicas recommend a check,
and so do replicas that load slowly.
"""

from __future__ import annotations

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Healthcheck, Service, ServiceSpec
from funker.backends.swarm.services.placement import engine_version
from funker.backends.swarm.services.references import image_config
from funker.backends.swarm.services.service_reader import container_of, isolation_of
from funker.backends.swarm.services.service_spec import NANOSECONDS, NO_HEALTH_CHECK
from funker.images.dockerfiles.runtime_dockerfile import AWAIT_READY
from funker.images.web_image import has_relocatable_runtime
from funker.protocol.messages import Pong

#: Time from a container's start to its first health check, which blocks until the handler loads.
_START_INTERVAL_S = 0.5
#: Interval between checks on engines without `StartInterval`. A check uses about 50 ms of CPU time.
_LEGACY_INTERVAL_S = 15
#: One day, used for intervals and timeouts that should never elapse.
_NEVER_S = 86_400
#: The first engine version that supports `StartInterval` in swarm mode.
_START_INTERVAL_MIN_VERSION = (25, 0, 1)


def set_health_check(engine: Engine, desired_spec: ServiceSpec, pong: Pong) -> None:
    """Set the spec's health check to the one that the pong recommends, or disable it."""
    container = desired_spec["TaskTemplate"]["ContainerSpec"]
    container["Healthcheck"] = NO_HEALTH_CHECK
    test = ["CMD-SHELL", pong.health_check] if pong.health_check else []
    if test or (
        isolation_of(desired_spec) != "container" and (test := _without_shell(engine, desired_spec))
    ):
        container["Healthcheck"] = _spec(test, interval_s=_interval(engine))


def has_health_check(service: Service) -> bool:
    return container_of(service).get("Healthcheck") not in (None, NO_HEALTH_CHECK)


def _without_shell(engine: Engine, desired_spec: ServiceSpec) -> list[str]:
    """Return a check that needs no shell if the image's runtime bundles Python, or else `[]`."""
    image = image_config(engine, desired_spec)
    return ["CMD", *AWAIT_READY] if has_relocatable_runtime(image) else []


def _spec(test: list[str], *, interval_s: int) -> Healthcheck:
    return {
        "Test": test,
        "StartInterval": round(_START_INTERVAL_S * NANOSECONDS),
        "Interval": interval_s * NANOSECONDS,
        # The replica exits by itself if its handler takes too long to load.
        "StartPeriod": _NEVER_S * NANOSECONDS,
        "Timeout": _NEVER_S * NANOSECONDS,
        # A healthy replica must not be killed because the engine fails to start a check.
        "Retries": 1000,
    }


def _interval(engine: Engine) -> int:
    """Return the check interval in seconds. A container needs no checks once it is healthy."""
    is_supported = all(
        engine_version(node) >= _START_INTERVAL_MIN_VERSION for node in engine.api.nodes()
    )
    return _NEVER_S if is_supported else _LEGACY_INTERVAL_S
