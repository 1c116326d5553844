"""The contents and the name of the controller's image."""

from __future__ import annotations

import pytest

from funker import packaged
from funker.gateway.api.dashboard_files import FILES
from funker.images import controller_image

BASE = {"base_id": "sha256:base", "platform": "linux/amd64"}


def test_the_context_holds_what_the_dockerfile_copies() -> None:
    files = controller_image.context()
    dockerfile = packaged.text("Dockerfile")
    sources = [
        word
        for line in dockerfile.splitlines()
        if line.startswith("COPY ")
        for word in line.split()[1:-1]
    ]
    assert sources
    for source in sources:
        assert any(path == source or path.startswith(source) for path in files), source
    assert "funker/router/server.py" in files
    assert "runtime/python/funker_runtime/main_loop.py" in files
    dashboard_files = {
        f"funker/dashboard/{path.relative_to(FILES).as_posix()}" for path in FILES.rglob("*.*")
    }
    assert dashboard_files - files.keys() == {"funker/dashboard/vendor/README.md"}


def test_the_same_context_gives_the_same_name() -> None:
    files = controller_image.context()
    one, other = (controller_image.plan("FROM x\n", files, **BASE) for _ in range(2))
    assert one == other
    assert one.tag.startswith("funker-controller:")


@pytest.mark.parametrize("change", ["dockerfile", "file", "name", "base", "platform"])
def test_any_change_of_the_context_changes_the_name(change: str) -> None:
    before = controller_image.plan("FROM x\n", {"a": b"1"}, **BASE)
    after = {
        "dockerfile": controller_image.plan("FROM y\n", {"a": b"1"}, **BASE),
        "file": controller_image.plan("FROM x\n", {"a": b"2"}, **BASE),
        "name": controller_image.plan("FROM x\n", {"b": b"1"}, **BASE),
        "base": controller_image.plan("FROM x\n", {"a": b"1"}, **BASE | {"base_id": "sha256:x"}),
        "platform": controller_image.plan(
            "FROM x\n", {"a": b"1"}, **BASE | {"platform": "linux/arm64"}
        ),
    }[change]
    assert after.tag != before.tag
    assert after.labels[controller_image.LABEL] != before.labels[controller_image.LABEL]
