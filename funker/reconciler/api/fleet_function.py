"""`funker.fleet`: the admin API, for callers without access to the Docker engine.

Its callers are the gateway, functions, and users with a key:

    funker.call("funker.fleet", do="inspect", name="add")

Each request is a class in one of the `*_requests` modules, with its arguments as fields. Requests
that deploy or remove something need `funker up --remote-deploy`. An attacker who controls the
router could send them too, so the reconciler checks each request itself, and limits the privileges
of functions deployed this way.

FUNKER_REMOTE_DEPLOY  `1`: callers may also deploy and remove functions, and manage secrets
FUNKER_BASE           the base image of functions
FUNKER_ROUTER         the router's address (funker-router:5571)
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context

from funker.backends.base import Backend
from funker.backends.operations.manager import Requester, requester
from funker.protocol.errors import Unauthorized
from funker.protocol.key_files import ROUTER_NAME, ROUTER_PORT
from funker.protocol.key_permissions import DEPLOY, FLEET, PREVIEW
from funker.protocol.messages import Call
from funker.reconciler.api.context import FleetContext, FleetRequest
from funker.reconciler.api.deploy_requests import (
    Apply,
    ApplyPreview,
    Begin,
    BeginPreview,
    Deploy,
    Progress,
    RmPreview,
)
from funker.reconciler.api.function_requests import (
    Info,
    Inspect,
    Logs,
    Ls,
    Nodes,
    Restart,
    Rm,
    Rollback,
    Scale,
    Versions,
)
from funker.reconciler.api.secret_requests import SecretRm, Secrets, SecretSet
from funker.reconciler.router_link import router_client_keys
from funker.service.builtin_function import BuiltinFunction, BuiltinServer
from funker.service.builtin_request import read_request

log = logging.getLogger(__name__)

#: Maximum concurrent calls. Each has a thread.
MAX_CONCURRENT_CALLS = 32
#: How long a call without a deadline waits for another change of the function.
DEFAULT_WAIT_S = 30.0


class FleetFunction:
    """Handles calls to `funker.fleet` on one event loop. Requests run in a thread pool."""

    def __init__(self, context: FleetContext) -> None:
        self.context = context
        self._threads = ThreadPoolExecutor(
            MAX_CONCURRENT_CALLS, thread_name_prefix="funker-fleet-call"
        )

    async def __call__(self, call: Call) -> object:
        """Handle a call on behalf of `BuiltinServer`. Raises `FunkerError`."""
        request_type, fields = read_request(call, SCOPES.get(call.function, REQUESTS))
        if request_type.requires_remote_deploy and not self.context.remote_deploy:
            raise Unauthorized(
                f"{request_type.do}: remote deploys are disabled on this control plane",
                hint="`funker up --remote-deploy` allows it to callers of funker.fleet.",
            )
        if "by" in request_type.model_fields:
            fields["by"] = call.caller
        request = request_type(**fields)
        context = copy_context()
        context.run(requester.set, _requester_of(call))
        return await asyncio.get_running_loop().run_in_executor(
            self._threads, context.run, request.handle, self.context
        )


def _requester_of(call: Call) -> Requester:
    """A call may spend half of its time on waiting for another change of the function."""
    wait_s = call.deadline_ms / 2000 if call.deadline_ms else DEFAULT_WAIT_S
    return Requester(call.caller or FLEET, time.monotonic() + wait_s)


def open_fleet_function(environ: Mapping[str, str], backend: Backend) -> FleetFunction:
    """Create the handler. FUNKER_REMOTE_DEPLOY=1 enables the requests for deployers."""
    context = FleetContext(
        backend,
        remote_deploy=environ.get("FUNKER_REMOTE_DEPLOY") == "1",
        base=environ.get("FUNKER_BASE") or None,
    )
    return FleetFunction(context)


def serve(environ: Mapping[str, str], handler: FleetFunction) -> BuiltinServer:
    """Serve `funker.fleet` and its restricted scopes through the router at FUNKER_ROUTER.

    Authenticates with the router's own key, as `open_link` does. Raises `FunkerError`.
    """
    router = environ.get("FUNKER_ROUTER") or f"{ROUTER_NAME}:{ROUTER_PORT}"
    functions = [BuiltinFunction(name, handler, MAX_CONCURRENT_CALLS) for name in (FLEET, *SCOPES)]
    return BuiltinServer(functions, router=router, keys=router_client_keys(environ))


#: The request classes, by the value of `do`.
REQUESTS: Mapping[str, type[FleetRequest]] = {
    request.do: request
    for request in (
        Info,
        Ls,
        Inspect,
        Logs,
        Nodes,
        Scale,
        Restart,
        Versions,
        Rollback,
        Deploy,
        Begin,
        Apply,
        Progress,
        Rm,
        Secrets,
        SecretSet,
        SecretRm,
    )
}
#: The requests of each restricted scope. A key can be granted a scope instead of the entire API.
SCOPES: Mapping[str, Mapping[str, type[FleetRequest]]] = {
    DEPLOY: {request.do: request for request in (Deploy, Begin, Apply, Progress)},
    PREVIEW: {request.do: request for request in (BeginPreview, ApplyPreview, Progress, RmPreview)},
}
