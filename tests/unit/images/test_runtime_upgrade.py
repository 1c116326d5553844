"""Upgrading the runtime in an existing image."""

from __future__ import annotations

import json
from typing import Any

import pytest

from funker.images.errors import BuildError
from funker.images.runtime_upgrade import plan_renewed

FILES = {"funker/__init__.py": b""}
TINI = ["/usr/bin/tini", "--"]
OURS = [*TINI, "/usr/bin/funker-replica"]
EARLIER = [*TINI, "python3", "-m", "funker_runtime"]
OWN = [*TINI, "python3", "app.py"]


def _image(entrypoint: list[str], **config) -> dict[str, Any]:
    labels = {"funker.runtime": "0123"}
    return {
        "Id": "sha256:ab",
        "Os": "linux",
        "Architecture": "amd64",
        "Config": {"Labels": labels, "Entrypoint": entrypoint, "User": "10001:10001"} | config,
    }


@pytest.mark.parametrize(
    ("image", "expected"),
    [
        (_image(OURS), f"ENTRYPOINT {json.dumps(OURS)}"),
        (_image(EARLIER), f"ENTRYPOINT {json.dumps(OURS)}"),
        (_image(OURS, Cmd=["./run", "-v"]), 'CMD ["./run", "-v"]'),
        (_image(OWN), f"ENTRYPOINT {json.dumps(OWN)}"),
        # The JavaScript replica of the first release is replaced with the common replica.
        (_image([*TINI, "node", "/opt/main.js"]), f"ENTRYPOINT {json.dumps(OURS)}"),
    ],
)
def test_renewing_keeps_the_image_s_program(image: dict[str, Any], expected: str) -> None:
    dockerfile = plan_renewed("add", image, FILES).dockerfile.splitlines()
    assert dockerfile[0] == "FROM sha256:ab"
    (instruction, _, _) = expected.partition(" ")
    assert [line for line in dockerfile if line.startswith(instruction)][-1] == expected
    assert [line for line in dockerfile if line.startswith("USER")][-1] == "USER 10001:10001"


@pytest.mark.parametrize(
    "image", [_image(OURS, Labels=None), _image(["/opt/funker/tini", "--", "/opt/funker/ld.so"])]
)
def test_an_image_without_our_python_is_refused(image: dict[str, Any]) -> None:
    with pytest.raises(BuildError, match="no runtime to renew"):
        plan_renewed("add", image, FILES)
