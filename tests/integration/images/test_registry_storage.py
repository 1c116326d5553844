"""Garbage collection in the files of a real, running registry."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import requests

from funker import packaged
from funker.backends.swarm.install import compose
from funker.images.plan import LABEL_BASE, TAG_DIGITS
from funker.images.registry_storage import collector
from funker.images.registry_storage.__main__ import check
from funker.images.registry_storage.layout import Storage
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

DAY_S = 86_400.0
KEEP_S = 7 * DAY_S
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
INDEX = "application/vnd.oci.image.index.v1+json"
BASE = b"a layer that all images share"


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def descriptor(media_type: str, content: bytes) -> dict[str, object]:
    return {"mediaType": media_type, "digest": digest_of(content), "size": len(content)}


class Image:
    def __init__(self, name: str = "add", *, tag: str = "", label: str = LABEL_BASE) -> None:
        self.name = name
        self.layer = os.urandom(50_000)
        self.tag = tag or self.layer.hex()[:TAG_DIGITS]
        config = json.dumps({"config": {"Labels": {label: self.tag}}}).encode()
        self.blobs = [config, BASE, self.layer]
        layer_type = "application/vnd.oci.image.layer.v1.tar"
        fields = {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": descriptor("application/vnd.oci.image.config.v1+json", config),
            "layers": [descriptor(layer_type, layer) for layer in (BASE, self.layer)],
        }
        self.manifest = json.dumps(fields).encode()
        self.digest = digest_of(self.manifest)
        self.hash = self.digest.removeprefix("sha256:")[:TAG_DIGITS]


class Registry:
    """A client that pushes like an engine: it skips the layers that the registry reports."""

    def __init__(self, port: int, root: Path) -> None:
        self.root = root
        self._url = f"http://127.0.0.1:{port}/v2"

    def request(
        self, method: str, path: str, body: bytes = b"", kind: str = ""
    ) -> requests.Response:
        url = path if "://" in path else f"{self._url}/{path}"
        headers = {"accept": f"{MANIFEST}, {INDEX}", "content-type": kind}
        with requests.Session() as session:
            session.trust_env = False
            return session.request(method, url, data=body, headers=headers, timeout=WAIT_TIMEOUT_S)

    def push_blobs(self, image: Image) -> None:
        for blob in image.blobs:
            if not self.request("HEAD", f"{image.name}/blobs/{digest_of(blob)}").ok:
                upload = self.request("POST", f"{image.name}/blobs/uploads/").headers["location"]
                self.request("PUT", f"{upload}&digest={digest_of(blob)}", blob).raise_for_status()

    def push_manifest(self, image: Image) -> requests.Response:
        return self.request("PUT", f"{image.name}/manifests/{image.tag}", image.manifest, MANIFEST)

    def push(self, *images: Image) -> None:
        for image in images:
            self.push_blobs(image)
            self.push_manifest(image).raise_for_status()

    def serves(self, image: Image) -> bool:
        paths = {f"blobs/{digest_of(blob)}": blob for blob in image.blobs}
        paths[f"manifests/{image.digest}"] = image.manifest
        return all(
            self.request("GET", f"{image.name}/{path}").content == content
            for path, content in paths.items()
        )

    def has_tag(self, image: Image) -> bool:
        return self.request("GET", f"{image.name}/manifests/{image.tag}").ok

    def stores(self, content: bytes) -> bool:
        return any(path.read_bytes() == content for path in self.root.rglob("data*"))

    def advance_time(self, seconds: float) -> None:
        for path in self.root.rglob("*"):
            modified = path.stat().st_mtime - seconds
            os.utime(path, (modified, modified))

    def collect(
        self, *needed: str, after_s: float = 0.0, settle: Callable[[], None] = lambda: None
    ) -> collector.Collected:
        self.advance_time(after_s)
        storage = Storage(self.root)
        return collector.collect(storage, set(needed), keep=KEEP_S, now=time.time(), settle=settle)

    def hide_manifests(self, *needed: str) -> None:
        """Take the first two steps of a removal."""
        for _ in range(2):
            self.collect(*needed, after_s=2 * KEEP_S)


@pytest.fixture
def registry(tmp_path: Path) -> Iterator[Registry]:
    """A registry with the blob cache of Docker's image, and the variables of the stack file."""
    if not shutil.which("docker-registry"):
        pytest.skip("the registry isn't installed: apt-get install docker-registry")
    port = free_port()
    root = tmp_path / "registry"
    settings = tmp_path / "settings.yml"
    settings.write_text(
        "version: 0.1\nstorage: {filesystem: {}, cache: {blobdescriptor: inmemory}}\n"
        f"http: {{addr: '127.0.0.1:{port}'}}\n"
    )
    stack = compose.load([packaged.text("compose.registry.yaml")], {})
    variables = stack["services"]["registry"]["environment"] | {
        "PATH": os.environ["PATH"],
        "REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY": str(root),
    }

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    command = ["docker-registry", "serve", str(settings)]
    with subprocess.Popen(command, env=variables) as process:
        try:
            until(listens, "the registry's port")
            yield Registry(port, root)
        finally:
            process.kill()


