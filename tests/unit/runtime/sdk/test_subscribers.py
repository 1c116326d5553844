"""Dispatching events to subscriber functions."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from funker_runtime.handlers.loader import load
from funker_runtime.invocation.handler import Handler, invoke
from funker_runtime.sdk import subscribers

SUBSCRIBERS = """
import funker

@funker.subscriber("orders.created")
def created(order):
    return f"created {order}"

@funker.subscriber("orders.*")
def other(order, request):
    return f"{request.headers['ce-type']} {order}"
"""


def dispatch(handler: Handler, type: str = "") -> Any:
    call: dict[str, Any] = {"content_type": "application/json"}
    if type:
        call["http"] = {"method": "POST", "path": "/", "query": "", "headers": [["ce-type", type]]}
    return invoke(handler, call, json.dumps({"order": 1}).encode())[1].decode()


@pytest.fixture
def in_handler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(subscribers, "registered", [])
    monkeypatch.delitem(sys.modules, "handler", raising=False)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    return tmp_path / "handler.py"


def test_an_event_goes_to_the_first_subscriber_whose_pattern_fits(in_handler: Path) -> None:
    in_handler.write_text(SUBSCRIBERS + "def handle(order):\n    return f'called {order}'\n")
    handler = load("handler:handle")
    assert dispatch(handler, "orders.created") == "created 1"
    assert dispatch(handler, "orders.paid") == "orders.paid 1"
    assert dispatch(handler, "users.created") == "called 1"
    assert dispatch(handler) == "called 1"


def test_a_module_may_have_subscribers_alone(in_handler: Path) -> None:
    in_handler.write_text(SUBSCRIBERS)
    handler = load("handler:handle")
    assert dispatch(handler, "orders.created") == "created 1"
    with pytest.raises(TypeError, match="only for events"):
        dispatch(handler)


@pytest.mark.parametrize(("caller", "expected"), [({}, b"called"), ({"caller": "a"}, b"created 1")])
def test_a_request_reaches_a_subscriber_only_with_a_token(
    in_handler: Path, caller: dict[str, str], expected: bytes
) -> None:
    in_handler.write_text(SUBSCRIBERS + "def handle(order):\n    return 'called'\n")
    headers = [["ce-type", "orders.created"], ["x-start-time", "1"]]
    http = {"method": "POST", "path": "/", "query": "", "headers": headers}
    call = {"content_type": "application/json", "http": http, **caller}
    assert invoke(load("handler:handle"), call, b'{"order": 1}')[1] == expected
