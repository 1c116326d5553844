"""Functions and secrets of a real swarm, managed through `funker.fleet`."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any

import docker
import pytest
from ruamel.yaml import YAML

from funker import Unauthorized, call
from funker.backends.models import PreparedImage
from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.images import function_images
from funker.images.source.reader import read_source
from funker.progress_log import progress_handler
from tests.ports import free_port
from tests.swarm.test_watchdog import BASE, watchdog_image
from tests.waiting import until

if TYPE_CHECKING:
    from tests.command_line import Funker

ROOT = Path(__file__).resolve().parents[2]
#: Seconds until a wait fails the test.
STEP_TIMEOUT_S = 60.0
BUILD_TIMEOUT_S = 300.0
#: Seconds between two polls. Each starts a process, which slows the awaited deploy down.
PAUSE_S = 1.5

#: Calls `funker.fleet` from the reconciler's container, with the router's own key, which may call
#: `funker.*`.
CALL_ADMIN_API = """
import sys
from funker.client.transport.base import invoke
from funker.protocol.errors import CallError
from funker.protocol.key_files import ROUTER_FILE, router_keys
from funker.protocol.messages import MAX_BODY
from funker.client.transport.threaded import Routed

router = Routed("funker-router:5571", keys=router_keys(ROUTER_FILE).as_client, max_body=MAX_BODY)
try:
    print(invoke(router, "funker.fleet", sys.argv[1].encode(), deadline=60).body.decode())
except CallError as error:
    sys.exit(str(error))
finally:
    router.close()
