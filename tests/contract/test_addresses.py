"""Host names and paths of functions. Functions share a host name, but never an address."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.errors import AddressTaken
from funker.deploy.deployer import Deployer
from tests.backend_cases import on_both_backends
from tests.deploying import deploy_spec
from tests.waiting import until


def reported_route(platform, name: str) -> dict[str, Any]:
    """Return the function's host and path, as the router reports them to the gateway."""
    function: dict[str, Any] = platform.controller.query("status")["functions"].get(name, {})
    http = function.get("http") or {}
    return {field: http[field] for field in ("host", "path") if field in http}


@on_both_backends
def test_the_older_function_keeps_a_contested_host_and_path(platform) -> None:
    host = f"{platform.name('host')}.example.com"
    first = platform.deploy_new(http_host=host, http_path="/cart")
    backend = platform.backend
    spec = backend.deployed()[first.name].changed(name=platform.name())
    with pytest.raises(AddressTaken, match=f"it belongs to {first.name}"):
        deploy_spec(Deployer(backend), spec)
    assert spec.name not in backend.deployed()
    deploy_spec(Deployer(backend), spec.changed(http_path="/price"))
    # As if both functions had been deployed at the same moment.
    backend.deploy(spec)
    by_name = {function.name: function for function in backend.functions()}
    assert by_name[first.name].http.to_json() == {"host": host, "path": "/cart"}
    assert by_name[spec.name].warnings == (f"{host}/cart belongs to {first.name}, which is older",)
    until(lambda: not reported_route(platform, spec.name))
    assert reported_route(platform, first.name) == {"host": host, "path": "/cart"}
    backend.remove(first.name)
    until(lambda: reported_route(platform, spec.name))
