"""`funker replay`."""

from __future__ import annotations

from funker.cli.commands import replay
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
        port=80, user="root", read_only=False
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
