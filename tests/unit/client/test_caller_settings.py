"""Caller settings: router address, maximum body size and timeouts."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from funker.client import caller_settings
from funker.client.caller_settings import (
    max_body,
    own_service,
    router_address,
    transport_key,
)
from funker.protocol import dns
from funker.protocol.errors import FunkerError
from funker.protocol.key_files import Keys, client_keys
from funker.protocol.messages import MAX_BODY

ROUTER, CLIENT, SECRET = ("R" * 39 + "=", "C" * 40, "=" * 40)
CLIENT_KEY = f"ROUTER_PUBLIC={ROUTER}\nCLIENT_PUBLIC={CLIENT}\nCLIENT_SECRET={SECRET}\n"


@pytest.fixture
def key_file(tmp_path: Path) -> Path:
    path = tmp_path / "key"
    path.write_text(CLIENT_KEY)
    return path


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("10.0.0.1:7000", "10.0.0.1:7000"),
        ("router.example", "router.example:5571"),
        ("ipc:///run/funker/router", "ipc:///run/funker/router"),
        ("tcp://10.0.0.1:7000", "tcp://10.0.0.1:7000"),
        ("direct", ""),
    ],
)
def test_the_environment_has_the_router_s_address(text: str, address: str) -> None:
    assert router_address({"FUNKER_ROUTER": text}) == address


def test_a_caller_with_a_key_uses_the_router_s_default_name(key_file: Path) -> None:
    assert router_address({"FUNKER_KEY_FILE": str(key_file)}) == "funker-router:5571"
    environ = {"FUNKER_KEY_FILE": str(key_file), "FUNKER_ROUTER": "direct"}
    assert router_address(environ) == ""


@pytest.mark.parametrize("text", ["host:", ":5571", "host:port", "host:0", "host:65536"])
def test_an_invalid_address_is_refused(text: str, key_file: Path) -> None:
    with pytest.raises(FunkerError, match="FUNKER_ROUTER: expected HOST:PORT"):
        router_address({"FUNKER_ROUTER": text})
    key_file.write_text(f"{CLIENT_KEY}ROUTER_ADDRESS={text}\n")
    with pytest.raises(FunkerError, match="ROUTER_ADDRESS: expected HOST:PORT") as caught:
        router_address({"FUNKER_KEY_FILE": str(key_file)})
    assert str(key_file) in caught.value.message


@pytest.mark.parametrize("text", ["127.0.0.1:7000", "ipc:///run/funker/router"])
def test_a_key_file_may_have_the_router_s_address(key_file: Path, text: str) -> None:
    key_file.write_text(f"{CLIENT_KEY}ROUTER_ADDRESS={text}\n")
    environ = {"FUNKER_KEY_FILE": str(key_file)}
    assert router_address(environ) == text
    assert router_address({**environ, "FUNKER_ROUTER": "other:1"}) == "other:1"
    assert client_keys(environ) == Keys(ROUTER.encode(), CLIENT.encode(), SECRET.encode())


@pytest.mark.parametrize(("text", "size"), [("", MAX_BODY), ("0", 0), ("1000", 1000)])
def test_the_largest_body_can_be_set(text: str, size: int) -> None:
    assert max_body({"FUNKER_MAX_BODY": text}) == size


@pytest.mark.parametrize("text", ["-1", "16M", "1" * 16])
def test_an_invalid_limit_is_refused(text: str) -> None:
    with pytest.raises(FunkerError, match="FUNKER_MAX_BODY: expected a number of bytes"):
        max_body({"FUNKER_MAX_BODY": text})


def test_the_transport_key_changes_with_the_settings_and_the_key_file(key_file: Path) -> None:
    environ = {"FUNKER_KEY_FILE": str(key_file)}
    keys = [
        transport_key(environ),
        transport_key(environ),
        transport_key({**environ, "FUNKER_ROUTER": "direct"}),
    ]
    key_file.unlink()
    keys.append(transport_key(environ))
    assert keys[0] == keys[1]
    assert len(set(keys)) == 3


def test_a_caller_s_service_comes_from_a_variable_or_is_looked_up_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lookups = []

    def own_name() -> str:
        lookups.append(1)
        return "shop_front.1.kx3v9.shop_default"

    monkeypatch.setattr(dns, "container_name", own_name)
    monkeypatch.setattr(caller_settings, "_lookup_service", caller_settings._ServiceLookup())
    environ = {"FUNKER_SERVICE": "shop_web", "FUNKER_FUNCTION": "shop_add"}
    assert own_service(environ) == "shop_web"
    assert own_service({"FUNKER_FUNCTION": "shop_add"}) == "shop_add"
    assert not lookups
    assert [own_service({}) for _ in range(3)] == ["shop_front"] * 3
    assert len(lookups) == 1


def test_a_caller_that_has_no_name_yet_looks_it_up_again_but_not_for_each_call(monkeypatch):
    lookups = []

    def named_after_ten_seconds():
        lookups.append(now)
        return "shop_front" if now >= 10 else ""

    monkeypatch.setattr(caller_settings, "_lookup_service", caller_settings._ServiceLookup())
    monkeypatch.setattr(dns, "container_service", named_after_ten_seconds)
    monkeypatch.setattr(caller_settings, "time", SimpleNamespace(monotonic=lambda: now))
    for tick in range(2100):
        now = tick / 100
        service = own_service({})
    assert service == "shop_front"
    assert len(lookups) < 15
