"""Version updates of a service, with and without a preflight. No engine."""

from __future__ import annotations

import contextlib
import copy
from types import SimpleNamespace
from typing import Any

import pytest

from funker.backends.errors import NoNodeFits
from funker.backends.swarm.rollout import service_change
from funker.backends.swarm.rollout.preflight import preflight_spec
from funker.backends.swarm.rollout.service_change import ServiceChange
from funker.backends.swarm.services import health_check
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec, specs_equal
from funker.backends.swarm.services.update_config import UPDATE, UPDATE_AT_ONCE, UPDATE_IN_PLACE
from funker.protocol.messages import Pong
from funker.spec import FunctionSpec, Network, check_name
from funker.spec.parse.values import MAX_NAME_CHARS

ID = "sha256:" + "a" * 64


def made(name: str = "add", **fields) -> dict[str, Any]:
    spec = FunctionSpec(name=name, image=ID, replicas=5, **fields)
    return service_spec(spec, SwarmContext(networks={"funker": "n0", "shop": "n1"}))


def test_a_trial_is_the_same_version_with_one_replica_and_no_calls() -> None:
    shop = Network(name="shop", aliases=("sum",))
    wanted = made(env={"KEY": "value"}, networks=(shop,), limit_cpu=0.5, constraints=("a==b",))
    kept = copy.deepcopy(wanted)
    tried = preflight_spec(wanted, "1f2e")
    assert wanted == kept
    assert (tried["Name"], tried["Mode"]) == ("add-trial-1f2e", {"Replicated": {"Replicas": 1}})
    assert tried["Labels"] == {"funker.trial": "add"}
    template = tried["TaskTemplate"]
    assert template["Networks"] == [{"Target": "n0"}, {"Target": "n1"}]
    changed = {"FUNKER_FUNCTION=add", "FUNKER_ALIASES=add-trial-1f2e", "FUNKER_ROUTER=direct"}
    theirs = set(wanted["TaskTemplate"]["ContainerSpec"]["Env"])
    assert set(template["ContainerSpec"]["Env"]) - theirs == changed
    assert "KEY=value" in template["ContainerSpec"]["Env"]
    for part in ("Resources", "Placement", "RestartPolicy"):
        assert template[part] == wanted["TaskTemplate"][part]


@pytest.mark.parametrize("name", ["a" * MAX_NAME_CHARS, "a" * 51 + "-" * 11 + "b"])
def test_a_trial_s_name_is_valid_however_long_the_function_s_name_is(name: str) -> None:
    tried = preflight_spec(made(name), "1f2e")
    assert check_name(tried["Name"]).endswith("a-trial-1f2e")
    assert tried["Labels"] == {"funker.trial": name}


GPU = {"gpu": 1}


def verified(
    before: dict[str, Any],
    wanted: dict[str, Any],
    monkeypatch: pytest.MonkeyPatch,
    *,
    full: bool = False,
    recommends: str = "",
) -> ServiceChange:
    """Return an update of a service after its trial. If `full`, no node has room for a trial."""

    def trial(*_, **__) -> Pong:
        if full:
            raise NoNodeFits("no suitable node (insufficient resources on 1 node)")
        return Pong(number=1, state="idle", health_check=recommends)

    monkeypatch.setattr(service_change, "run_preflight", trial)
    monkeypatch.setattr(health_check, "_interval", lambda _: 1)
    engine = SimpleNamespace(errors=contextlib.nullcontext)
    change = ServiceChange(engine, {"ID": "s", "Spec": before}, copy.deepcopy(wanted))
    change.verify()
    return change


def test_the_old_version_stops_first_only_if_that_frees_resources(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    counted = made(generic_resources=GPU)
    change = verified(counted, counted, monkeypatch, full=True)
    assert (change.desired_spec["UpdateConfig"], change.is_verified) == (UPDATE_IN_PLACE, False)
    with pytest.raises(NoNodeFits):
        verified(made(), counted, monkeypatch, full=True)


@pytest.mark.parametrize("last_update", [UPDATE_IN_PLACE, UPDATE_AT_ONCE])
def test_the_old_version_stops_last_again_after_a_trial(
    monkeypatch: pytest.MonkeyPatch, last_update: dict[str, Any]
) -> None:
    before = made(generic_resources=GPU) | {"UpdateConfig": last_update}
    assert verified(before, before, monkeypatch).desired_spec["UpdateConfig"] == UPDATE


@pytest.mark.parametrize(
    ("says", "test"),
    [
        ("until true", ["CMD-SHELL", "until true"]),
        ("", ["NONE"]),  # another runtime, or a replica that loads fast and takes one call
    ],
)
def test_the_service_gets_the_health_check_that_its_replica_recommends(
    monkeypatch: pytest.MonkeyPatch, says: str, test: list[str]
) -> None:
    wanted = verified(made(), made(), monkeypatch, recommends=says).desired_spec
    checked = wanted["TaskTemplate"]
    assert checked["ContainerSpec"]["Healthcheck"]["Test"] == test
    assert specs_equal(checked, made()["TaskTemplate"]), "it would be deployed again"
    trial = preflight_spec(wanted, "1f2e")["TaskTemplate"]["ContainerSpec"]
    assert trial["Healthcheck"] == {"Test": ["NONE"]}


def test_an_interrupted_deploy_without_a_trial_restores_the_old_version(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    before = made(generic_resources=GPU)
    deploy = verified(before, made(generic_resources=GPU, env={"NEW": "1"}), monkeypatch, full=True)
    deploy.after = {"Spec": deploy.desired_spec}
    written: list[dict[str, Any]] = []
    monkeypatch.setattr(deploy._services, "update", lambda _, spec, **__: written.append(spec))

    def interrupted(*_, **__) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(service_change, "wait_for_update", interrupted)
    with pytest.raises(KeyboardInterrupt):
        deploy.wait()
    assert written == [before | {"UpdateConfig": UPDATE_IN_PLACE}]
