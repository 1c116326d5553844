"""Describes an adopted service in a SNAPSHOT. Pure."""

from __future__ import annotations

from collections.abc import Container
from typing import Any

from funker.backends.models import AdoptedService
from funker.protocol.upstreams import Upstream, UpstreamReport, UpstreamTask


def snapshot_fields(
    service: AdoptedService, *, draining: Container[str], has_routes: bool, is_stale: bool
) -> dict[str, Any]:
    """Return the fields that a function's entry lacks. `draining` has task IDs."""
    web = service.settings.web
    if web is None:
        return {"adopted": service.summary()}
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
    )
    tasks = [
        UpstreamTask(
            task.id,
            task.name,
            task.node,
            task.address,
            task.image,
            is_running=task.state == "running",
            is_leaving=not task.is_wanted or task.id in draining,
        )
        for task in service.tasks
        if task.address and task.is_up
    ]
    report = UpstreamReport(upstream, tasks, is_stale)
    return {"adopted": service.summary(), "upstream": report.to_json()}
