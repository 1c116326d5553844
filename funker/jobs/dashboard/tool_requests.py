"""The `funker.page` request that lists functions as MCP tools."""

from __future__ import annotations

from funker.jobs.dashboard.context import DashboardContext, DashboardRequest, Viewer
from funker.spec.canary import LABEL as CANARY
from funker.spec.labels import read_policies
from funker.spec.signature import LABEL as PARAMETERS
from funker.spec.signature import read as read_signature


class Tools(DashboardRequest):
    """List the functions that are exposed as tools, each with its signature label."""

    do = "tools"
    new: bool = False

    async def handle(self, context: DashboardContext, viewer: Viewer) -> object:
        functions = await context.functions(bypass_cache=self.new)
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
