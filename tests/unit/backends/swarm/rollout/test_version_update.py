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


def make_service(name: str = "add", **fields) -> dict[str, Any]:
    spec = FunctionSpec(name=name, image=ID, replicas=5, **fields)
    return service_spec(spec, SwarmContext(networks={"funker": "n0", "shop": "n1"}))


def test_a_preflight_is_the_same_version_with_one_replica_and_no_calls() -> None:
    shop = Network(name="shop", aliases=("sum",))
    wanted = make_service(
        env={"KEY": "value"}, networks=(shop,), limit_cpu=0.5, constraints=("a==b",)
    )
    original = copy.deepcopy(wanted)
    preflight = preflight_spec(wanted, "1f2e")
    assert wanted == original
    assert (preflight["Name"], preflight["Mode"]) == (
        "add-trial-1f2e",
        {"Replicated": {"Replicas": 1}},
    )
    assert preflight["Labels"] == {"funker.trial": "add"}
    template = preflight["TaskTemplate"]
    assert template["Networks"] == [{"Target": "n0"}, {"Target": "n1"}]
    changed = {"FUNKER_FUNCTION=add", "FUNKER_ALIASES=add-trial-1f2e", "FUNKER_ROUTER=direct"}
    original_env = set(wanted["TaskTemplate"]["ContainerSpec"]["Env"])
    assert set(template["ContainerSpec"]["Env"]) - original_env == changed
    assert "KEY=value" in template["ContainerSpec"]["Env"]
    for section in ("Resources", "Placement", "RestartPolicy"):
        assert template[section] == wanted["TaskTemplate"][section]


@pytest.mark.parametrize("name", ["a" * MAX_NAME_CHARS, "a" * 51 + "-" * 11 + "b"])
def test_the_preflight_s_name_is_valid_for_the_longest_function_names(name: str) -> None:
    preflight = preflight_spec(make_service(name), "1f2e")
    assert check_name(preflight["Name"]).endswith("a-trial-1f2e")
    assert preflight["Labels"] == {"funker.trial": name}


GPU = {"gpu": 1}


def verified_change(
    before: dict[str, Any],
    wanted: dict[str, Any],
    monkeypatch: pytest.MonkeyPatch,
    *,
    full: bool = False,
    recommends: str = "",
) -> ServiceChange:
    """Return an update of a service after its preflight. If `full`, no node has capacity for it."""

    def preflight(*_, **__) -> Pong:
        if full:
            raise NoNodeFits("no suitable node (insufficient resources on 1 node)")
        return Pong(number=1, state="idle", health_check=recommends)

    monkeypatch.setattr(service_change, "run_preflight", preflight)
    monkeypatch.setattr(health_check, "_interval", lambda _: 1)
    engine = SimpleNamespace(errors=contextlib.nullcontext)
    change = ServiceChange(engine, {"ID": "s", "Spec": before}, copy.deepcopy(wanted))
    change.verify()
    return change


def test_the_old_version_stops_first_only_if_that_frees_resources(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with_gpu = make_service(generic_resources=GPU)
    change = verified_change(with_gpu, with_gpu, monkeypatch, full=True)
    assert (change.desired_spec["UpdateConfig"], change.is_verified) == (UPDATE_IN_PLACE, False)
    with pytest.raises(NoNodeFits):
        verified_change(make_service(), with_gpu, monkeypatch, full=True)


@pytest.mark.parametrize("last_update", [UPDATE_IN_PLACE, UPDATE_AT_ONCE])
def test_the_update_is_start_first_again_after_a_preflight(
    monkeypatch: pytest.MonkeyPatch, last_update: dict[str, Any]
) -> None:
    before = make_service(generic_resources=GPU) | {"UpdateConfig": last_update}
    assert verified_change(before, before, monkeypatch).desired_spec["UpdateConfig"] == UPDATE


@pytest.mark.parametrize(
    ("recommended", "test"),
    [
        ("until true", ["CMD-SHELL", "until true"]),
        ("", ["NONE"]),  # another runtime, or a replica that loads fast and takes one call
    ],
)
def test_the_service_gets_the_health_check_that_its_replica_recommends(
    monkeypatch: pytest.MonkeyPatch, recommended: str, test: list[str]
) -> None:
    wanted = verified_change(
        make_service(), make_service(), monkeypatch, recommends=recommended
    ).desired_spec
    template = wanted["TaskTemplate"]
    assert template["ContainerSpec"]["Healthcheck"]["Test"] == test
    assert specs_equal(template, make_service()["TaskTemplate"]), "it would be deployed again"
    preflight = preflight_spec(wanted, "1f2e")["TaskTemplate"]["ContainerSpec"]
    assert preflight["Healthcheck"] == {"Test": ["NONE"]}


def test_a_version_that_was_replaced_in_place_is_restored_in_place(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    before = make_service(generic_resources=GPU)
    deploy = verified_change(
        before, make_service(generic_resources=GPU, env={"NEW": "1"}), monkeypatch, full=True
    )
    deploy.after = {"Spec": deploy.desired_spec}
    written: list[dict[str, Any]] = []
    monkeypatch.setattr(deploy._services, "update", lambda _, spec, **__: written.append(spec))
    monkeypatch.setattr(deploy._services, "existing", lambda _: {"Spec": before})
    monkeypatch.setattr(service_change, "wait_for_update", lambda *_: None)
    deploy.restore()
    assert written == [before | {"UpdateConfig": UPDATE_IN_PLACE}]
