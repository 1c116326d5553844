"""Reconstructing a function spec from its swarm service."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from funker.backends.swarm.services.service_reader import spec_of, valid_settings
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.spec import FunctionSpec, ScalePolicy, Secret, SpecError

ID = "sha256:" + "a" * 64
NETWORKS = {"n0": "funker", "n1": "shop"}
SWARM = SwarmContext(
    networks={name: identity for identity, name in NETWORKS.items()},
    secrets={"db": "s1", "key": "s2"},
    configs={"settings": "c1"},
    node="worker1",
    key="public",
)


def round_trip(**fields) -> tuple[FunctionSpec, FunctionSpec]:
    """Return a spec, and the spec read back from its service."""
    spec = FunctionSpec(**{"name": "add", "image": ID, "image_name": "add:1", **fields})
    key = Secret(source="key", target="funker-client-key")
    joining = spec.changed(secrets=(*spec.secrets, key), user=spec.user or "10001:10001")
    networks = SWARM.networks if spec.networks else {"funker": "n0"}
    swarm = replace(SWARM, networks=networks)
    return spec, spec_of({"Spec": service_spec(joining, swarm)}, NETWORKS)


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"scale": ScalePolicy(min=0, idle=60), "replicas": 3},
        {"timeout": "90s", "max_stream": "1h", "max_body": "64m", "handler": "app:run"},
        {"calls": {"idempotent": True, "retries": 3}, "triggers": {"schedule": "@daily"}},
        {"may_call": "add,shop_*", "public": True, "http_host": "a.example", "http_path": "/x"},
        {"isolation": "process", "preload": True, "slots": 4, "ulimits": {"as": "1g", "cpu": 3}},
        {"isolation": "process", "writable": ("/data", "/srv")},
        {"isolation": "none", "max_calls": 10, "max_memory": "1g"},
        {"env": {"A": "{{ x }}", "B": "{{.Node.ID}}", "FUNKER_ROUTER": "direct"}},
        {"secrets": ["db"], "configs": ["source=settings,target=/etc/x,mode=0400"]},
        {"mounts": ["source=data,target=/data,ro", "type=tmpfs,target=/scratch,tmpfs-size=1m"]},
        {"networks": ["name=shop,alias=a,alias=b"]},
        {"constraints": ["node.role==worker"], "platform": "linux/arm64"},
        {"limit_cpu": 0.5, "limit_memory": "64m", "limit_pids": 0, "reserve_memory": "32m"},
        {"generic_resources": {"gpu": 1}, "labels": {"team": "blue"}},
        {"read_only": False, "user": "app", "cap_add": ["NET_RAW"]},
    ],
)
def test_a_spec_survives_the_round_trip_through_its_service(fields: dict[str, Any]) -> None:
    spec, restored = round_trip(**fields)
    assert restored == spec


def in_stack(variables: dict[str, str], **labels: str) -> dict[str, Any]:
    """Return a service from a stack file, with as few fields as Docker allows."""
    return {
        "Spec": {
            "Name": "shop_add",
            "Labels": {
                "funker.function": "true",
                "com.docker.stack.namespace": "shop",
                **{f"funker.{name}": text for name, text in labels.items()},
            },
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "add:1",
                    "Hostname": "x",
                    "Env": [f"{name}={text}" for name, text in variables.items()],
                }
            },
            "Mode": {"Global": {}},
        }
    }


def test_a_service_of_a_stack_file_has_a_spec() -> None:
    restored = spec_of(in_stack({}), {})
    assert (restored.name, restored.image_name, restored.labels) == ("shop_add", "add:1", {})


def test_invalid_settings_of_a_service_are_skipped() -> None:
    service = in_stack({"FUNKER_TIMEOUT": "soon", "COLOUR": "blue"}, retries="3", idempotent="true")
    with pytest.raises(SpecError, match="soon"):
        spec_of(service, {})
    restored = valid_settings(service)
    assert (restored.name, restored.env, restored.timeout) == ("shop_add", {"COLOUR": "blue"}, 60)
    assert restored.calls.retries == 3
