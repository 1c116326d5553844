"""What `docker stack deploy` does to a web app's command and replica count."""

from __future__ import annotations

import json
import os

import pytest

from funker.images import builder, web_image
from funker.images.languages.language_versions import DEFAULT_BASE
from tests.image_names import local_image
from tests.waiting import until

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE

#: The entrypoint writes the page: the server's arguments.
DOCKERFILE = f"""\
FROM {BASE}
WORKDIR /tmp
HEALTHCHECK CMD true
ENTRYPOINT ["sh", "-c", "echo $@ > index.html; exec python3 -m http.server $@", "-"]
CMD ["8000"]
"""


@pytest.fixture(scope="module")
def original(engine, module_names):
    tag = local_image(module_names("web"))
    builder.run(engine, dockerfile=DOCKERFILE, tag=tag)
    return tag


@pytest.fixture
def stack(engine, control_plane, names, docker_command):
    """Yields the name of a stack's web app, and a function that deploys it."""
    name = names("shop")

    def deploy(image, labels=None, *, memory="200M", **fields):
        service = {
            "image": engine.images.get(image).id,  # for `funker/NAME`, Swarm would ask Docker Hub
            "networks": ["funker-private"],
            "secrets": ["funker-client-key"],
            "stop_grace_period": "105s",
            "deploy": {
                "endpoint_mode": "dnsrr",
                "labels": {"funker.function": "true", "funker.port": "8000", **(labels or {})},
                "resources": {"limits": {"memory": memory}},
                "restart_policy": {"condition": "any", "delay": "0s"},
            },
            **fields,
        }
        file = {
            "version": "3.8",
            "services": {"web": service},
            "networks": {"funker-private": {"external": True}},
            "secrets": {"funker-client-key": {"external": True}},
        }
        arguments = ("stack", "deploy", "--resolve-image=never", "-c", "-", name)
        docker_command(*arguments, stdin=json.dumps(file))

    yield f"{name}_web", deploy
    docker_command("stack", "rm", name)


def page_of(engine, name):
    """Return the page that the entrypoint of a running replica has written, or ""."""
    for container in engine.containers.list(filters={"name": f"{name}."}):
        result = container.exec_run(["cat", "/tmp/index.html"])
        if result.exit_code == 0:
            return result.output.decode().strip()
    return ""


def test_a_stack_s_command_replaces_the_image_s_cmd_and_keeps_its_entrypoint(
    funker, engine, original, stack, names, monkeypatch
):
    name, deploy = stack
    built = funker.ok("build", "--image", original, "--port", "8000", names("web"))
    assert "HEALTHCHECK is dropped" in built.stderr
    image = engine.images.get(built.stdout.strip())
    deploy(image.tags[0], command=["-b", "127.0.0.1", "8000"])
    assert until(lambda: page_of(engine, name)) == "-b 127.0.0.1 8000"

    monkeypatch.setattr(web_image, "runtime_version", lambda _: "later")
    renewed = engine.images.get(web_image.renew(image.attrs, names("web"), docker=engine).id)
    for key in ("Entrypoint", "Cmd"):
        assert renewed.attrs["Config"][key] == image.attrs["Config"][key]


def test_only_a_changed_template_wakes_a_sleeping_app(funker, engine, original, stack, names):
    name, deploy = stack
    image = funker.ok("build", "--image", original, "--port", "8000", names("web")).stdout.strip()
    labels = {"funker.scale.min": "0", "funker.scale.idle": "1h"}

    def count():
        return engine.api.inspect_service(name)["Spec"]["Mode"]["Replicated"]["Replicas"]

    def reconciler_log():
        (container,) = engine.containers.list(filters={"name": "funker_reconciler."})
        return "".join(line for line in container.logs().decode().splitlines() if name in line)

    deploy(image, labels)
    until(lambda: page_of(engine, name), "the first replica")
    funker.ok("scale", f"{name}=0")
    until(lambda: "pinned at 0" in reconciler_log(), "the pin")
    funker.ok("scale", f"{name}=auto")
    until(lambda: "scaled automatically" in reconciler_log(), "the end of the pin")
    assert count() == 0
    for _ in range(2):  # the second deploy follows a write of the autoscaler
        deploy(image, labels)
        until(lambda: count() == 0, "the restored count")

    until(lambda: not engine.containers.list(filters={"name": f"{name}."}), "the replica's end")
    deploy(image, labels, memory="300M")
    until(lambda: page_of(engine, name), "a replica of the new version")
    assert count() == 1
