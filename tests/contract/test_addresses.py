"""Host names and paths of functions. Functions share a host name, but never an address."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.errors import AddressTaken
from funker.deploy.deployer import Deployer
from tests.waiting import until


def reported(platform, name: str) -> dict[str, Any]:
    """Return what the gateway hears about the function's address."""
    found: dict[str, Any] = platform.controller.query("status")["functions"].get(name, {})
    return found.get("http") or {}


@pytest.mark.release(on="swarm")
def test_the_older_function_keeps_a_contested_host_and_path(platform) -> None:
    host = f"{platform.name('host')}.example.com"
    first = platform.deploy_new(http_host=host, http_path="/cart")
    backend = platform.backend
    spec = backend.deployed()[first.name].changed(name=platform.name())
    with pytest.raises(AddressTaken, match=f"it belongs to {first.name}"):
        Deployer(backend).deploy_spec(spec)
    assert spec.name not in backend.deployed()
    Deployer(backend).deploy_spec(spec.changed(http_path="/price"))
    # As if both functions had been deployed at the same moment.
    backend.deploy(spec)
    found = {function.name: function for function in backend.functions()}
    assert found[first.name].http == {"host": host, "path": "/cart"}
    assert found[spec.name].warnings == (f"{host}/cart belongs to {first.name}, which is older",)
    until(lambda: not reported(platform, spec.name))
    assert reported(platform, first.name) == {"host": host, "path": "/cart"}
    backend.remove(first.name)
    until(lambda: reported(platform, spec.name))
