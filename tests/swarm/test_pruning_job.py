"""Removes old images of functions from the nodes of a swarm."""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from collections.abc import Callable
from contextlib import closing
from typing import Any

import docker
import pytest

from funker.backends.swarm.engine.client import connect
from funker.backends.swarm.images import pruning_job
from funker.images.plan import LABEL_BASE, TAG_DIGITS
from tests.waiting import until


@pytest.mark.usefixtures("control_plane")
def test_pruning_removes_old_images_unless_a_service_or_version_uses_them(
    engine: docker.DockerClient, names: Callable[..., str]
) -> None:
    forgotten, deployed, kept = (old_image(engine, names("thumb")) for _ in range(3))
    recent = old_image(engine, names("thumb"), created="2999-01-01T00:00:00Z")
    engine.services.create(deployed, name=names("deployed"), mode={"Replicated": {"Replicas": 0}})
    version = engine.api.create_config(
        names("version"), json.dumps({"image": kept}).encode(), {"funker.version-of": "thumb"}
    )
    with closing(connect()) as swarm:
        # A controller that earlier tests have left running may have a pruning job of its own.
        until(
            lambda: pruning_job.remove_if_finished(swarm, swarm.api.services()),
            "the end of an earlier job",
        )
        assert pruning_job.start(swarm)
        assert not pruning_job.start(swarm), "one at a time"
        until(
            lambda: pruning_job.remove_if_finished(swarm, swarm.api.services()), within=60
        )  # the swarm has no events for tasks
    engine.api.remove_config(version["ID"])
    left = {image.id for image in engine.images.list()}
    assert left & {forgotten, deployed, kept, recent} == {deployed, kept, recent}
    assert not engine.services.list(filters={"name": pruning_job.NAME})
    assert not engine.configs.list(filters={"name": pruning_job.NAME})


def old_image(
    engine: docker.DockerClient, name: str, *, created: str = "2020-01-01T00:00:00Z"
) -> str:
    """Load an image like a function's, created at this time. Returns the image's ID."""
    layer = tar({name: b""})
    settings: dict[str, Any] = {
        "architecture": "amd64",
        "os": "linux",
        "created": created,
        "config": {"Labels": {LABEL_BASE: "made-up"}},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    config = json.dumps(settings).encode()
    tag = f"funker/{name}:{hashlib.sha256(config).hexdigest()[:TAG_DIGITS]}"
    manifest = {
        "Config": "config.json",
        "RepoTags": [tag],
        "Layers": ["layer.tar"],
    }
    files = {"config.json": config, "layer.tar": layer}
    engine.images.load(tar({**files, "manifest.json": json.dumps([manifest]).encode()}))
    return engine.images.get(tag).id  # in containerd's store, this isn't the hash of the config


def tar(files: dict[str, bytes]) -> bytes:
    with io.BytesIO() as target:
        with tarfile.open(fileobj=target, mode="w") as archive:
            for name, content in files.items():
                entry = tarfile.TarInfo(name)
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))
        return target.getvalue()
