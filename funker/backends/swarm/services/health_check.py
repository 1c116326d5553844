"""Health checks, by which a swarm learns that a replica has loaded its handler.

Without a health check the swarm would stop the old replica when the new container runs, and callers
would wait until the new replica has loaded. The replica's pong has the command of the check,
because images may contain other runtimes or earlier versions. Replicas that stay recommend a check,
and so do replicas that load slowly.
"""

from __future__ import annotations

import re
from typing import Any

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services.references import image_config
from funker.backends.swarm.services.service_reader import Service, container_of, isolation_of
from funker.backends.swarm.services.service_spec import NANOSECONDS, NO_HEALTH_CHECK
from funker.images.dockerfiles.runtime_dockerfile import AWAIT_READY, ENTRYPOINT_APART
from funker.protocol.messages import Pong

#: Seconds from a container's start to its first health check, which waits for the handler.
_START_S = 0.5
#: Seconds between two checks on engines without a separate interval for starting containers. Each
#: check takes some 50 ms of computing time.
_OLD_ENGINES_S = 15
#: Seconds that mean never: a day.
_NEVER_S = 86_400
#: The first engine with an interval for starting containers in swarm mode.
_KNOWS_INTERVAL = [25, 0, 1]


def check_health(engine: Engine, wanted: dict[str, Any], pong: Pong) -> None:
    """Set the health check that a replica recommends in its pong, or none."""
    container = wanted["TaskTemplate"]["ContainerSpec"]
    container["Healthcheck"] = NO_HEALTH_CHECK
    test = ["CMD-SHELL", pong.health_check] if pong.health_check else []
    if test or (isolation_of(wanted) != "container" and (test := _without_shell(engine, wanted))):
        container["Healthcheck"] = _spec(test, interval_s=_interval(engine))


def has_health_check(service: Service) -> bool:
    return container_of(service).get("Healthcheck") not in (None, NO_HEALTH_CHECK)


def _without_shell(engine: Engine, wanted: dict[str, Any]) -> list[str]:
    """Return the health check for an image without a shell, if its runtime has its own Python."""
    image = image_config(engine, wanted)
    return ["CMD", *AWAIT_READY] if image.get("Entrypoint") == ENTRYPOINT_APART else []


def _spec(test: list[str], *, interval_s: int) -> dict[str, Any]:
    return {
        "Test": test,
        "StartInterval": round(_START_S * NANOSECONDS),
        "Interval": interval_s * NANOSECONDS,
        # The replica itself ends if its handler loads for too long.
        "StartPeriod": _NEVER_S * NANOSECONDS,
        "Timeout": _NEVER_S * NANOSECONDS,
        # An engine that fails to start a check must not end a healthy replica.
        "Retries": 1000,
    }


def _interval(engine: Engine) -> int:
    """Return the seconds between two checks of a healthy container, which needs no more checks."""
    versions = [node["Description"]["Engine"]["EngineVersion"] for node in engine.api.nodes()]
    parts = ([int(part) for part in re.findall(r"\d+", version)[:3]] for version in versions)
    return _NEVER_S if all(each >= _KNOWS_INTERVAL for each in parts) else _OLD_ENGINES_S
