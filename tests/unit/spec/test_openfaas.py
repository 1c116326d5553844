"""OpenFaaS's stack files and API requests, translated to Funker's settings."""

from __future__ import annotations

from typing import Any

import pytest

from funker.spec import SpecError, Triggers
from funker.spec.openfaas import FunctionDeployment, Resources, read_stack, settings_of

FILES = {
    "one.yaml": {"environment": {"A": "one", "B": "one"}},
    "two.yaml": {"environment": {"B": "two"}},
    "none.yaml": {"environment": None},
}


def read(**fields):
    """Return the function of a stack file with these fields, and the fields that are left out."""
    stack = read_stack({"functions": {"greet": {"image": "me/greet", **fields}}}, FILES.__getitem__)
    (function,) = stack.functions
    return function, {field: text for text, fields in stack.unsupported.items() for field in fields}


def test_supported_fields_are_translated() -> None:
    function, left_out = read(
        fprocess="python index.py",
        secrets=["api-key"],
        constraints=["node.role == worker"],
        limits={"memory": "40Mi", "cpu": "100m"},
        requests={"memory": "20m", "cpu": "0.05"},
        readonly_root_filesystem="true",
        labels={"team": "blue"},
        annotations={"note": "hi"},
    )
    assert left_out == {}
    assert (function.name, function.image) == ("greet", "me/greet")
    assert function.env == {"fprocess": "python index.py"}
    assert function.secrets[0].target == "/var/openfaas/secrets/api-key"
    assert function.constraints == ("node.role == worker",)
    assert (function.limit_memory, function.limit_cpu) == (64 << 20, 0.1)
    assert (function.reserve_memory, function.reserve_cpu) == (20 << 20, 0.05)
    assert function.read_only
    assert function.labels == {"team": "blue", "note": "hi"}


def test_a_small_memory_limit_is_raised_by_the_runtime_s_overhead() -> None:
    assert read(limits={"memory": "5Mi"})[0].limit_memory == 29 << 20


def test_extension_fields_are_ignored() -> None:
    stack = read_stack(
        {"x-common": {"a": "b"}, "functions": {"a": {"image": "a"}}}, FILES.__getitem__
    )
    assert [function.name for function in stack.functions] == ["a"]


def test_environment_files_override_variables_and_later_files_win() -> None:
    function, _ = read(
        environment={"A": "own", "C": None},
        environment_file=["one.yaml", "two.yaml", "none.yaml"],
    )
    assert function.env == {"A": "one", "B": "two", "C": ""}


@pytest.mark.parametrize(
    ("labels", "policy"),
    [
        ({}, (1, 20, 300)),
        ({"min": "2", "max": "5"}, (2, 5, 300)),
        ({"zero": "true", "max": "3"}, (0, 3, 300)),
        ({"min": "2", "zero": "true", "zero-duration": "10m"}, (0, 20, 600)),
        ({"zero": "false", "zero-duration": "10m"}, (1, 20, 300)),
    ],
)
def test_the_bounds_of_scaling_are_kept(
    labels: dict[str, str], policy: tuple[int, int, float]
) -> None:
    for field in ("labels", "annotations"):
        function, left_out = read(**{field: {f"com.openfaas.scale.{k}": labels[k] for k in labels}})
        assert (function.scale.min, function.scale.max, function.scale.idle) == policy
        assert (function.labels, left_out) == ({}, {})


def test_a_schedule_and_topics_are_followed() -> None:
    cron = {"topic": "cron-function", "schedule": "0 8 * * *; 0 20 * * *"}
    assert read(annotations=cron)[0].triggers == Triggers(schedule="0 8 * * *; 0 20 * * *")
    function, left_out = read(annotations={"topic": "orders,mqtt/users"})
    assert function.triggers == Triggers(subscribe=("orders", "mqtt/users"))
    assert (function.labels, left_out) == ({}, {})


@pytest.mark.parametrize(
    ("variables", "seconds"),
    [
        ({"exec_timeout": "2m"}, 120),
        ({"exec_timeout": "90", "write_timeout": "2m"}, 90),
        ({"exec_timeout": "0", "write_timeout": "2m"}, 120),
        ({"exec_timeout": "0s"}, 60),
    ],
)
def test_the_watchdog_s_time_out_is_the_function_s(
    variables: dict[str, str], seconds: float
) -> None:
    assert read(environment=variables)[0].timeout == seconds


@pytest.mark.parametrize(
    ("fields", "field", "alternative"),
    [
        ({"lang": "go"}, "lang", "faas-cli build"),
        ({"namespace": "other"}, "namespace", "separate stack"),
        ({"langs": "go"}, "langs", "no such field"),
        ({"limits": {"nvidia.com/gpu": "1"}}, "limits.nvidia.com/gpu", "generic_resources"),
        ({"constraints": ["arch = arm"]}, "constraints 'arch = arm'", "node.labels"),
        (
            {"annotations": {"com.openfaas.retry.attempts": "3"}},
            "annotations.com.openfaas.retry.attempts",
            "funker.retries",
        ),
        (
            {"labels": {"com.openfaas.scale.factor": "3"}},
            "labels.com.openfaas.scale.factor",
            "scale with the load",
        ),
    ],
)
def test_unsupported_fields_are_reported_with_an_alternative(
    fields: dict[str, Any], field: str, alternative: str
) -> None:
    function, left_out = read(**fields)
    assert list(left_out) == [f"greet.{field}"]
    assert alternative in left_out[f"greet.{field}"]
    assert (function.constraints, function.labels) == ((), {})


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ({"services": {}}, "functions: missing"),
        ({"functions": {}}, "functions"),
        ({"functions": {"a": None}}, r"functions\.a"),
        ({"functions": {"a": {}}}, r"functions\.a: image: missing"),
        ({"functions": {"a": {"image": "a", "secrets": "key"}}}, r"functions\.a: secrets"),
        ({"functions": {"A": {"image": "a"}}}, r'functions\.A: name: "A"'),
        (
            {"functions": {"a": {"image": "a", "limits": {"memory": "much"}}}},
            r'functions\.a: limit-memory: "much" isn\'t a size',
        ),
    ],
)
def test_mistakes_name_their_field(content: dict[str, Any], message: str) -> None:
    with pytest.raises(SpecError, match=message):
        read_stack(content, FILES.__getitem__)


def test_an_api_deployment_passes_invalid_values_on_to_the_spec() -> None:
    deployment = FunctionDeployment(service="a", image="a", requests=Resources(cpu="much"))
    assert settings_of(deployment)["reserve_cpu"] == "much"  # the spec refuses this value later
