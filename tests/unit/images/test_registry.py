"""Detecting stalled image pulls from the engine's progress messages."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
from docker.errors import NotFound
from urllib3.exceptions import ProtocolError

from funker.images.build_log import BuildLog
from funker.images.builder import Image
from funker.images.registry import PullError, PushError, pull, push


def says(status, layer="a"):
    return {"status": status, "id": layer}


def an_engine(*messages, then):
    def pulling(reference, **_):
        yield from messages
        then()

    return SimpleNamespace(api=SimpleNamespace(pull=pulling))


def breaks():
    raise ProtocolError("Connection broken")


def test_a_pull_that_the_engine_retries_in_vain_is_given_up():
    silence = threading.Event()
    messages = says("Downloading"), says("Retrying in 5 seconds")
    with pytest.raises(PullError, match=r"no response for 0\.1 s"):
        pull("shop", docker=an_engine(*messages, then=silence.wait), idle_timeout_s=0.1)
    silence.set()


def test_a_connection_that_breaks_while_the_engine_unpacks_ends_the_pull():
    messages = says("Downloading"), says("Extracting")
    with pytest.raises(PullError, match="Connection broken"):
        pull("shop", docker=an_engine(*messages, then=breaks), idle_timeout_s=0.1)


def test_unpacking_may_take_longer():
    unpacked = threading.Event()
    threading.Timer(0.3, unpacked.set).start()
    messages = says("Downloading"), says("Extracting")
    pull("shop", docker=an_engine(*messages, then=unpacked.wait), idle_timeout_s=0.1)
    assert unpacked.is_set()


@pytest.mark.parametrize("failure", [{"error": "denied"}, {"errorDetail": {"message": "denied"}}])
def test_pulls_pushes_and_builds_read_both_forms_of_an_error(failure):
    def not_found(_):
        raise NotFound("no such tag")

    engine = an_engine(failure, then=lambda: None)
    with pytest.raises(PullError, match="denied"):
        pull("shop", docker=engine, idle_timeout_s=30)

    engine.api.inspect_distribution, engine.api.tag = not_found, lambda *_: None
    engine.api.push = engine.api.pull
    image = Image(id="sha256:1", tag="funker/shop:1", name="shop", platform="linux/amd64")
    with pytest.raises(PushError, match="denied"):
        push(image, "registry.test", docker=engine)

    log = BuildLog()
    assert [*log.feed(failure)] == []
    assert log.error == "denied"
