"""Which functions a project's deploy leaves unchanged."""

from __future__ import annotations

import pytest

from funker.deploy.deployer import Deployer
from funker.spec import FunctionSpec
from tests.unit.cli.fake_backend import FakeBackend

BUILT = "funker/add:0123456789ab"
LOCAL = FunctionSpec(name="add", image=f"sha256:{'a' * 64}", image_name=BUILT)
PUSHED = LOCAL.changed(image=f"reg/add@sha256:{'b' * 64}")


@pytest.mark.parametrize(
    ("before", "wanted", "outcome"),
    [
        (PUSHED, PUSHED, "unchanged"),
        (LOCAL, PUSHED, "updated"),  # no longer bound to the node with the image
        (PUSHED, LOCAL, "unchanged"),  # the registry may be away for a moment
    ],
)
def test_the_same_source_is_redeployed_only_to_replace_a_local_image_with_a_pushed_one(
    before: FunctionSpec, wanted: FunctionSpec, outcome: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = FakeBackend()
    backend.specs["add"] = before
    deployer = Deployer(backend)
    monkeypatch.setattr(deployer, "_list_serving", lambda: {"add": backend.find("add")})
    assert deployer.deploy_spec(wanted).outcome == outcome
