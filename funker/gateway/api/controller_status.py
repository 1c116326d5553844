"""`/page/controller`: the controller's conditions, for the dashboard."""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from funker.gateway.api.builtin_calls import credential, visible_status
from funker.protocol.errors import RouterUnavailable
from funker.telemetry.controller_conditions import diagnose_controller, router_down


async def controller(request: Request) -> Response:
    """Return the controller's conditions. This works even while the job service is down."""
    if not credential(request):
        return JSONResponse([], 401)
    try:
        status, _ = await visible_status(request, "controller")
        conditions = diagnose_controller(status)
    except RouterUnavailable as error:
        conditions = [router_down(error.message)]
    return JSONResponse([condition.to_json() for condition in conditions])


ROUTES = [Route("/page/controller", controller)]
