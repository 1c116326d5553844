"""With a key, replicas and callers use only the router. Without one, they connect directly."""

from __future__ import annotations

import asyncio
import secrets
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
from funker.protocol import key_files
from funker.protocol.messages import Accept, Busy, Call, Error, Ping, Pong
from funker_runtime.settings import SettingError, read_settings
from tests.waiting import SHORT_TIMEOUT_S


def has_run(replica):
    return (replica.directory.parent / "ledger").exists()


@pytest.fixture
def key_files_directory(router, tmp_path):
    """A directory with the key files that a replica may be given."""
    shared = router.client_file.read_text()
    (tmp_path / "of-0.4.0").write_text(shared.replace("DIRECT_CALLS=no\n", ""))
    (tmp_path / "invalid").write_text("no key\n")
    (tmp_path / "unreadable").mkdir()  # permissions wouldn't stop root
    return tmp_path


@pytest.mark.parametrize("isolation", ["container", "none"])
@pytest.mark.parametrize(
    ("key", "variables", "code"),
    [
        ("client-key", {}, "unauthorized"),
        ("of-0.4.0", {}, "unauthorized"),
        ("of-0.4.0", {"FUNKER_ROUTER": "direct"}, "unauthorized"),  # a preflight on a swarm
        ("of-0.4.0", {"FUNKER_TRIAL": "1"}, "unauthorized"),  # a local preflight
        ("of-0.4.0", {"FUNKER_CANDIDATE": "1"}, "unauthorized"),
        ("of-0.4.0", {"FUNKER_INTERNET": "False"}, "unauthorized"),
        ("of-0.4.0", {"FUNKER_TIMEOUT": "soon"}, "init_failed"),
        ("invalid", {}, "init_failed"),
        ("invalid", {"FUNKER_ROUTER": "direct"}, "init_failed"),
        ("unreadable", {}, "init_failed"),
        ("missing", {}, "init_failed"),
    ],
)
def test_no_caller_without_a_key_can_make_a_replica_with_a_key_run(
    start_replicas, key_files_directory, connect_peer, key, variables, code, isolation
):
    file = str(key_files_directory / key)
    (replica,) = start_replicas(FUNKER_KEY_FILE=file, FUNKER_ISOLATION=isolation, **variables)
    peer = connect_peer(replica)
    session = peer.wait_for_state("idle", "failed").session

    with pytest.raises(funker.CallError) as caught:
        replica(n=1)  # as `funker call --address` does
    assert (caught.value.code, caught.value.retry_safe) == (code, True)

    # A hostile caller ignores the PONG, and claims what only a router or a gateway may claim.
    for fields in ({}, {"probe": True}, {"resend": True}, {"caller": "admin"}, {"lease": "any"}):
        id = secrets.token_hex(16)
        peer.send(Call(id=id, function="work", session=session, body=b"{}", **fields))
        assert isinstance(peer.receive(Error, Busy, Accept), Error | Busy)
    peer.send(Ping(number=99, function="work"))
    assert peer.receive(Pong).state in ("idle", "failed")
    assert not has_run(replica)


@pytest.mark.parametrize(
    ("secret", "variables", "is_direct"),
    [
        (False, {}, True),
        (False, {"FUNKER_ROUTER": "direct"}, True),
        (True, {}, False),
        (True, {"FUNKER_ROUTER": "direct"}, False),
        (False, {"FUNKER_STATE_DIR": "."}, False),
        (False, {"FUNKER_STATE_DIR": ".", "FUNKER_ROUTER": "direct"}, True),
    ],
)
def test_a_secret_or_the_local_key_in_use_ends_direct_calls(
    router, tmp_path, monkeypatch, secret, variables, is_direct
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(key_files, "CLIENT_FILE", str(router.client_file) if secret else "none")
    assert read_settings(variables).direct is is_direct


def test_a_secret_that_cannot_be_looked_for_counts_as_an_unreadable_key(tmp_path, monkeypatch):
    (tmp_path / "secrets").symlink_to("secrets")  # permissions wouldn't stop root
    monkeypatch.setattr(key_files, "CLIENT_FILE", str(tmp_path / "secrets" / "key"))
    with pytest.raises(SettingError, match="is not a key file"):
        read_settings({})


@pytest.mark.smoke
def test_without_keys_a_function_is_called_by_name(start_replicas, monkeypatch):
    monkeypatch.delenv("FUNKER_KEY_FILE")
    start_replicas(FUNKER_KEY_FILE="")
    assert funker.call("work", n=1) == 1


def from_thread(deadline):
    return funker.function("work", deadline=deadline)(n=1)


def from_coroutine(deadline):
    return asyncio.run(funker.function("work", deadline=deadline).aio(n=1))


@pytest.mark.usefixtures("short_router_wait")
@pytest.mark.parametrize("call", [from_thread, from_coroutine])
def test_a_caller_with_a_key_waits_for_the_router_and_never_calls_directly(
    start_replicas, router, connect_peer, call
):
    router.start()
    router.stop()
    (keyless,) = start_replicas(FUNKER_KEY_FILE="")
    connect_peer(keyless).wait_for_state("idle")
    started = time.monotonic()
    with pytest.raises(funker.RouterUnavailable, match="no router at") as caught:
        call(deadline=1)
    assert time.monotonic() - started > 0.95
    assert caught.value.retry_safe
    assert "funker up" in caught.value.hint
    assert not has_run(keyless)

    with ThreadPoolExecutor(1) as thread:
        result = thread.submit(call, deadline=SHORT_TIMEOUT_S)
        with pytest.raises(TimeoutError):
            result.result(timeout=0.5)
        router.start()
        start_replicas()
        assert result.result() == 1
