"""`funker replay`."""

from __future__ import annotations

import pytest

from funker.cli.commands import replay
from funker.spec.web_defaults import with_server_defaults
from tests.unit.cli.fake_backend import IMAGE


def test_a_replayed_function_has_the_present_variables(fake_backend):
    current = {
        "COLOUR": "red",
        "SIZE": "1",
        "FUNKER_SERVER_PORT": "8099",
        "FUNKER_KEY_FILE": "/key",
    }
    fake_backend.specs["add"] = fake_backend.specs["add"].changed(env=current)
    job = {"id": "1", "function": "add", "image": IMAGE}
    config = replay.config_of(fake_backend, job, ["COLOUR=blue"], "5s")
    assert config.env == {"COLOUR": "blue", "SIZE": "1", "FUNKER_SERVER_PORT": "8099"}
    assert config.timeout == 5


def test_a_replayed_server_starts_as_in_its_function(fake_backend):
    fake_backend.specs["add"] = fake_backend.specs["add"].changed(
        **with_server_defaults({"port": 80, "user": "root"})
    )
    config = replay.config_of(
        fake_backend, {"id": "1", "function": "add", "image": IMAGE}, [], "5s"
    )
    assert (config.port, config.isolation, config.read_only, config.user) == (
        80,
        "none",
        False,
        "root",
    )


@pytest.mark.parametrize("function", ["add", "add--next"], ids=["function", "ended canary"])
def test_a_replay_is_as_restricted_as_its_function_and_says_what_it_lacks(
    fake_backend, capsys, function
):
    restrictions = {
        "handler": "other:main",
        "isolation": "process",
        "internet": False,
        "may_call": (),
        "ulimits": {"cpu": 10},
        "limit_pids": 50,
        "constraints": ("node.labels.sandbox==true",),
    }
    fake_backend.specs["add"] = fake_backend.specs["add"].changed(
        mounts=["source=data,target=/data"], **restrictions
    )
    job = {"id": "1", "function": function, "image": IMAGE}
    config = replay.config_of(fake_backend, job, [], "5s")
    assert {field: getattr(config, field) for field in restrictions} == restrictions
    assert not config.mounts
    assert "without the mounts of add" in capsys.readouterr().err
