"""Serves `funker.signatures`, which lists the functions for `/openapi.json`.

Unlike `funker.page`, it needs no key. A client without one sees only the public functions.
"""

from __future__ import annotations

from funker.jobs.dashboard.context import DashboardContext
from funker.protocol.key_permissions import ANONYMOUS_OWNER, covers, is_reserved
from funker.protocol.messages import Call
from funker.service.builtin_request import Request, read_request
from funker.spec.canary import LABEL as CANARY
from funker.spec.labels import read_http
from funker.spec.signature import LABEL as SIGNATURE


class ListSignatures(Request):
    """List the functions that the caller may call, each with its signature label."""

    do = "ls"


async def handle_signatures(context: DashboardContext, call: Call) -> object:
    """Handle a call of `funker.signatures`: `{"do": "ls"}`. Raises `FunkerError`."""
    request_class, fields = read_request(call, {ListSignatures.do: ListSignatures})
    request_class(**fields)
    public = await context.history.grants(ANONYMOUS_OWNER)
    # For an empty name, the router would return the job service's own grants.
    granted = await context.history.grants(call.caller) if call.caller else ()
    # Strangers get the cached list, unless it lacks a function, so that they don't load the engine.
    functions = await context.functions(bypass_cache=bool(call.caller))
    names = {function["name"] for function in functions}
    if not call.caller and any(not is_reserved(name) and name not in names for name in public):
        functions = await context.functions(bypass_cache=True)
    hidden = await context.hidden_from(call, granted)
    entries = []
    for function in functions:
        name, labels = function["name"], function["labels"]
        if name in hidden:
            continue
        # The cached labels may be those of a private version, from before a rollback.
        is_public = covers(public, name) and read_http(labels).public
        if SIGNATURE in labels and CANARY not in labels and (is_public or covers(granted, name)):
            entries.append({"name": name, "label": labels[SIGNATURE], "is_public": is_public})
    return {"functions": entries}
