"""The removal of expired environments."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from funker.backends.controllers import FleetSnapshot
from funker.backends.errors import BackendError
from funker.reconciler import expiry
from funker.spec import FunctionSpec
from funker.spec.environments import EnvironmentLabel
from tests.unit.cli.fake_backend import memory_operations


class BackendWithStuckFunctions:
    """Has one expired environment for each name, and can't remove those that begin with `stuck`."""

    def __init__(self, *names: str) -> None:
        self.operations = memory_operations()
        self.attempts: list[str] = []
        self.specs = {
            name: FunctionSpec(
                name=name,
                image=f"sha256:{64 * '0'}",
                labels=EnvironmentLabel("shop", name, f"-{name}", (), expires=1).label(),
            )
            for name in names
        }

    def deployed(self) -> dict[str, FunctionSpec]:
        return dict(self.specs)

    def versions(self, _: str) -> list[object]:
        return []

    def pending_deploys(self) -> dict[str, str]:
        return {}

    def remove(self, name: str, **_: object) -> None:
        self.attempts.append(name)
        if name.startswith("stuck"):
            raise BackendError(f"{name} can't be removed")
        del self.specs[name]


@pytest.mark.parametrize(
    ("retry_s", "attempts"),
    [
        (60.0, ["stuck1", "stuck2", "other"]),
        (0.0, ["stuck1", "stuck2", "other", "stuck1", "stuck2"]),
    ],
)
def test_environments_that_cannot_be_removed_block_no_others(
    monkeypatch: pytest.MonkeyPatch, retry_s: float, attempts: list[str]
) -> None:
    monkeypatch.setattr(expiry, "RETRY_DELAY_S", retry_s)
    backend = BackendWithStuckFunctions("stuck1", "stuck2", "other")
    remover = expiry.Expiry(backend)
    for _ in range(5):
        specs = backend.specs.values()
        functions = [SimpleNamespace(name=spec.name, labels=spec.labels) for spec in specs]
        (action,) = remover.reconcile(FleetSnapshot(0.0, functions))
        action.run()
    assert backend.attempts == attempts
