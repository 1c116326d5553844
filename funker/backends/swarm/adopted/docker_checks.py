"""Combines the health checks of a service and of its image, as the engine does. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from funker.adoption.docker_check import DockerCheck
from funker.backends.swarm.engine.objects import ImageConfig, Node, Service
from funker.backends.swarm.services.placement import engine_version
from funker.backends.swarm.services.service_reader import container_of, variables_of


def docker_check(service: Service, image: ImageConfig, nodes: Sequence[Node] = ()) -> DockerCheck:
    """`image` is empty if it is unknown. Of the `nodes`, the one with the oldest engine counts."""
    fields: dict[str, Any] = {"Test": ["NONE"] if image else []}
    for check in (image.get("Healthcheck"), container_of(service).get("Healthcheck")):
        fields |= {name: value for name, value in (check or {}).items() if value}
    # Docker 25 has added `start_interval`, and Docker 27 a default for it.
    first_version = (25,) if "StartInterval" in fields else (27,)
    if any(engine_version(node) < first_version for node in nodes):
        fields["StartPeriod"] = 0  # the ordinary interval applies
    image_variables = dict(variable.partition("=")[::2] for variable in image.get("Env") or ())
    return DockerCheck(
        test=tuple(fields["Test"]),
        interval_s=fields.get("Interval", 0) / 1e9,
        timeout_s=fields.get("Timeout", 0) / 1e9,
        start_period_s=fields.get("StartPeriod", 0) / 1e9,
        start_interval_s=fields.get("StartInterval", 0) / 1e9,
        environment=image_variables | variables_of(service["Spec"]),
    )
