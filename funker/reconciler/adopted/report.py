"""Describes an adopted service in a SNAPSHOT. Pure."""

from __future__ import annotations

from collections.abc import Container
from typing import Any

from funker.backends.models import AdoptedService
from funker.protocol.upstreams import Upstream, UpstreamReport, UpstreamTask


def upstream_field(
    service: AdoptedService,
    *,
    leaving: Container[str],
    has_routes: bool,
    verdict: str,
    is_discovered: bool,
    is_blocked: bool,
    is_stale: bool,
) -> dict[str, Any]:
    """Return the field `upstream`, if the service has one. `leaving` has task IDs."""
    web = service.settings.web
    if web is None:
        return {}
    upstream = Upstream(
        port=web.port,
        subnets=service.subnets,
        hosts=web.hosts if web.is_routed_by_host else (),
        routes=web.routes if web.routes and has_routes else {},
        selectors=web.selectors,
        probe_path=web.probe_path,
        probe_host=next(iter(web.hosts), ""),
        slots=web.slots or 0,
        timeout_s=float(web.timeout_s or 0),
        original=web.original._asdict() if web.original else {},
        health_check=web.health_check._asdict() if web.health_check else {},
        awaits_docker_check=service.may_have_docker_check and not web.has_health_path,
        docker_check=service.docker_request._asdict() if service.docker_request else {},
        verdict=verdict,
        is_discovered=is_discovered,
        is_blocked=is_blocked,
        needs_gateway=web.needs_gateway,
    )
    tasks = [
        UpstreamTask(
            task.id,
            task.name,
            task.node,
            task.address,
            task.image,
            is_running=task.state == "running",
            is_leaving=not task.is_wanted or task.id in leaving,
        )
        for task in service.tasks
        if task.address and task.is_up
    ]
    report = UpstreamReport(upstream, tasks, is_stale)
    return {"upstream": report.to_json()}
