"""The `funker.page` request that lists functions as MCP tools."""

from __future__ import annotations

from funker.admin import fleet_api
from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.protocol.errors import (
    RouterUnavailable,
)
from funker.spec.canary import LABEL as CANARY
from funker.spec.labels import read_policies
from funker.spec.signature import LABEL as PARAMETERS
from funker.spec.signature import read as read_signature


class Tools(DashboardRequest):
    """List the functions that are exposed as tools, each with its signature label."""

    do = "tools"
    new: bool = False

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        if (listed := await context.fleet(fleet_api.ls(), bypass_cache=self.new)) is not None:
            context.last_functions = listed
        if (functions := context.last_functions) is None:
            raise RouterUnavailable(
                "the reconciler is not responding", hint="`funker up` starts it."
            )
        return [
            {
                "name": function["name"],
                "label": labels[PARAMETERS],
                "is_idempotent": read_policies(labels).calls.idempotent,
            }
            for function in functions
            if viewer.can_see(function["name"])
            and read_signature(labels := function["labels"]).is_tool
            and CANARY not in labels
        ]
