"""The images that builds start from, made here because the machine may reach no registry.

The base image replaces `python:3-slim`. It has Python, pip, certificates and tini. In builds,
`apt-get` and `pip install` work as they do on the machine. A second image provides Node.js.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import IO

from private_engine import api, node_js
from private_engine.errors import LabError
from private_engine.state import BASE_IMAGE, Node

OpenTar = Callable[[], AbstractContextManager[IO[bytes]]]


def provide(node: Node) -> None:
    """Load the images into the node's engine: from this machine, or copied from node 1."""
    _provide(node, BASE_IMAGE, lambda: node.lab.release.image.open("rb"), 'CMD ["python3"]')
    if node_js.find():  # only tests need it
        _provide(node, node_js.IMAGE, node_js.image_files, 'CMD ["node"]')


def _provide(node: Node, image: str, open_tar: OpenTar, instruction: str) -> None:
    if _has_image(node, image):
        return
    first = node.lab.node(1)
    if node.number != first.number:
        api.copy_image(image, first.socket, node.socket)
        return
    repository, tag = image.rsplit(":", 1)
    with open_tar() as tar:
        response = api.request(
            node.socket,
            "POST",
            "/images/create",
            tar,
            fromSrc="-",
            repo=repository,
            tag=tag,
            changes=instruction,
        )
    # The engine reports a failed import in its response's last line, with status 200.
    outcome = json.loads(response.splitlines()[-1])
    if "error" in outcome:
        raise LabError(f"importing {image} failed: {outcome['error']}")


def _has_image(node: Node, name: str) -> bool:
    images = api.get(node.socket, "/images/json")
    return any(name in (image["RepoTags"] or []) for image in images)
