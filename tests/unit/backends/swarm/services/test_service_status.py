"""The state of a function, read from its service. No engine."""

from __future__ import annotations

from typing import Any

from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.backends.swarm.services.service_status import deployed_function
from funker.spec import FunctionSpec, ScalePolicy


def service(mode: str = "Replicated", **labels: str) -> dict[str, Any]:
    raw_service = service_spec(
        FunctionSpec(name="add", image="sha256:1"), SwarmContext(networks={"funker": "n0"})
    )
    raw_service["Labels"] |= labels
    raw_service["Mode"] = {mode: raw_service["Mode"]["Replicated"]}
    times = {"CreatedAt": "2026-01-02T03:04:05.1Z", "UpdatedAt": "2026-01-02T03:04:05.1Z"}
    return {"ID": "s1", "Spec": raw_service, **times}


def test_a_list_shows_the_policies_and_what_is_wrong_with_them() -> None:
    status = deployed_function(service(**{"funker.scale.max": "5", "funker.retries": "x"}))
    assert (status.spec.scale, status.pinned) == (ScalePolicy(max=5), False)
    assert any("label funker.retries: " in warning for warning in status.warnings)


def test_a_service_of_another_mode_can_t_be_scaled_by_load_and_has_a_warning() -> None:
    status = deployed_function(service("Global", **{"funker.scale.max": "5"}))
    assert status.spec.scale is None
    assert any("its mode is global" in warning for warning in status.warnings)


def test_a_function_with_a_key_needs_a_router() -> None:
    assert not deployed_function(service()).needs_router
    keyed = service()
    key = {"SecretName": "any", "File": {"Name": "funker-client-key"}}
    keyed["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"] = [key]
    assert deployed_function(keyed).needs_router


def test_the_user_s_settings_are_shown_without_those_that_a_deploy_adds() -> None:
    spec = FunctionSpec(
        name="add",
        image="sha256:1",
        env={"COLOUR": "blue"},
        secrets=("db", "funker-client-key"),
        limit_cpu=0.5,
        limit_memory="64m",
        reserve_cpu=0.25,
        constraints=("node.role==worker",),
    )
    swarm = SwarmContext(networks={"funker": "n0"}, secrets={"db": "s0", "funker-client-key": "s1"})
    raw_service = {**service(), "Spec": service_spec(spec, swarm)}
    function = deployed_function(raw_service)
    settings = function.spec
    assert function.labels["funker.function"] == "true"
    assert (function.env, [secret.source for secret in settings.secrets]) == (
        {"COLOUR": "blue"},
        ["db"],
    )
    assert (settings.limit_cpu, settings.limit_memory) == (0.5, 64 << 20)
    assert (settings.reserve_cpu, settings.reserve_memory) == (0.25, None)
    assert function.constraints == ("node.role==worker",)
