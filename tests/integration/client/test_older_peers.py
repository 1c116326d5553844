"""Callers, routers and replicas of an earlier release together with the current one."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

import funker
from tests.releases import WITHOUT_STREAMS, unpacked

COUNT = """
    def handle(to=3):
        for n in range(to):
            yield n
"""
PLAIN = """
    def handle(to=3):
        return [*range(to)]
"""
SIZE = """
    from typing import BinaryIO

    def handle(file: BinaryIO):
        return len(file.read())
"""


@pytest.fixture(params=WITHOUT_STREAMS)
def older(request, tmp_path_factory, environment):
    """Return the environment for programs of an earlier release."""
    tree = unpacked(request.param, tmp_path_factory.mktemp("release"))
    path = f"{tree}:{tree}/runtime/python"
    return environment | {"PYTHONPATH": path, "PYTHONSAFEPATH": "1"}  # not from this directory


def test_an_older_router_passes_the_whole_answer_on(hub, pool, older):
    hub.environment |= {name: older[name] for name in ("PYTHONPATH", "PYTHONSAFEPATH")}
    hub.start()
    pool(4, COUNT, name="count")
    assert list(funker.stream("count")) == [0, 1, 2]
    assert funker.call("count") == [0, 1, 2]
    pool(1, SIZE, name="size")
    large = (b"x" * 1_000_000 for _ in range(30))
    with pytest.raises(funker.PayloadTooLarge, match="is an earlier release"):
        funker.function("size")(large)


def test_an_older_caller_gets_the_whole_answer(hub, pool, older):
    hub.start()
    pool(2, COUNT, name="count")
    code = "import funker, json; print(json.dumps(funker.call('count')))"
    environment = older | {"FUNKER_KEY_FILE": str(hub.client_file)}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True)
    assert (json.loads(done.stdout), done.stderr) == ([0, 1, 2], b"")


def test_an_older_replica_neither_streams_nor_gets_streams(hub, pool, older):
    hub.start()
    pool(2, PLAIN, name="count", PYTHONPATH=older["PYTHONPATH"])
    assert list(funker.stream("count")) == [[0, 1, 2]]
    large = (b"x" * 1_000_000 for _ in range(30))
    with pytest.raises(funker.PayloadTooLarge, match="earlier release"):
        funker.function("count")(large)
