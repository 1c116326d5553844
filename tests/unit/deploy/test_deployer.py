"""Which functions a deploy leaves unchanged, and what it does with their canaries."""

from __future__ import annotations

import pytest

from funker.backends.errors import DeployFailed, Overtaken
from funker.deploy import smoke_tests
from funker.deploy.deployer import Deployer
from funker.deploy.request import DeployRequest
from funker.names.canaries import canary_of
from funker.progress_log import progress_handler
from funker.spec import FunctionConfig, FunctionSpec
from funker.spec.canary import as_canary
from funker.spec.rollout import RolloutRecord, canary_id
from tests.deploying import deploy_spec
from tests.unit.cli.fake_backend import FakeBackend

BUILT = "funker/add:0123456789ab"
LOCAL = FunctionSpec(name="add", image=f"sha256:{'a' * 64}", image_name=BUILT)
PUSHED = LOCAL.changed(image=f"reg/add@sha256:{'b' * 64}")
NEW = FunctionSpec(name="add", image=f"sha256:{'c' * 64}")
WITH_CHECKS = FunctionConfig(name="add", image=NEW.image, checks=("x=1 => 1",))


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
    assert deploy_spec(deployer, wanted).outcome == outcome


@pytest.mark.parametrize("error", [DeployFailed("the check has failed"), KeyboardInterrupt()])
def test_a_failed_or_interrupted_check_keeps_the_old_version_and_leaves_no_canary(
    error, monkeypatch
):
    def check(*_, **__):
        assert canary_of("add") in backend.deployed()
        raise error

    backend = FakeBackend()
    backend.deploy(LOCAL)
    monkeypatch.setattr(smoke_tests, "check", check)
    with pytest.raises(type(error)):
        deploy_spec(Deployer(backend), NEW, WITH_CHECKS)
    assert backend.deployed() == {"add": LOCAL}


@pytest.mark.parametrize(
    ("old", "new", "weight", "lost"),
    [
        ({"public": True}, {}, 0.1, "`--public`"),
        ({"public_paths": ("/hook",)}, {}, 0.1, "`--public-path /hook`"),
        ({"public": True}, {"public": True}, 0.1, ""),
        ({}, {"public": True}, 0.1, ""),
        ({"public": True}, {}, 0.0, ""),
    ],
)
def test_a_canary_with_narrower_access_warns_before_it_starts(old, new, weight, lost, monkeypatch):
    monkeypatch.setattr(smoke_tests, "check", lambda *_, **__: None)
    backend = FakeBackend()
    backend.deploy(LOCAL.changed(**old))
    warnings = []

    def warn(text):
        assert canary_of("add") not in backend.deployed()
        warnings.append(text)

    with progress_handler(str, warn=warn):
        deploy_spec(
            Deployer(backend, DeployRequest(canary_weight=weight)), NEW.changed(**new), WITH_CHECKS
        )
    expected = (
        f"add: the canary has narrower access, without {lost}. Once it starts, that closes add "
        "for all visitors, and not only for 10%"
    )
    assert warnings == ([expected] if lost else [])


def test_a_deploy_succeeds_if_the_reconciler_removes_the_earlier_canary_meanwhile():
    backend = FakeBackend()
    backend.deploy(LOCAL)
    backend.deploy(as_canary(PUSHED, 0.1))
    deployer = Deployer(backend)
    backend.remove(canary_of("add"))  # while the image is built
    assert deploy_spec(deployer, NEW).outcome == "updated"
    assert backend.deployed() == {"add": NEW}


@pytest.mark.parametrize("is_finished", [False, True])
def test_deploying_the_current_version_is_no_false_success_if_its_canary_is_promoted(is_finished):
    backend = FakeBackend()
    backend.deploy(LOCAL)
    backend.deploy(canary := as_canary(NEW, 0.1))
    deployer = Deployer(backend)
    id = canary_id(canary.labels)
    backend.save_rollout(
        RolloutRecord(function="add", kind="canary", id=id, phase="promoting", started=0)
    )
    if is_finished:
        backend.deploy(NEW)
        backend.remove(canary.name)
    with pytest.raises(Overtaken):
        deploy_spec(deployer, LOCAL)
