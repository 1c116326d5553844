"""Translation between OpenFaaS and Funker."""

from __future__ import annotations

from typing import Any

import pytest
from starlette.requests import Request

from funker.gateway.api.openfaas import OPERATIONS, config_of, status_of
from funker.protocol.errors import Unauthorized
from funker.spec import FunctionConfig
from funker.spec.openfaas import FunctionDeployment

#: The request of `faas-cli deploy`.
DEPLOYMENT = {
    "service": "env",
    "image": "ghcr.io/openfaas/alpine:latest",
    "network": "",
    "envProcess": "env",
    "envVars": {"COLOUR": "blue"},
    "constraints": ["node.role == worker"],
    "secrets": ["token"],
    "labels": {"com.openfaas.scale.min": "2", "com.openfaas.scale.max": "5", "team": "shop"},
    "annotations": {"topic": "orders"},
    "limits": {"memory": "40Mi", "cpu": "100m"},
    "requests": {"memory": "20Mi"},
    "readOnlyRootFilesystem": True,
}


def test_a_deployment_becomes_a_valid_config() -> None:
    config = FunctionConfig(**config_of(FunctionDeployment(**DEPLOYMENT), public=True))
    assert (config.name, config.image, config.public) == ("env", DEPLOYMENT["image"], True)
    assert config.env == {"COLOUR": "blue", "fprocess": "env"}
    assert [secret.target for secret in config.secrets] == ["/var/openfaas/secrets/token"]
    assert (config.limit_memory, config.limit_cpu) == (64 << 20, 0.1)
    assert config.reserve_memory == 20 << 20
    assert config.scale is not None
    assert (config.scale.min, config.scale.max) == (2, 5)
    assert config.read_only
    assert config.labels["com.openfaas.label.team"] == "shop"


def test_a_function_s_status_repeats_its_deployment() -> None:
    config = config_of(FunctionDeployment(**DEPLOYMENT), public=True)
    function = {
        **{key: config[key] for key in ("name", "image", "env", "constraints", "read_only")},
        "labels": config["labels"],
        "secrets": ["token"],
        "limits": {"memory": 64 << 20, "cpus": 0.1},
        "reservations": {"memory": None},
        "replicas": 2,
        "running": 1,
        "created_at": "2026-12-17T10:00:00.000000Z",
    }
    status = status_of(function, 7).model_dump(by_alias=True, exclude_none=True)
    for name in ("envProcess", "envVars", "constraints", "secrets", "annotations"):
        assert status[name] == DEPLOYMENT[name]
    assert status["labels"] == {**DEPLOYMENT["labels"], "faas_function": "env"}
    assert status["limits"] == DEPLOYMENT["limits"]
    assert (status["replicas"], status["availableReplicas"], status["invocationCount"]) == (2, 1, 7)
    assert status["namespace"] == "openfaas-fn"


def test_a_function_scaled_to_zero_counts_as_available() -> None:
    function: dict[str, Any] = dict.fromkeys(("image", "created_at"), "")
    function |= {"name": "env", "labels": {}, "env": {}, "constraints": [], "secrets": []}
    function |= {"limits": {}, "reservations": {}, "read_only": False, "replicas": 0, "running": 0}
    assert status_of(function, 0).available_replicas == 1


class FleetWithoutToken:
    """The router refuses each request."""

    async def send(self, _):
        raise Unauthorized("no token")

    async def call_counts(self):
        raise Unauthorized("no token")


@pytest.mark.parametrize("operation", OPERATIONS, ids=lambda each: f"{each.method} {each.path}")
async def test_no_operation_answers_unless_the_router_accepts_the_token(operation) -> None:
    fields = {**DEPLOYMENT, "name": "env", "functionName": "env", "replicas": 1, "value": "secret"}
    body = operation.body(**fields) if operation.body else None
    parameters = {"name": "env", "namespace": "openfaas-fn"}
    request = Request({"type": "http", "query_string": b"name=env", "path_params": parameters})
    with pytest.raises(Unauthorized):
        await operation.handler(FleetWithoutToken(), body, request)
