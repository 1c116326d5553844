"""Exporting a spec as settings in the form that users write."""

from __future__ import annotations

from typing import Any

import pytest

from funker.spec import FunctionConfig, ScalePolicy
from funker.spec.export import Difference, differences, export_settings, with_implied_defaults


def config(**fields) -> FunctionConfig:
    return FunctionConfig(**with_implied_defaults({"source": "./add", **fields}))


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"replicas": 1},
        {"scale": {"min": 0, "idle": "90s"}},
        {"timeout": "5m", "max_stream": "2h", "max_body": "64m", "limit_memory": "15000000"},
        {"calls": {"retries": 3, "backoff": "500ms"}, "triggers": {"schedule": "@daily"}},
        {"may_call": ["add", "shop_*"], "env": {"A": "1"}, "labels": {"team": "blue"}},
        {"isolation": "process", "ulimits": {"as": "1g", "cpu": 3}, "writable": ["/data"]},
        {"secrets": ["db", {"source": "key", "target": "tls.key", "mode": "0400"}]},
        {"configs": ["settings"], "networks": ["shop", {"name": "b", "aliases": ["x"]}]},
        {"mounts": [{"type": "tmpfs", "target": "/x", "tmpfs_size": "1m", "tmpfs_mode": "1777"}]},
        {"mounts": [{"source": "data", "target": "/data"}]},
        {"limit_cpu": 0.5, "read_only": False, "user": "app", "generic_resources": {"gpu": 1}},
    ],
)
def test_exported_settings_equal_the_input(fields: dict[str, Any]) -> None:
    assert export_settings(config(**fields)) == {"source": "./add", **fields}


def test_a_function_without_a_replica_count_is_autoscaled() -> None:
    assert config().scale == ScalePolicy()
    assert config(replicas=3).scale is None


def test_differences_are_listed_per_setting_and_per_mapping_entry() -> None:
    before = export_settings(config(timeout="30s", env={"A": "1", "B": "2"}, secrets=["db"]))
    after = export_settings(
        config(scale={"max": 3}, env={"A": "1", "B": "3"}, secrets=["db", "key"])
    )
    assert differences(before, after) == [
        Difference("timeout", "30s", None),
        Difference("env.B", "2", "3"),
        Difference("secrets", ["db"], ["db", "key"]),
        Difference("scale.max", None, 3),
    ]
    assert differences(before, before) == []
