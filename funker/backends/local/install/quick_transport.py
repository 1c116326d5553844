"""Connects `funker call` to the router without the backend, whose models are slow to import."""

from __future__ import annotations

import os
from collections.abc import Mapping

from funker.backends.local import agent_api, paths
from funker.client.caller_settings import max_body
from funker.client.transport.threaded import Routed
from funker.protocol.key_files import read_client_keys, router_keys


def connect(environ: Mapping[str, str], name: str) -> Routed | None:
    """Return a transport if the agent runs a function of this name, with `Local.transport`'s key.

    After None, the backend resolves the name or explains the problem. Raises `BackendError`, or
    `Unauthorized` for an invalid key file.
    """
    root = paths.root(environ)
    # The agent still lists a removed function while its replicas stop.
    if not os.path.exists(f"{paths.functions(root)}/{name}.json"):  # noqa: PTH110 - never raises
        return None
    if name not in agent_api.send_request_at(root, "status")["functions"]:
        return None
    key_file = environ.get("FUNKER_KEY_FILE")
    keys = read_client_keys(key_file) if key_file else router_keys(paths.router_key(root)).as_client
    return Routed(paths.router_endpoint(root), keys=keys, max_body=max_body())
