"""Changes the labels of a node. Commands and the reconciler do that concurrently."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping

import docker.errors

from funker.backends.swarm.engine.client import Engine

#: Attempts to write a node when concurrent updates cause version conflicts. Each conflict means
#: that another writer has succeeded, so this is also how many writers may compete.
_MAX_WRITE_ATTEMPTS = 50


def update(
    engine: Engine, node_id: str, change: Callable[[Mapping[str, str]], Mapping[str, str]]
) -> None:
    """Apply `change` to the node's latest labels. Ignores a node that has left the swarm."""
    for attempt in itertools.count(1):
        try:
            node = engine.api.inspect_node(node_id)
            current = node["Spec"].get("Labels") or {}
            if (labels := change(current)) != current:
                spec = {**node["Spec"], "Labels": labels}
                engine.api.update_node(node_id, node["Version"]["Index"], spec)
        except docker.errors.NotFound:
            pass
        except docker.errors.APIError as error:
            if "out of sequence" in str(error.explanation) and attempt < _MAX_WRITE_ATTEMPTS:
                continue
            raise
        return
