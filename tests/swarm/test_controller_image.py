"""Where `funker up` gets the controller's image from."""

from __future__ import annotations

import hashlib
import io
import json
import os
import tarfile
import time

import pytest
from docker import DockerClient
from docker.models.containers import Container

from funker import packaged
from funker.images import controller_image
from funker.images.errors import BuildError
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.progress_log import progress_handler

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
#: A read-only registry, which serves files with the right type.
SERVER = f"""
import http.server
Files = http.server.SimpleHTTPRequestHandler
Files.extensions_map = {{"": "{MANIFEST}"}}
http.server.test(Files, http.server.ThreadingHTTPServer, port=5000)
"""


@pytest.fixture
def registry(engine: DockerClient, name: str) -> Container:
    """A registry with one image, on the engine's loopback interface."""
    container = engine.containers.create(
        BASE,
        ["python3", "-u", "-c", SERVER],
        name=name,
        working_dir="/srv",
        ports={"5000/tcp": ("127.0.0.1", 0)},
    )
    container.put_archive("/srv", archive(image_files(name)[1]))
    container.start()
    while not container.logs():  # the server prints a line when it listens
        time.sleep(0.01)
    container.reload()
    return container


def test_the_published_image_is_pulled_or_else_built_if_its_registry_is_unreachable(
    engine: DockerClient, registry: Container, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The Dockerfile is short, and new to the engine."""
    name, port = registry.name, registry.ports["5000/tcp"][0]["HostPort"]
    published = f"127.0.0.1:{port}/{name}@{image_files(name)[0]}"
    monkeypatch.setattr(packaged, "controller_image", lambda: published)
    monkeypatch.setattr(packaged, "text", lambda _: f"ARG BASE\nFROM ${{BASE}}\nLABEL name={name}")
    monkeypatch.setattr(controller_image, "DEFAULT_BASE", BASE)
    progress: list[str] = []

    def pull_or_build() -> str:
        progress.clear()
        with progress_handler(progress.append):
            return controller_image.pull_or_build(docker=engine).tag

    assert pull_or_build() == published
    assert progress == [f"pulling {published}"]
    registry.pause()
    monkeypatch.setattr(controller_image, "PULL_IDLE_TIMEOUT_S", 1.0)
    assert pull_or_build() == published
    assert progress == []
    engine.images.remove(published)
    built = pull_or_build()
    assert built.startswith("funker-controller:")
    assert f"can't pull {published}: no response for 1 s" in progress
    assert pull_or_build() == built
    assert progress == [], "the image stays, and the registry isn't asked again"
    engine.images.remove(built)
    registry.remove(force=True)
    assert pull_or_build() == built
    assert "connection refused" in progress[1]
    engine.images.remove(built)


def image_files(name: str) -> tuple[str, dict[str, bytes]]:
    """Return the digest of a tiny unique image, and the files that its registry serves."""
    layer = archive({"name": name.encode()})
    config = {
        "architecture": "amd64",
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [digest(layer)]},
    }
    described = json.dumps(config).encode()
    manifest = {
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": blob("application/vnd.oci.image.config.v1+json", described),
        "layers": [blob("application/vnd.oci.image.layer.v1.tar", layer)],
    }
    text = json.dumps(manifest).encode()
    blobs = {f"v2/{name}/blobs/{digest(data)}": data for data in (layer, described)}
    return digest(text), {f"v2/{name}/manifests/{digest(text)}": text, **blobs}


def blob(kind: str, data: bytes) -> dict[str, object]:
    return {"mediaType": kind, "digest": digest(data), "size": len(data)}


def digest(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def archive(files: dict[str, bytes]) -> bytes:
    with io.BytesIO() as target:
        with tarfile.open(fileobj=target, mode="w") as tar:
            for path, data in files.items():
                entry = tarfile.TarInfo(path)
                entry.size = len(data)
                tar.addfile(entry, io.BytesIO(data))
        return target.getvalue()


def test_a_base_image_with_an_older_python_is_refused(engine: DockerClient, name: str) -> None:
    site = "$(python3 -c 'import site; print(site.getsitepackages()[0])')/sitecustomize.py"
    dockerfile = f"FROM {BASE}\nRUN echo 'import sys; sys.version_info = (3, 12)' > {site}\n"
    older, _ = engine.images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=name, rm=True)
    try:
        with pytest.raises(BuildError) as refused:
            controller_image.build(docker=engine, base=name)
    finally:
        older.remove(force=True)
    assert "the controller needs Python 3.15" in refused.value.message
