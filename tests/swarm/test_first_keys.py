"""`funker up` keeps the keys of release 0.1.0-1, which lack the label of later releases."""

from __future__ import annotations

import contextlib

from docker import DockerClient

from funker.backends.installation_format import FIRST_FORMAT
from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.install import saved_settings
from funker.protocol.key_files import make_keys, parse


def test_up_takes_over_the_keys_of_the_first_release(engine: DockerClient, funker) -> None:
    router, client = make_keys()
    for name, text in (("funker-router-key", router), ("funker-client-key", client)):
        engine.secrets.create(name=name, data=text.encode(), labels={"funker.keys": "a235001a"})
    with contextlib.closing(connect(None)) as swarm:  # other tests have used a later format here
        saved_settings.save(swarm, {}, format=FIRST_FORMAT)
    up = funker.ok("up")
    assert "created the secret funker-client-key" not in up.stdout
    labels = engine.secrets.get("funker-client-key").attrs["Spec"]["Labels"]
    assert labels == {
        "funker.keys": "a235001a",
        "funker.router-key": parse(router)["ROUTER_PUBLIC"],
    }
    assert funker("call", "nobody").code == 127  # the router knows the key
    funker.ok("down", "-y")
