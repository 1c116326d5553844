"""Looks up names that may refer to adopted services, which `FunctionReader.find` refuses."""

from __future__ import annotations

from collections.abc import Iterable

from funker.backends.errors import NotAFunction, Removed
from funker.backends.interfaces.function_reader import FunctionReader
from funker.backends.models import DeployedFunction
from funker.protocol.errors import AmbiguousFunction, FunctionNotFound


def find_any(backend: FunctionReader, name: str) -> DeployedFunction:
    """Return the function with this name, or else the adopted service. Raises like `find`."""
    try:
        return backend.find(name)
    except NotAFunction as error:
        full_name = error.service()
    return adopted_named(backend.adopted(), full_name)


def adopted_named(services: Iterable[DeployedFunction], full_name: str) -> DeployedFunction:
    """Return the service with a name that was resolved earlier. Raises `Removed`."""
    for service in services:
        if service.name == full_name:
            return service
    raise Removed(full_name)


def refuse_adopted(backend: FunctionReader, names: Iterable[str]) -> None:
    """Raise `NotAFunction` if a name refers to an adopted service. Other names needn't exist."""
    for name in names:
        try:
            backend.find(name)
        except NotAFunction:
            raise
        except FunctionNotFound, AmbiguousFunction:
            continue
