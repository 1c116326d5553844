"""Lets `funker deploy --key` reach the reconciler's `funker.fleet` in this process."""

import asyncio

import pytest

from funker.cli import fleet_client
from funker.cli.session import Session
from funker.client.call_encoding import encode_value
from funker.protocol.errors import CallError, FunctionError, FunkerError
from funker.protocol.messages import Result
from funker.reconciler.api import fleet_function
from funker.reconciler.api.context import FleetContext

KEY = ("--key", "ci.key", "--registry", "registry.example")
with_and_without_a_key = pytest.mark.parametrize("key", [(), KEY], ids=["engine", "key"])


class Controller:
    def __init__(self, backend):
        self.fleet = fleet_function.FleetFunction(FleetContext(backend, remote_deploy=True))
        self.responses = []
        #: The key's name. An operator has none.
        self.caller = ""

    def run(self, call):
        try:
            response = asyncio.run(self.fleet(call.replace(caller=self.caller)))
        except CallError:
            raise
        except FunkerError as error:
            raise FunctionError(error.message, hint=error.hint) from None
        self.responses.append(response)
        content_type, body = encode_value(response)
        return Result(id=call.id, content_type=content_type, body=body)

    def close(self): ...


@pytest.fixture
def controller(fake_backend, monkeypatch):
    fake_backend.up({})
    controller = Controller(fake_backend)
    monkeypatch.setattr(fake_backend, "secrets", lambda **_: ["token"])
    monkeypatch.setattr(fake_backend, "preview_host", str, raising=False)
    monkeypatch.setattr(Session, "build_backend", lambda _: fake_backend)
    monkeypatch.setattr(fleet_client, "read_client_keys", str)
    monkeypatch.setattr(fleet_client, "open_transport", lambda _: controller)
    return controller