"""


@pytest.fixture(scope="module")
def admin_api(
    engine: docker.DockerClient, funker: Funker, docker_command: Callable[..., None]
) -> Iterator[Callable[..., Any]]:
    """Call `funker.fleet`: admin_api("inspect", name="add")."""
    funker.ok("up", "--remote-deploy")
    variable = f"FUNKER_BASE={BASE}"
    docker_command("service", "update", "--quiet", "--env-add", variable, "funker_reconciler")
    (reconciler,) = engine.containers.list(filters={"label": "funker.control=reconciler"})

    def admin_api(do: str, **fields):
        body = json.dumps({"do": do, **fields})
        code, output = reconciler.exec_run(["python3", "-c", CALL_ADMIN_API, body])
        return json.loads(output) if code == 0 else output.decode()

    yield admin_api
    funker.ok("down", "-y")


def test_the_admin_api_deploys_inspects_scales_and_removes_a_function(
    admin_api: Callable[..., Any], funker: Funker, examples: Path, names: Callable[..., str]
) -> None:
    name, secret = names("add"), names("secret")
    image = funker.ok("build", examples / "add", "--name", name).stdout.strip()
    admin_api("secret_set", name=secret, value=base64.b64encode(b"hush").decode())
    assert secret in admin_api("secrets")
    config = {"name": name, "image": image, "secrets": [secret], "limit_memory": "64m"}
    assert admin_api("deploy", config=config) == {"name": name, "created": True}
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while "deploy" in (function := _find(name, admin_api("ls"))).get("problem", "deploy"):
        assert time.monotonic() < deadline, function
        time.sleep(PAUSE_S)
    assert (function["secrets"], function["limits"]["memory"]) == ([secret], 64 << 20)
    assert funker.ok("call", name, "x=1", "y=2").stdout == "3\n"
    assert admin_api("inspect", name=name)["config"]["settings"]["timeout"] == 60
    assert admin_api("logs", name=name)["until"]
    assert admin_api("scale", name=name, replicas=2) == {"replicas": 2}
    assert admin_api("inspect", name=name)["replicas"] == 2

    assert "no secret funker-router-key" in admin_api("secret_rm", name="funker-router-key")
    admin_api("rm", name=name)
    assert _find(name, admin_api("ls")) == {}


def test_the_admin_api_deploys_an_openfaas_image(
    admin_api: Callable[..., Any],
    engine: docker.DockerClient,
    funker: Funker,
    names: Callable[..., str],
) -> None:
    """The reconciler adds the runtime to the image, without a writable disk.

    The engine already has the image, and lists its name without the registry.
    """
    name = names("greet")
    # Funker asks no registry about a name that begins with `funker/`.
    engine.api.tag(watchdog_image(engine, name), f"funker/{name}", "1")
    image = f"docker.io/funker/{name}:1"
    assert admin_api("deploy", config={"name": name, "image": image}) == {
        "name": name,
        "created": True,
    }
    details = admin_api("inspect", name=name)
    assert (details["image"], details["replicas"]) == (image, 1), "it isn't known at once"
    # With containerd's image store, the build takes most of a minute even on an idle machine.
    until(
        lambda: "in progress" not in admin_api("inspect", name=name)["problem"],
        within=BUILD_TIMEOUT_S,
    )
    assert admin_api("inspect", name=name)["problem"] == ""
    assert funker.ok("call", name, "--data", "Ada").stdout.strip() == "Hello, Ada!"
    assert admin_api("inspect", name=name)["image"] == image


def test_the_admin_api_replaces_a_secret_that_a_function_uses(
    admin_api: Callable[..., Any],
    funker: Funker,
    write_function: Callable[..., Path],
    names: Callable[..., str],
) -> None:
    name, secret = names("tells"), names("secret")
    source = write_function(f"def handle():\n    return open('/run/secrets/{secret}').read()\n")
    admin_api("secret_set", name=secret, value=base64.b64encode(b"old").decode())
    funker.ok("deploy", source, name, "--secret", secret)
    assert funker.ok("call", name, "-o", "json").json == "old"

    new = base64.b64encode(b"new").decode()
    replaced = admin_api("secret_set", name=secret, value=new, replace=True)
    assert replaced == {"outcome": "replaced", "users": [name]}
    deadline = time.monotonic() + STEP_TIMEOUT_S
    while (value := funker.ok("call", name, "-o", "json").json) != "new":
        assert value == "old"
        assert time.monotonic() < deadline
        time.sleep(PAUSE_S)
    assert [listed for listed in admin_api("secrets") if listed == secret] == [secret]
    assert admin_api("inspect", name=name)["secrets"] == [secret]


def _find(name: str, functions: list[dict[str, Any]]) -> dict[str, Any]:
    return next((function for function in functions if function["name"] == name), {})


def test_the_ci_examples_deploy_a_project_with_a_deploy_only_key(
    admin_api: Callable[..., Any],
    funker: Funker,
    names: Callable[..., str],
    lab_registry: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Runs the scripts of both examples, without the lines that install tools."""
    name = names("price")
    (tmp_path / "price").mkdir()
    (tmp_path / "price/handler.py").write_text("def handle(x): return x + 1\n")
    (tmp_path / "funker.yaml").write_text(
        f"name: shop\nfunctions:\n  {name}:\n    source: price\n    checks: ['x=1 => 2']\n"
    )
    funker.ok("up", "--publish", str(free_port()))
    try:
        key = funker.ok("keys", "create", "ci", "--call", "funker.fleet:deploy").stdout
        (tmp_path / "ci.key").write_text(key)
        monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
        shared = {"FUNKER_REGISTRY": f"{lab_registry}/shop"}
        variables = {"TOKEN": "any", "GITHUB_ACTOR": "ann", "RUNNER_TEMP": str(tmp_path)}
        github = _steps("github.yml")["jobs"]["deploy"]["steps"]
        steps = [step["run"] for step in github if "run" in step]
        _run(steps, tmp_path, FUNKER_KEY=key, **shared, **variables)
        assert funker.ok("call", name, "x=2").stdout == "3\n"
        (version,) = funker.ok("versions", name, "-o", "json").json
        assert version["by"] == "ci"

        variables = {
            "CI_REGISTRY_PASSWORD": "any",
            "CI_REGISTRY_USER": "ann",
            "CI_REGISTRY": lab_registry,
        }
        gitlab = _steps("gitlab.yml")["deploy"]["script"]
        file = str(tmp_path / "ci.key")
        output = _run(gitlab, tmp_path, FUNKER_KEY=file, **shared, **variables)
        assert "1 function unchanged" in output

        monkeypatch.setenv("FUNKER_KEY_FILE", str(tmp_path / "ci.key"))
        with pytest.raises(Unauthorized, match="the key ci may not call"):
            call(name, x=2)
    finally:
        funker.ok("keys", "rm", "ci")
        funker.ok("up", "--publish", "0")


def test_an_image_that_the_registry_has_for_the_same_source_is_not_built_again(
    engine: docker.DockerClient, lab_registry: str, names: Callable[..., str], tmp_path: Path
) -> None:
    name, output = names("shared"), []
    (tmp_path / "handler.py").write_text("def handle(x): return x\n")
    source = read_source(tmp_path, name=name)
    with closing(connect()) as swarm:

        def prepare_image() -> PreparedImage:
            with progress_handler(output.append):
                return function_images.prepare(
                    swarm, source, base=BASE, registry=lab_registry, tag=None
                )

        first = prepare_image()
        engine.images.remove(first.image_name, force=True)
        assert any(line.startswith("building") for line in output)
        output.clear()
        assert prepare_image() == first
        assert output == []
        assert not engine.images.list(first.image_name)


def _steps(example: str):
    text = (ROOT / "examples/ci" / example).read_text()
    return YAML(typ="safe", pure=True).load(text)


def _run(lines: list[str], project: Path, **variables: str) -> str:
    """Run these lines in a shell, and return the output."""
    script = "\n".join(line for line in lines if not line.startswith("pip "))
    done = subprocess.run(
        ["bash", "-e", "-c", script],
        cwd=project,
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr
