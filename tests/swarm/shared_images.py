"""Builds the images of controller and runtime on the first engine, and copies them to the others.

Arguments: the engines' addresses.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from docker import DockerClient

from funker.images import builder, controller_image
from funker.images.source.reader import read_source

ADD = Path(__file__).resolve().parents[2] / "examples" / "add"


def build(engine: DockerClient) -> list[str]:
    """Build the images unless the engine has them, and return their names."""
    base = os.environ["FUNKER_BASE"]
    add = builder.plan_build(read_source(ADD), docker=engine, base=base)
    builder.build_planned(add, docker=engine)
    # The base, too: its ID is part of the others' names, and differs from engine to engine.
    return [base, add.runtime.tag, controller_image.build(docker=engine, base=base).tag]


def share(first: DockerClient, *others: DockerClient) -> None:
    """Build the images on `first` unless it has them, and load them into the other engines."""
    copy(build(first), first, *others)


def copy(names: list[str], first: DockerClient, *others: DockerClient) -> None:
    """Load these images of `first` into the other engines."""
    saved = first.api.get(f"{first.api.base_url}/images/get", params={"names": names})
    saved.raise_for_status()
    for other in others:
        other.images.load(saved.content)


if __name__ == "__main__":
    share(*(DockerClient(address, timeout=300) for address in sys.argv[1:]))