def test_only_unused_images_of_funker_are_removed_and_can_be_pushed_again(
    registry: Registry,
) -> None:
    unused, by_digest, by_tag = Image(), Image(), Image("shop/web")
    kept = [by_digest, by_tag, Image(tag="stable"), Image(label="of.another.program")]
    needed = (by_digest.hash, by_tag.tag)
    registry.push(unused, *kept)

    registry.collect(*needed, after_s=KEEP_S - DAY_S)
    assert registry.has_tag(unused)
    registry.collect(*needed, after_s=2 * DAY_S)
    assert not registry.has_tag(unused)
    registry.collect(*needed, after_s=DAY_S / 2)
    assert registry.serves(unused), "a deploy may have found it before it lost its tag"
    registry.collect(*needed, after_s=DAY_S)
    collected = registry.collect(*needed, after_s=DAY_S)

    assert collected.images == 1
    assert collected.freed_bytes > len(unused.layer)
    assert not any(map(registry.stores, (unused.layer, unused.manifest)))
    assert all(registry.serves(image) and registry.has_tag(image) for image in kept)
    names = [f"{image.name}@{image.hash}" for image in (by_digest, unused, by_tag)]
    assert check(registry.root, names)["missing"] == [1]
    registry.push(unused)
    assert registry.serves(unused)


def test_the_retention_counts_from_the_last_use(registry: Registry) -> None:
    registry.push(image := Image())
    registry.collect(image.hash, after_s=10 * KEEP_S)
    registry.collect(after_s=KEEP_S - DAY_S)
    assert registry.has_tag(image)


@pytest.mark.parametrize("is_pushed_again", [True, False])
def test_an_image_that_is_needed_again_is_restored(
    registry: Registry, is_pushed_again: bool
) -> None:
    registry.push(image := Image())
    registry.hide_manifests()
    assert not registry.serves(image)
    if is_pushed_again:
        registry.push(image)
    for _ in range(3):
        registry.collect(*(() if is_pushed_again else (image.hash,)), after_s=DAY_S)
        assert registry.serves(image)


def test_an_index_keeps_its_images_until_it_is_removed_itself(registry: Registry) -> None:
    image = Image()
    tag, image.tag = image.tag, image.digest
    registry.push(image)
    children = [descriptor(MANIFEST, image.manifest)]
    index = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": children}).encode()
    registry.request("PUT", f"add/manifests/{tag}", index, INDEX).raise_for_status()
    for _ in range(4):
        registry.collect(tag, after_s=2 * KEEP_S)
    assert registry.serves(image)
    for _ in range(5):
        registry.collect(after_s=2 * KEEP_S)
    assert not any(map(registry.stores, (index, image.layer)))


def test_the_layers_of_an_unfinished_push_stay(registry: Registry) -> None:
    registry.push(Image())
    registry.hide_manifests()
    registry.advance_time(DAY_S)
    registry.push_blobs(image := Image("other"))  # its base layer is old, and otherwise unused
    assert registry.collect(after_s=600).images == 1
    registry.push_manifest(image).raise_for_status()
    assert registry.serves(image)


def test_a_push_that_has_skipped_a_removed_layer_is_refused_and_can_be_repeated(
    registry: Registry,
) -> None:
    registry.push(Image())
    registry.hide_manifests()
    registry.advance_time(DAY_S)
    registry.push_blobs(image := Image())

    def finish_the_push() -> None:
        assert "blob unknown" in registry.push_manifest(image).text
        registry.push(image)

    registry.collect(settle=finish_the_push)
    assert registry.serves(image)


def test_a_manifest_that_is_stored_during_the_collection_gets_its_layers_back(
    registry: Registry,
) -> None:
    """The registry has checked the layers before they were hidden, and links the manifest after."""
    registry.push(image := Image())
    (revision,) = registry.root.rglob("revisions/sha256/*")
    revision.rename(delayed := registry.root / "delayed")

    def link_the_manifest() -> None:
        assert not registry.request("HEAD", f"add/blobs/{digest_of(image.layer)}").ok
        delayed.rename(revision)

    assert registry.collect(after_s=DAY_S, settle=link_the_manifest).freed_bytes == 0
    assert registry.serves(image)


def test_the_next_run_finishes_an_interrupted_one(registry: Registry) -> None:
    registry.push(unused := Image(), used := Image())
    registry.hide_manifests(used.hash)

    def interrupt() -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        registry.collect(used.hash, after_s=DAY_S, settle=interrupt)
    assert registry.serves(used)
    registry.collect(used.hash)
    assert registry.serves(used)
    assert not registry.stores(unused.layer)
