"""Functions as a backend reports them, for tests."""

from __future__ import annotations

import dataclasses

from funker.backends.models import DeployedFunction
from funker.spec.function import FunctionSettings

_STATE = {field.name for field in dataclasses.fields(DeployedFunction)}


def deployed(like: DeployedFunction | None = None, /, **fields) -> DeployedFunction:
    """Return a function with these fields of the state and the spec, and all others from `like`."""
    spec = FunctionSettings(name="add") if like is None else like.spec
    settings = {name: fields.pop(name) for name in fields.keys() - _STATE}
    fields["spec"] = spec.changed(**settings)
    if like is not None:
        return dataclasses.replace(like, **fields)
    return DeployedFunction(**{"wanted": 1, "running": 1, **fields})
