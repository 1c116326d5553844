"""`/page/controller`: the controller's conditions, for the dashboard."""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from funker.gateway.request.headers import credential_of
from funker.protocol.errors import RouterUnavailable
from funker.protocol.status import RouterStatus
from funker.telemetry.controller_conditions import diagnose_controller, router_down


async def controller(request: Request) -> Response:
    """Return the controller's conditions. This works even while the job service is down."""
    credential = credential_of(request.headers.get("authorization", ""))
    if not credential:
        return JSONResponse([], 401)
    try:
        reply = await request.app.state.router.query("controller", credential=credential)
        conditions = diagnose_controller(RouterStatus.from_json(reply))
    except RouterUnavailable as error:
        conditions = [router_down(error.message)]
    return JSONResponse([condition.to_json() for condition in conditions])


ROUTES = [Route("/page/controller", controller)]
