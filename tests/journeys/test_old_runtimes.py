"""Images whose runtime is too old: `up` and `deploy` refuse them, and stored ones come back."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import docker
import pytest

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.images import builder
from tests.cluster import another_lab
from tests.command_line import COMMAND_TIMEOUT_S, Funker
from tests.journeys.installed_release import SwarmInstallation, write_handler
from tests.releases import NEWEST
from tests.waiting import until

pytestmark = [pytest.mark.swarm, pytest.mark.nodes]

#: The last release whose runtime is too old.
RELEASE = "0.2.0-5"
GREET = """\
import os


def handle():
    return os.environ["GREETING"]
"""


@contextlib.contextmanager
def new_swarm() -> Iterator[tuple[Mapping[str, str], Engine]]:
    if reason := os.environ.get("FUNKER_NO_ENGINE", ""):
        pytest.skip(reason)
    with (
        contextlib.closing(docker.from_env(timeout=COMMAND_TIMEOUT_S)) as client,
        another_lab(client, nodes=1) as cluster,
        contextlib.closing(Engine(Endpoint(cluster.env["DOCKER_HOST"]))) as engine,
    ):
        yield {**os.environ, **cluster.env, "FUNKER_BACKEND": "swarm"}, engine


def specs(engine: Engine) -> dict[str, object]:
    return {service["Spec"]["Name"]: service["Spec"] for service in engine.api.services()}


def test_old_images_are_refused_until_they_are_renewed(tmp_path: Path) -> None:
    archive, key = tmp_path / "backup.age", tmp_path / "backup.key"
    with new_swarm() as (environ, engine):
        funker = Funker(environ)
        site = SwarmInstallation(RELEASE, environ, engine, tmp_path)
        for greeting in ("first", "second"):
            site.deploy("greet", GREET, "-e", f"GREETING={greeting}", "--replicas", "1")
        site.deploy("asleep", GREET, "-e", "GREETING=awake", "--replicas", "0")
        site.old("backup", "--new-key", key)
        site.old("backup", archive)
        before = specs(engine)
        image = before["greet"]["TaskTemplate"]["ContainerSpec"]["Image"]
        engine.api.tag(image, "funker/old", "1")

        assert "`funker up`" in funker("scale", "greet=2").stderr
        refused = funker("up")
        assert funker("up", "--dry-run").stderr == refused.stderr
        assert refused.code == 2, refused
        assert specs(engine) == before
        steps = re.findall(r"`funker ([^`]+)`", refused.stderr)
        assert steps == ["down", "rebuild asleep greet"]
        funker.ok(*steps[0].split(), "--yes")
        funker.ok(*steps[1].split())
        site.upgrade()
        assert funker.ok("call", "greet").stdout == "second"

        funker.ok("rollback", "greet")
        assert funker.ok("call", "greet").stdout == "first"

        source = tmp_path / "derived"
        source.mkdir()
        (source / "Dockerfile").write_text("FROM funker/old:1\n")
        assert "not contain this version of the runtime" in funker("deploy", source).stderr
        assert "is too old" in funker("deploy", "--image", "funker/old:1", "derived").stderr
        assert "derived" not in specs(engine)

        # Docker's own commands bypass the checks, so the router refuses the replicas.
        update = ["service", "update", "--detach", "--no-resolve-image", "--image", image, "greet"]
        subprocess.run(["docker", *update], env=environ, check=True, capture_output=True)
        remedy = "`funker rebuild greet`"
        until(lambda: remedy in funker("call", "greet").stderr, "the refusal")
        assert remedy in str(funker("ls"))
        funker.ok("rebuild", "greet")
        assert funker.ok("call", "greet").stdout == "first"

    with new_swarm() as (environ, _):
        funker = Funker(environ)
        funker.ok("restore", archive, "--key", key)
        assert funker.ok("call", "greet").stdout == "second"


def test_a_supported_controller_stays_up_and_an_unknown_image_needs_confirmation(tmp_path) -> None:
    with new_swarm() as (environ, engine):
        funker = Funker(environ)
        site = SwarmInstallation(NEWEST, environ, engine, tmp_path)
        built = site.old("build", write_handler(GREET, tmp_path / "greet")).stdout.strip()
        dockerfile = f"FROM {built}\nENV FUNKER_SETS_SECRETS=\n"  # as in an image of `RELEASE`
        engine.api.tag(builder.run(engine.client, dockerfile=dockerfile), "funker/old", "1")
        site.old("deploy", "--image", "funker/old:1", "greet", "-e", "GREETING=hello")
        engine.api.create_service(
            {"ContainerSpec": {"Image": "sha256:" + "0" * 64}},
            name="lost",
            labels={"funker.function": "true"},
            mode={"Replicated": {"Replicas": 0}},
        )
        for words in (["ls"], ["inspect", "greet"], ["top"], ["call", "greet"], ["jobs", "ls"]):
            funker.ok(*words)

        assert re.findall(r"`funker ([^`]+)`", funker("up").stderr) == ["rebuild greet"]
        funker.ok("rebuild", "greet")
        refused = funker("up")
        assert "Upgrade without checking lost" in refused.stderr, refused
        assert "Confirm with -y" in refused.stderr
        funker.ok("up", "-y")
        assert funker.ok("call", "greet").stdout == "hello"
        funker.ok("up")
