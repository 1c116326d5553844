"""The lab's base image, built from Debian because the machine may have no access to a registry.

The image replaces `python:3-slim`. It has Python, pip, certificates and tini. In builds, `apt-get`
and `pip install` work as they do on the machine.
"""

from __future__ import annotations

import json

from private_engine import api
from private_engine.errors import LabError
from private_engine.state import BASE_IMAGE, Node


def provide(node: Node) -> None:
    """Load the base image into the node's engine: from the cache, or copied from node 1."""
    if _has_image(node):
        return
    first = node.lab.node(1)
    if node.number != first.number:
        api.copy_image(BASE_IMAGE, first.socket, node.socket)
        return
    repository, tag = BASE_IMAGE.rsplit(":", 1)
    with node.lab.release.image.open("rb") as tar:
        response = api.request(
            node.socket,
            "POST",
            "/images/create",
            tar,
            fromSrc="-",
            repo=repository,
            tag=tag,
            changes='CMD ["python3"]',
        )
    # The engine reports a failed import in its response's last line, with status 200.
    outcome = json.loads(response.splitlines()[-1])
    if "error" in outcome:
        raise LabError(f"importing the base image failed: {outcome['error']}")


def _has_image(node: Node) -> bool:
    images = api.get(node.socket, "/images/json")
    return any(BASE_IMAGE in (image["RepoTags"] or []) for image in images)
