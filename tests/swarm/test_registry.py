"""Images and a real registry that needs a login."""

from __future__ import annotations

import base64
import io
import json
import os
import tarfile
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import docker
import pytest
from docker import DockerClient

from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.images.function_images import prepare_existing
from funker.images.builder import Image
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.images.registry import PushError, push
from tests.command_line import Funker
from tests.image_names import local_image
from tests.ports import free_port

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE

#: The password `secret`, as htpasswd stores it.
SECRET = "$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a"

UNTIL_IT_LISTENS = """
import socket, time
while socket.socket().connect_ex(("127.0.0.1", 5000)):
    time.sleep(0.02)
"""

Names = Callable[..., str]


def test_a_registry_takes_images_from_logged_in_users_and_serves_them_by_digest(
    engine: DockerClient,
    image: Image,
    registry: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with pytest.raises(PushError, match="no basic auth credentials") as caught:
        push(image, registry, docker=engine)
    assert f"docker login {registry}" in caught.value.hint

    login = {"auths": {registry: {"auth": base64.b64encode(b"tester:secret").decode()}}}
    (tmp_path / "config.json").write_text(json.dumps(login))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    with closing(docker.from_env()) as logged_in:
        reference = push(image, f"{registry}/mine/", docker=logged_in)

        assert reference.startswith(f"{registry}/mine/{image.name}@sha256:")
        assert reference in engine.images.get(image.id).attrs["RepoDigests"]
        engine.api.remove_image(image.id, force=True)
        assert logged_in.images.pull(reference).id == image.id
        engine.images.remove(reference)


def test_an_unchanged_deploy_renews_the_nodes_login(
    engine: DockerClient,
    registry: str,
    names: Names,
    funker: Funker,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A login may expire after some hours."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))

    def log_in(password: str) -> None:
        login = {"auths": {registry: {"auth": base64.b64encode(password.encode()).decode()}}}
        (tmp_path / "config.json").write_text(json.dumps(login))

    name = names("private")
    source = tmp_path / name
    source.mkdir()
    (source / "handler.py").write_text("def handle(x): return x + 1\n")
    log_in("tester:secret")
    reference = funker.ok("push", source, "--registry", registry).stdout.strip()
    log_in("tester:old")
    funker.ok("deploy", "--image", reference, name, "--isolation", "process")
    replica = engine.containers.list(filters={"name": name})
    log_in("tester:secret")
    again = funker.ok("deploy", "--image", reference, name, "--isolation", "process")
    assert "unchanged" in again.stderr
    assert engine.containers.list(filters={"name": name}) == replica, "none was replaced"

    funker.ok("scale", name, "0")
    for image in engine.images.list():
        if any(name in tag for tag in image.tags + image.attrs["RepoDigests"]):
            engine.images.remove(image.id, force=True)
    funker.ok("scale", name, "1")
    assert funker.ok("call", name, "x=1").stdout.strip() == "2"


@pytest.mark.parametrize("has_source", [True, False])
def test_a_dry_run_predicts_the_deploy_that_pushes_a_local_image_and_pushes_nothing(
    engine: DockerClient,
    registry: str,
    names: Names,
    funker: Funker,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    has_source: bool,
) -> None:
    login = base64.b64encode(b"tester:secret").decode()
    (tmp_path / "config.json").write_text(json.dumps({"auths": {registry: {"auth": login}}}))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    name = names("planned")
    (source := tmp_path / name).mkdir()
    (source / "handler.py").write_text(f"def handle(): return {name!r}\n")
    funker.ok("build", source, "--tag", tag := local_image(name))
    deploy = ["deploy", *([source] if has_source else ["--image", tag]), name]
    funker.ok(*deploy, "--isolation", "process")
    assert funker(*deploy, "--dry-run").code == 0

    planned = funker(*deploy, "--registry", registry, "--dry-run")
    assert (planned.code, "this node → a registry" in planned.stdout) == (3, True), planned
    assert not engine.images.list(f"{registry}/{name}")
    assert f"{name} updated" in funker.ok(*deploy, "--registry", registry).stderr

    assert funker(*deploy, "--registry", registry, "--dry-run").code == 0
    assert f"{name} unchanged" in funker.ok(*deploy, "--registry", registry).stderr


def test_a_deploy_with_a_key_uses_the_controller_s_login(
    engine: DockerClient,
    registry: str,
    names: Names,
    funker: Funker,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    login = base64.b64encode(b"tester:secret").decode()
    (tmp_path / "config.json").write_text(json.dumps({"auths": {registry: {"auth": login}}}))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    name = names("private")
    (tmp_path / name).mkdir()

    def push_version(number: int) -> list[str]:
        """Push a version that the swarm's engine lacks, and return the command that deploys it."""
        (tmp_path / name / "handler.py").write_text(f"def handle(): return {number}\n")
        (tmp_path / "funker.yaml").unlink(missing_ok=True)  # or `push` takes its image
        reference = funker.ok("push", name, "--registry", registry).stdout.strip()
        engine.images.remove(engine.images.get(reference).id, force=True)
        project = f"name: shop\nfunctions:\n  {name}:\n    image: {reference}\n"
        (tmp_path / "funker.yaml").write_text(project)
        return ["deploy", "--key", "ci.key"]

    def stored_logins() -> list[Any]:
        return engine.secrets.list(filters={"label": "funker.registry-auth"})

    funker.ok("up", "--reset", "--remote-deploy", "--publish", str(free_port()))
    try:
        key = funker.ok("keys", "create", "ci", "--call", "funker.fleet:deploy").stdout
        (tmp_path / "ci.key").write_text(key)
        deploy = push_version(1)
        refused = funker(*deploy)
        assert refused.code != 0
        assert "funker up --with-registry-auth" in refused.stderr

        stored = funker.ok("up", "--with-registry-auth", registry)
        assert f"stored the login for {registry}" in stored.stdout
        assert login not in f"{stored}{engine.api.inspect_service('funker_reconciler')}"
        funker.ok(*deploy)
        assert funker.ok("call", name).stdout == "1\n"

        assert "nothing was changed" in funker.ok("up").stdout
        funker.ok(*push_version(2))  # a changed version has a preflight, which is a new service
        assert funker.ok("call", name).stdout == "2\n"

        before = stored_logins()
        wrong = {"auths": {registry: {"auth": base64.b64encode(b"tester:typo").decode()}}}
        (tmp_path / "config.json").write_text(json.dumps(wrong))
        assert "401" in funker("up", "--with-registry-auth", registry).stderr
        assert stored_logins() == before

        removed = funker.ok("up", "--with-registry-auth", "off")
        assert f"removed the login for {registry}" in removed.stdout
        assert stored_logins() == []
    finally:
        funker("rm", "--yes", name)
        funker("keys", "rm", "ci")
        funker.ok("up", "--reset")
        funker.ok("down", "-y")


def test_an_image_name_resolves_to_the_registry_s_newest_image(
    engine: DockerClient,
    registry: str,
    names: Names,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Like `docker service create`, a deploy asks the registry for the newest image of this name.

    If the local image was built here and never pushed, the name means the local image.
    """
    login = {"auths": {registry: {"auth": base64.b64encode(b"tester:secret").decode()}}}
    (tmp_path / "config.json").write_text(json.dumps(login))
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    repository = f"{registry}/{names('latest')}"
    with closing(connect()) as swarm:

        def deployed(reference: str = repository) -> str:
            prepared = prepare_existing(swarm, reference, "f", port=None, base=None, registry=None)
            return prepared.image

        pushed = {}
        for version in ("old", "new"):
            imported = tiny_image(engine, names(version), repository, "latest")
            for _ in swarm.api.push(repository, tag="latest", stream=True):
                pass
            pushed[version] = imported
        assert "@sha256:" in (newest := deployed())
        engine.api.tag(pushed["old"], repository, "latest")  # like after an earlier pull
        assert deployed(pushed["old"]) == pushed["old"]  # an ID means exactly one image
        assert deployed() == newest
        assert deployed() == newest
        local = tiny_image(engine, names("local"), repository, "latest")
        assert deployed() == local
        engine.images.remove(repository, force=True)


@pytest.mark.parametrize(
    ("registry", "problem"),
    [("127.0.0.1:9", "connection refused"), ("https://ghcr.io/me", "is not a registry")],
)
def test_a_failed_push_has_a_hint(
    engine: DockerClient, image: Image, registry: str, problem: str
) -> None:
    with pytest.raises(PushError, match=problem) as caught:
        push(image, registry, docker=engine)

    assert caught.value.hint


def tiny_image(engine: DockerClient, content: str, repository: str, tag: str) -> str:
    """Import a tiny unique image, and return its ID."""
    with io.BytesIO() as target:
        with tarfile.open(fileobj=target, mode="w") as tar:
            tar.addfile(tarfile.TarInfo(content))
        engine.api.import_image_from_data(target.getvalue(), repository=repository, tag=tag)
    return str(engine.images.get(f"{repository}:{tag}").id)


@pytest.fixture
def image(engine: DockerClient, name: str) -> Image:
    """A tiny image instead of a function's image."""
    return Image(
        id=tiny_image(engine, name, f"funker/{name}", "1"),
        tag=f"funker/{name}:1",
        name=name,
        platform="linux/amd64",
    )


@pytest.fixture
def registry(engine: DockerClient, names: Names) -> str:
    """HOST:PORT of a registry for `tester` (password `secret`). Engines trust loopback."""
    name = names("registry")
    text = (
        f"FROM {BASE}\n"
        "RUN apt-get update && apt-get install -y docker-registry\n"
        f"RUN echo 'tester:{SECRET}' > /users\n"
        "ENV REGISTRY_AUTH_HTPASSWD_REALM=test REGISTRY_AUTH_HTPASSWD_PATH=/users\n"
        'CMD ["docker-registry", "serve", "/etc/docker/registry/config.yml"]\n'
    )
    image, _ = engine.images.build(
        fileobj=io.BytesIO(text.encode()), tag=local_image(name), rm=True, forcerm=True
    )
    container = engine.containers.run(
        image, name=name, detach=True, ports={"5000/tcp": ("127.0.0.1", 0)}
    )
    code, output = container.exec_run(["timeout", "30", "python3", "-c", UNTIL_IT_LISTENS])
    assert code == 0, (output, container.logs())
    container.reload()
    published = container.ports["5000/tcp"]
    assert published is not None
    return f"127.0.0.1:{published[0]['HostPort']}"
