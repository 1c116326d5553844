"""How long `funker up --image` stays. tests/vectors/controller_settings.txt has more cases."""

from __future__ import annotations

from funker.backends.swarm.install.up import kept_image
from tests.unit.backends.controllers import controller_of


def test_the_image_stays_until_funker_is_upgraded(monkeypatch):
    with controller_of("swarm") as controller:
        controller.run("up --image own:1")
        assert controller.run("up")["router image"] == "own:1"
        assert "as before: --image own:1" in controller.errors

        monkeypatch.setattr(kept_image, "program_version", lambda: "next")
        assert controller.run("up")["router image"] != "own:1"
        assert "give --image again" in controller.errors
        controller.run("up")
        assert "--image" not in controller.errors
