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


def progress_message(status, layer="a"):
    return {"status": status, "id": layer}


def an_engine(*messages, afterwards):
    def pulling(reference, **_):
        yield from messages
        afterwards()

    return SimpleNamespace(api=SimpleNamespace(pull=pulling))


def break_connection():
    raise ProtocolError("Connection broken")


def test_a_pull_without_progress_times_out():
    released = threading.Event()
    messages = progress_message("Downloading"), progress_message("Retrying in 5 seconds")
    with pytest.raises(PullError, match=r"no response for 0\.1 s"):
        pull("shop", docker=an_engine(*messages, afterwards=released.wait), idle_timeout_s=0.1)
    released.set()


def test_a_connection_that_breaks_while_the_engine_unpacks_ends_the_pull():
    messages = progress_message("Downloading"), progress_message("Extracting")
    with pytest.raises(PullError, match="Connection broken"):
        pull("shop", docker=an_engine(*messages, afterwards=break_connection), idle_timeout_s=0.1)


def test_the_idle_timeout_does_not_apply_while_the_engine_unpacks():
    unpacked = threading.Event()
    threading.Timer(0.3, unpacked.set).start()
    messages = progress_message("Downloading"), progress_message("Extracting")
    pull("shop", docker=an_engine(*messages, afterwards=unpacked.wait), idle_timeout_s=0.1)
    assert unpacked.is_set()


@pytest.mark.parametrize("failure", [{"error": "denied"}, {"errorDetail": {"message": "denied"}}])
def test_pulls_pushes_and_builds_read_both_forms_of_an_error(failure):
    def not_found(_):
        raise NotFound("no such tag")

    engine = an_engine(failure, afterwards=lambda: None)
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
