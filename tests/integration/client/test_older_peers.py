"""Callers, routers and replicas of an earlier release together with the current one."""

from __future__ import annotations

import json
import subprocess
import sys
from functools import partial

import pytest

import funker
from funker.client.call_encoding import decode_result, request
from funker.client.transport.event_loop import LoopTransport
from funker.protocol.key_files import router_keys
from funker.protocol.messages import JSON
from funker.service.builtin_function import BuiltinFunction, BuiltinServer
from tests.releases import WITHOUT_CHANNELS, WITHOUT_STREAMS, unpacked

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
def older_environment(request, tmp_path_factory, environment):
    """Return the environment for programs of an earlier release."""
    tree = unpacked(request.param, tmp_path_factory.mktemp("release"))
    path = f"{tree}:{tree}/runtime/python"
    return environment | {"PYTHONPATH": path, "PYTHONSAFEPATH": "1"}  # not from this directory


def test_an_older_router_delivers_a_stream_as_one_result_and_refuses_uploads(
    router, start_replicas, older_environment
):
    router.environment |= {
        name: older_environment[name] for name in ("PYTHONPATH", "PYTHONSAFEPATH")
    }
    router.start()
    start_replicas(4, COUNT, name="count")
    assert list(funker.stream("count")) == [0, 1, 2]
    assert funker.call("count") == [0, 1, 2]
    start_replicas(1, SIZE, name="size")
    large = (b"x" * 1_000_000 for _ in range(30))
    with pytest.raises(funker.PayloadTooLarge, match="is an earlier release"):
        funker.function("size")(large)


def test_an_older_caller_gets_a_stream_as_one_result(router, start_replicas, older_environment):
    router.start()
    start_replicas(2, COUNT, name="count")
    code = "import funker, json; print(json.dumps(funker.call('count')))"
    environment = older_environment | {"FUNKER_KEY_FILE": str(router.client_file)}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True)
    assert (json.loads(done.stdout), done.stderr) == ([0, 1, 2], b"")


def test_an_older_replica_neither_streams_nor_gets_streams(
    router, start_replicas, older_environment
):
    router.start()
    start_replicas(2, PLAIN, name="count", PYTHONPATH=older_environment["PYTHONPATH"])
    assert list(funker.stream("count")) == [[0, 1, 2]]
    large = (b"x" * 1_000_000 for _ in range(30))
    with pytest.raises(funker.PayloadTooLarge, match="earlier release"):
        funker.function("count")(large)


@pytest.mark.parametrize("release", [WITHOUT_CHANNELS, None], ids=["older", "current"])
async def test_built_in_functions_share_a_connection_if_the_router_has_channels(
    router, release, tmp_path_factory
):
    if release:
        tree = unpacked(release, tmp_path_factory.mktemp("release"))
        router.environment |= {"PYTHONPATH": f"{tree}:{tree}/runtime/python", "PYTHONSAFEPATH": "1"}
    router.start()
    keys = router_keys(router.environment["FUNKER_ROUTER_KEY_FILE"]).as_client
    names = ["funker.one", "funker.two", "funker.three"]

    async def own_name(name, _call):
        return name

    functions = [BuiltinFunction(name, partial(own_name, name), slots=1) for name in names]
    server = BuiltinServer(functions, router=router.endpoint, keys=keys)
    try:
        for _ in ("the first router", "its successor"):
            async with LoopTransport(router.endpoint, keys=keys) as client:
                for name in names:
                    call = request(name, b"{}", JSON, deadline=30)
                    assert decode_result(await client.run_routed(call, waits=True)) == name
            assert len(server._links) == (len(names) if release else 1)
            router.stop()
            router.start()
    finally:
        await server.close(0)
