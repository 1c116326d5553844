"""The keys of routers, callers and replicas, and their files."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import zmq

from funker.client.caller_settings import router_address
from funker.protocol import key_files as module
from funker.protocol.errors import FunkerError, Unauthorized
from funker.protocol.key_files import (
    Keys,
    RouterKeys,
    client_keys,
    enable_curve,
    find_client_file,
    make_keys,
    parse,
    router_keys,
)

ROUTER, CLIENT, SECRET = ("R" * 39 + "=", "C" * 40, "=" * 40)
CLIENT_KEY = f"ROUTER_PUBLIC={ROUTER}\nCLIENT_PUBLIC={CLIENT}\nCLIENT_SECRET={SECRET}\n"
ROUTER_KEY = f"ROUTER_PUBLIC={ROUTER}\nROUTER_SECRET={SECRET}\nCLIENT_PUBLIC={CLIENT}\n"


@pytest.fixture
def key_file(tmp_path: Path) -> Path:
    path = tmp_path / "key"
    path.write_text(CLIENT_KEY)
    return path


@pytest.mark.parametrize(
    ("variable", "subdirectory"),
    [
        ("FUNKER_STATE_DIR", ""),
        ("XDG_STATE_HOME", "funker"),
        ("HOME", ".local/state/funker"),
    ],
)
def test_the_local_controllers_key_is_found_where_its_state_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, subdirectory: str
) -> None:
    monkeypatch.setattr(module, "CLIENT_FILE", str(tmp_path / "secret"))
    environ = {"HOME": str(tmp_path / "none"), variable: str(tmp_path)}
    assert find_client_file(environ) is None
    directory = tmp_path / subdirectory
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "client-key").write_text(f"{CLIENT_KEY}ROUTER_ADDRESS=ipc:///r\n")
    assert router_address(environ) == "ipc:///r"
    # The swarm's secret goes before the local key, and FUNKER_KEY_FILE before both.
    (tmp_path / "secret").write_text(CLIENT_KEY)
    assert router_address(environ) == "funker-router:5571"
    assert find_client_file({**environ, "FUNKER_KEY_FILE": str(tmp_path / "none")}) is None


def test_without_a_home_there_is_no_local_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CLIENT_FILE", "/nonexistent/key")
    assert find_client_file({}) is None


def test_a_rewritten_key_file_is_noticed(key_file: Path) -> None:
    environ = {"FUNKER_KEY_FILE": str(key_file)}
    before = find_client_file(environ)
    assert before == find_client_file(environ)
    assert before is not None
    os.utime(key_file, ns=(0, before.mtime_ns + 1))
    assert find_client_file(environ) != before


@pytest.mark.skipif(os.geteuid() != 0, reason="another user is needed who may not read the file")
def test_an_unreadable_key_file_raises_an_error_with_advice(key_file: Path) -> None:
    key_file.chmod(0o600)
    for directory in key_file.parents:
        if "pytest" in str(directory):
            directory.chmod(0o755)
    script = "from funker.protocol.key_files import *; import os; "
    script += "os.setuid(65534); client_keys(os.environ)"
    environ = {**os.environ, "FUNKER_KEY_FILE": str(key_file)}
    done = subprocess.run(
        [sys.executable, "-c", script], env=environ, capture_output=True, text=True, check=False
    )
    assert f"Unauthorized: {key_file} can't be read: Permission denied" in done.stderr


def test_new_keys_match_and_can_be_read(tmp_path: Path) -> None:
    router_text, client_text = make_keys(address="10.0.0.1:5571")
    (tmp_path / "router").write_text(router_text)
    (tmp_path / "client").write_text(client_text)
    router = router_keys(str(tmp_path / "router"))
    client = client_keys(environ := {"FUNKER_KEY_FILE": str(tmp_path / "client")})
    assert client is not None
    assert (client.router, client.public) == (router.public, router.client)
    assert zmq.curve_public(client.secret) == client.public
    assert zmq.curve_public(router.secret) == router.public
    assert router_address(environ) == "10.0.0.1:5571"
    assert "ROUTER_ADDRESS" not in parse(make_keys()[1])
    assert make_keys() != make_keys()


def test_without_a_key_calls_go_directly(tmp_path: Path) -> None:
    environ = {"FUNKER_KEY_FILE": str(tmp_path / "none")}
    assert router_address(environ) == ""
    assert client_keys(environ) is None


def test_a_clients_keys_are_read_from_its_file(key_file: Path) -> None:
    keys = Keys(ROUTER.encode(), CLIENT.encode(), SECRET.encode())
    assert client_keys({"FUNKER_KEY_FILE": str(key_file)}) == keys


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "it lacks ROUTER_PUBLIC and CLIENT_PUBLIC and CLIENT_SECRET"),
        (CLIENT_KEY.replace("CLIENT_PUBLIC", "OTHER").encode(), "it lacks CLIENT_PUBLIC"),
        (
            CLIENT_KEY.replace(CLIENT, CLIENT[:39]).encode(),
            "lacks CLIENT_PUBLIC .40 Z85 characters",
        ),
        (CLIENT_KEY.replace(CLIENT, "'" * 40).encode(), "lacks CLIENT_PUBLIC .40 Z85 characters"),
        (CLIENT_KEY.replace(CLIENT, "#" * 40).encode(), "lacks CLIENT_PUBLIC .40 Z85 characters"),
        (b"ROUTER_PUBLIC=\xff\n", "not a key file"),
    ],
)
def test_an_invalid_key_file_raises_an_error_with_the_reason(
    key_file: Path, content: bytes, reason: str
) -> None:
    key_file.write_bytes(content)
    with pytest.raises(Unauthorized, match=reason) as caught:
        client_keys({"FUNKER_KEY_FILE": str(key_file)})
    assert str(key_file) in caught.value.message
    assert "funker up" in caught.value.hint


def test_a_directory_is_an_invalid_key_file(tmp_path: Path) -> None:
    with pytest.raises(Unauthorized, match="not a key file"):
        client_keys({"FUNKER_KEY_FILE": str(tmp_path)})


def test_the_routers_keys_are_read_from_its_file(key_file: Path) -> None:
    key_file.write_text(ROUTER_KEY)
    expected = RouterKeys(ROUTER.encode(), SECRET.encode(), CLIENT.encode())
    assert router_keys(str(key_file)) == expected


@pytest.mark.parametrize(
    "content", [b"", b"\xff", ROUTER_KEY.replace(SECRET, "short").encode(), CLIENT_KEY.encode()]
)
def test_a_router_without_its_key_says_how_to_make_one(key_file: Path, content: bytes) -> None:
    key_file.write_bytes(content)
    with pytest.raises(FunkerError, match="no router key in") as caught:
        router_keys(str(key_file))
    assert "funker up" in caught.value.hint


def test_a_router_without_a_key_file_says_how_to_make_one(tmp_path: Path) -> None:
    with pytest.raises(FunkerError, match="no router key in"):
        router_keys(str(tmp_path / "none"))


def test_a_socket_gets_the_keys_if_there_are_any() -> None:
    public, secret = zmq.curve_keypair()
    server, _ = zmq.curve_keypair()
    with zmq.Context() as context, context.socket(zmq.DEALER) as sock:
        enable_curve(sock, None)
        assert sock.getsockopt(zmq.MECHANISM) == zmq.NULL
        enable_curve(sock, Keys(server, public, secret))
        assert sock.getsockopt(zmq.MECHANISM) == zmq.CURVE


def test_a_key_file_names_its_version_and_a_later_one_is_refused(key_file: Path) -> None:
    assert {parse(text)["VERSION"] for text in make_keys()} == {"1"}
    environ = {"FUNKER_KEY_FILE": str(key_file)}
    assert client_keys(environ) is not None  # the oldest have none
    key_file.write_text(f"VERSION=2\n{CLIENT_KEY}")
    with pytest.raises(Unauthorized, match="of version 2, and this program knows 1"):
        client_keys(environ)
