"""What `funker.scale.cpu` and `--scale-cpu` accept, and what they let Funker do."""

import pytest

from funker.adoption.service import DataMount
from funker.adoption.settings import read_adoptions
from funker.spec import FunctionConfig, SpecError
from funker.spec.export import with_implied_defaults
from tests.unit.adoption.test_settings import (
    QUERY,
    ROUTER,
    VOLUME,
    adoption,
    limits,
    obstacles,
    service,
)

CPU = {"funker.scale.cpu": "70%"}
ZERO = {"funker.scale.min": "0"}
THREE = {"funker.scale.max": "3"}


@pytest.mark.parametrize(
    ("labels", "fields", "expected", "obstacle"),
    [
        ({}, {"networks": (), "published_ports": (80,)}, (1, 20), ""),
        (ROUTER, {"networks": ("other",)}, (1, 20), ""),
        (ROUTER | ZERO, {}, (0, 20), ""),
        (QUERY | ZERO, {}, (0, 20), ""),
        (ZERO, {}, (1, 20), "CPU use can't wake it"),
        (ROUTER | ZERO, {"published_ports": (80,)}, (1, 20), "published port"),
        (ROUTER | ZERO, {"networks": ("other",)}, (1, 20), "the gateway is on none"),
        ({}, {"is_replicated": False}, None, "isn't `replicated`"),
        ({}, {"mounts": (DataMount("/tls", "/etc/ssl", True, True),)}, (1, 20), ""),
        ({}, {"mounts": (VOLUME,)}, (1, 1), "would write to /data"),
        (ROUTER | ZERO, {"mounts": (VOLUME,)}, (0, 1), "would write to /data"),
        ({}, {"mounts": (VOLUME,), "replicas": 3}, (3, 3), "would write to /data"),
        ({}, {"replicas": 3}, (3, 20), ""),
        ({}, {"replicas": 30}, (30, 30), ""),
        (THREE, {"replicas": 5}, (3, 3), ""),
        ({"funker.scale.min": "2"}, {"replicas": 5}, (2, 20), ""),
        ({}, {"replicas": 0}, None, ""),
        ({"funker.scale.min": "2"}, {"replicas": 0}, None, ""),
        (ROUTER | ZERO, {"replicas": 0}, (0, 20), ""),
        (ROUTER | ZERO, {"is_stopped": True}, None, ""),
        (ZERO, {"mounts": (VOLUME,)}, (1, 1), "would write to /data"),
        (ROUTER, {"mounts": (VOLUME,), "networks": ()}, (1, 1), "would write to /data"),
        (THREE, {"mounts": (VOLUME,)}, (1, 3), ""),
        (THREE, {"mounts": (VOLUME,), "node_count": 2}, None, "could start on another node"),
        ({"funker.scale.cpu": "95%"}, {"cpu_limit": 1}, None, "at most 90%"),
        ({"funker.scale.cpu": "0"}, {}, None, "isn't a CPU target"),
        ({"funker.scale.cpu": "70"}, {}, None, "Write it as 70%"),
    ],
)
def test_the_label_alone_scales_a_service_as_far_as_that_is_safe(
    labels, fields, expected, obstacle
):
    result = adoption(service("app", CPU | labels, **fields))
    assert (limits(result), bool(result.obstacles)) == (expected, bool(obstacle))
    assert obstacle in obstacles(result)


@pytest.mark.parametrize(
    ("labels", "uses_gateway"),
    [
        ({}, False),
        (THREE | {"funker.scale.min": "2", "funker.disposable": "/"}, False),
        (ZERO, True),
        ({"funker.enable": "true"}, True),
        ({"funker.slots": "4"}, True),
        ({"funker.http.allow-ips": "10.0.0.0/8"}, True),
    ],
)
def test_a_service_keeps_its_own_route_unless_a_label_needs_the_gateway(labels, uses_gateway):
    result = adoption(service("app", CPU | ROUTER | labels))
    assert (result.web is not None, result.obstacles) == (uses_gateway, ())


@pytest.mark.parametrize("labels", [{"funker.enable": "false"}, {"funker.scale.cpu": "off"}])
def test_the_label_can_be_turned_off(labels):
    assert read_adoptions([service("app", CPU | labels)], {"proxy"}) == {}


def test_the_label_of_a_container_gets_a_hint():
    result = adoption(service("app", {}, container_labels=CPU))
    assert "funker.scale.cpu is a label of its containers" in obstacles(result)


def config(target, **fields):
    fields = {"source": ".", "port": 80, "scale": {"cpu": target}, **fields}
    return FunctionConfig(**with_implied_defaults(fields))


@pytest.mark.parametrize(
    ("target", "limit", "cores"),
    [("70%", None, 0.7), (" 50 % ", 0.2, 0.1), ("90%", 3, 2.7), ("150%", None, 1.5), (0.5, 2, 0.5)],
)
def test_a_target_is_a_share_of_the_limit_or_a_number_of_cores(target, limit, cores):
    assert config(target, limit_cpu=limit).cpu_target == pytest.approx(cores)


@pytest.mark.parametrize(
    ("target", "fields"),
    [
        *((text, {}) for text in ("0", "0%", "-1", "70", "0,5", "500m", "nan", "1e9", "%", [1])),
        ("91%", {"limit_cpu": 1}),
        ("0.5", {"limit_cpu": 0.5}),
        ("70%", {"port": None}),
        ("70%", {"isolation": "container"}),
    ],
)
def test_a_target_that_cannot_work_is_refused(target, fields):
    with pytest.raises(SpecError, match="scale-cpu"):
        config(target, **fields)


def test_a_worker_that_stops_first_keeps_one_replica():
    assert config("70%", port=None, worker=True, update_order="stop-first").scale.max == 1
