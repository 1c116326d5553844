"""`funker rebuild` gives a function the current runtime, without the function's source."""

from __future__ import annotations

import io
import os
from contextlib import closing
from typing import Any

import pytest
from docker import DockerClient

from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.images.function_images import buildx_for
from funker.images import builder, runtime_upgrade
from funker.images.builder import build
from funker.images.languages.language_versions import DEFAULT_BASE, DEFAULT_NODE
from funker.images.runtime import current_version, runtime_files
from funker.images.source import reader
from funker.spec.versions import CODE_LABEL, DEPLOY_LABEL, NUMBER_LABEL
from tests.image_names import local_image

pytestmark = pytest.mark.usefixtures("control_plane")

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
HANDLER = """\
import os

import funker.client


def handle():
    told = os.environ
    return [funker.client.__doc__, told["FUNKER_VERSION"], told["COLOUR"], os.getuid()]
"""


def _other_version(note: str) -> dict[str, bytes]:
    """Return the runtime's files, with this docstring in `funker.client`."""
    return runtime_files() | {"funker/client/__init__.py": f'"""{note}"""\n'.encode()}


def test_rebuild_and_rollback_keep_a_node_js_that_is_no_longer_the_default(
    funker, engine: DockerClient, name: str, tmp_path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The lab has one Node.js, so the earlier one differs in a file of its npm.
    earlier = f"{local_image(name).rpartition(':')[0]}:{DEFAULT_NODE}-earlier"
    dockerfile = f"FROM node:{DEFAULT_NODE}-slim\nWORKDIR /usr/local/lib/node_modules/npm/earlier\n"
    engine.images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=earlier, rm=True)
    (tmp_path / "handler.js").write_text(
        "const isEarlier = require('fs').existsSync('/opt/node/lib/node_modules/npm/earlier')\n"
        "exports.handle = () => [parseInt(process.versions.node), isEarlier]\n"
    )
    with monkeypatch.context() as patched:
        patched.setattr(reader, "DEFAULT_NODE_IMAGE", earlier)
        patched.setattr(builder, "runtime_files", lambda: _other_version("Of old."))
        patched.setattr(builder, "_tag", lambda *_: None)  # Dockerfiles need the current runtime
        old = build(tmp_path, name=name, docker=engine, base=BASE)
    funker.ok("deploy", "--image", old.tag, name)

    assert funker.ok("rebuild", name).stdout == f"{name}\n"
    assert funker.ok("call", name, "-o", "json").json == [DEFAULT_NODE, True]
    funker.ok("deploy", tmp_path, name)
    assert funker.ok("call", name, "-o", "json").json == [DEFAULT_NODE, False]
    funker.ok("rollback", name)
    assert funker.ok("call", name, "-o", "json").json == [DEFAULT_NODE, True]


def test_rebuild_renews_the_runtime_and_changes_nothing_else(
    funker,
    engine: DockerClient,
    name: str,
    write_function,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(builder, "runtime_files", lambda: _other_version("Of old."))
        patched.setattr(builder, "_tag", lambda *_: None)  # Dockerfiles need the current runtime
        source = write_function(HANDLER, name=name)
        old = build(source, docker=engine, base=BASE)
    funker.ok("deploy", "--image", old.tag, name, "-e", "COLOUR=blue", "--replicas", "2")
    assert funker.ok("call", name, "-o", "json").json[0] == "Of old."
    before = engine.services.get(name).attrs["Spec"]

    rebuilt = funker.ok("rebuild", name)
    assert rebuilt.stdout == f"{name}\n"
    doc, *values = funker.ok("call", name, "-o", "json").json
    assert doc != "Of old."
    assert values == [current_version(), "blue", 10001]
    service = engine.services.get(name).attrs["Spec"]
    assert _without_image(service) == _without_image(before)
    assert f"{name} has the current runtime" in funker.ok("rebuild", name).stderr

    # The next rebuild replaces the same layers as this rebuild.
    first = service["TaskTemplate"]["ContainerSpec"]["Image"]
    monkeypatch.setattr(runtime_upgrade, "runtime_files", lambda: _other_version("Of later."))
    with closing(connect()) as selected:  # the same builder: only BuildKit keeps empty layers
        buildx = buildx_for(selected)
        second = runtime_upgrade.renew(first, name=name, docker=engine, buildx=buildx)
    assert second is not None
    layers = [len(engine.images.get(id).attrs["RootFS"]["Layers"]) for id in (first, second.id)]
    assert layers[0] == layers[1]


def test_a_function_without_replicas_is_outdated_until_it_is_rebuilt(
    funker,
    engine: DockerClient,
    name: str,
    write_function,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(builder, "runtime_files", lambda: _other_version("Of old."))
        patched.setattr(builder, "_tag", lambda *_: None)
        old = build(write_function(HANDLER, name=name), docker=engine, base=BASE)
    funker.ok("deploy", "--image", old.tag, name, "--replicas", "0")

    def is_outdated() -> bool:
        (row,) = (row for row in funker.ok("ls", "-o", "json").json if row["name"] == name)
        return bool(row["outdated"])

    assert is_outdated()
    assert name in funker.ok("rebuild", "--outdated").stdout.split()
    assert not is_outdated()


def _without_image(spec: dict[str, Any]) -> dict[str, Any]:
    version_labels = ("funker.image", CODE_LABEL, NUMBER_LABEL, DEPLOY_LABEL)
    labels = {key: value for key, value in spec["Labels"].items() if key not in version_labels}
    template = spec["TaskTemplate"]
    container = {key: value for key, value in template["ContainerSpec"].items() if key != "Image"}
    container["Env"] = sorted(
        variable for variable in container["Env"] if "FUNCTION_IMAGE" not in variable
    )
    return spec | {"Labels": labels, "TaskTemplate": template | {"ContainerSpec": container}}
