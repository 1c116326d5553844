"""A replica's environment variables, and its identity."""

from __future__ import annotations

import importlib
import os
import socket
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.protocol import dns
from funker_runtime import linux
from funker_runtime.settings import SettingError, Settings, identity, read_settings

# The package has a function of the same name.
read = importlib.import_module("funker_runtime.settings")

NAMES = ["FUNKER_TIMEOUT", "FUNKER_MAX_BODY", "FUNKER_HANDLER", "FUNKER_ISOLATION", "FUNKER_LOG"]


@pytest.fixture
def set_dns_name(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Set this container's name in the network's DNS."""

    def set_name(name: str) -> None:
        monkeypatch.setattr(dns, "wait_for_container_name", lambda: name)

    set_name("")
    return set_name


def test_an_empty_environment_gives_the_defaults() -> None:
    assert read_settings({}) == Settings(listen=read_settings({}).listen)
    assert read_settings({}).handler == "handler:handle"
    assert read_settings({}).timeout == 60
    assert read_settings({}).max_body == 16 * 1024 * 1024


@pytest.mark.parametrize("name", [*NAMES, "FUNKER_LISTEN"])
def test_an_empty_variable_is_no_variable(name: str) -> None:
    assert read_settings({name: ""}) == read_settings({})


@pytest.mark.parametrize(
    ("in_container", "listen"), [(True, "tcp://*:5570"), (False, "tcp://127.0.0.1:5570")]
)
def test_only_a_container_listens_on_all_addresses(
    in_container: bool, listen: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(read, "_in_container", lambda: in_container)
    assert read_settings({}).listen == listen
    assert read_settings({"FUNKER_LISTEN": "tcp://*:1"}).listen == "tcp://*:1"


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("30", 30),
        ("30s", 30),
        ("0.5", 0.5),
        (".5s", 0.5),
        ("500ms", 0.5),
        ("5m", 300),
        ("1h", 3600),
        (" 2 s ", 2),
    ],
)
def test_times_are_understood(text: str, seconds: float) -> None:
    assert read_settings({"FUNKER_TIMEOUT": text}).timeout == seconds


@pytest.mark.parametrize(
    "text",
    [
        "0",
        "-1",
        "x",
        "5d",
        "s",
        ".",
        "1.2.3",
        "1m30s",
        "nan",
        "inf",
        "1e3",
        "9" * 400,
        "1 000",
        "½",
    ],
)
def test_the_error_for_an_invalid_time_names_the_variable_and_a_valid_value(text: str) -> None:
    with pytest.raises(SettingError) as caught:
        read_settings({"FUNKER_TIMEOUT": text})
    assert str(caught.value) == (
        f"FUNKER_TIMEOUT: expected a time such as 500ms, 30s or 5m, got {text!r}"
    )


def test_a_limit_for_bodies_is_understood() -> None:
    assert read_settings({"FUNKER_MAX_BODY": "1000"}).max_body == 1000
    assert read_settings({"FUNKER_MAX_BODY": " 1000\n"}).max_body == 1000


@pytest.mark.parametrize("text", ["0", "-1", "16m", "1.5", "x", "²", "٣", "9" * 19, "9" * 5000])
def test_the_error_for_an_invalid_limit_names_the_limit_and_a_valid_value(text: str) -> None:
    with pytest.raises(
        SettingError, match=r"^FUNKER_MAX_BODY: expected a number of bytes such as 16777216, got "
    ):
        read_settings({"FUNKER_MAX_BODY": text})


def test_containers_are_the_default_and_have_one_slot() -> None:
    assert read_settings({"FUNKER_ISOLATION": "container", "FUNKER_SLOTS": "7"}) == read_settings(
        {}
    )
    assert (read_settings({}).isolation, read_settings({}).slots) == ("container", 1)


PRELOAD = {"FUNKER_ISOLATION": "process", "FUNKER_PRELOAD": "true"}


def test_process_has_one_slot_and_with_preload_one_for_each_cpu() -> None:
    assert read_settings({"FUNKER_ISOLATION": "process"}).slots == 1
    assert 1 <= read_settings(PRELOAD).slots <= len(os.sched_getaffinity(0))
    assert read_settings(PRELOAD | {"FUNKER_SLOTS": "7"}).slots == 7


@pytest.mark.parametrize("text", ["0", "-1", "two", "1.5", "1025", "9" * 5000, "²"])
def test_the_error_for_invalid_slots_names_the_variable(text: str) -> None:
    with pytest.raises(SettingError, match="FUNKER_SLOTS: expected a number from 1 to 1024"):
        read_settings(PRELOAD | {"FUNKER_SLOTS": text})


def test_another_isolation_is_refused() -> None:
    with pytest.raises(SettingError, match="expected container, process or none, got 'vm'"):
        read_settings({"FUNKER_ISOLATION": "vm"})


def test_processes_need_linux(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(linux, "LINUX", False)
    with pytest.raises(SettingError, match="`process` needs Linux"):
        read_settings({"FUNKER_ISOLATION": "process"})


def test_ulimits_are_parsed_and_an_unknown_one_is_named_in_the_error() -> None:
    assert read_settings({"FUNKER_ULIMITS": "as=1000,nofile=20"}).ulimits == {
        "as": 1000,
        "nofile": 20,
    }
    with pytest.raises(SettingError, match=r"FUNKER_ULIMITS: .*'core=1'"):
        read_settings({"FUNKER_ULIMITS": "core=1"})


def test_paths_that_calls_may_write_to_are_absolute() -> None:
    assert read_settings({"FUNKER_WRITABLE": "/srv/a:/srv/b"}).writable == ("/srv/a", "/srv/b")
    with pytest.raises(SettingError, match="FUNKER_WRITABLE: expected absolute paths, got 'srv'"):
        read_settings({"FUNKER_WRITABLE": "/srv/a:srv"})


@given(st.dictionaries(st.sampled_from(NAMES), st.text(st.characters())))
def test_no_environment_gives_anything_but_settings_or_a_setting_error(
    environ: dict[str, str],
) -> None:
    try:
        settings = read_settings(environ)
    except SettingError:
        return
    assert settings.timeout > 0
    assert 0 < settings.max_body < 2**63


# Identity


def test_the_environment_names_the_replica_before_the_dns(set_dns_name) -> None:
    set_dns_name("other.1.xyz.net")
    replica_identity = identity({"FUNKER_FUNCTION": "add", "FUNKER_REPLICA": "add.1"}, "default")
    assert (replica_identity.function, replica_identity.names, replica_identity.replica) == (
        "add",
        ("add",),
        "add.1",
    )


@pytest.mark.parametrize(
    ("dns_name", "function", "replica"),
    [
        ("shop_add.2.kx3v9.shop_default", "shop_add", "shop_add.2.kx3v9"),
        ("shop_add.2.kx3v9.net.with.dots", "shop_add", "shop_add.2.kx3v9"),
        ("add.bridge-of-mine", "add", None),
        ("add", "add", None),
        ("", "default", None),
    ],
)
def test_without_a_configured_name_the_dns_names_the_replica(
    dns_name: str, function: str, replica: str | None, set_dns_name
) -> None:
    set_dns_name(dns_name)
    replica_identity = identity({}, "default")
    assert replica_identity.function == function
    assert replica_identity.replica == (replica or socket.gethostname())


@pytest.mark.parametrize(
    ("function", "aliases", "names"),
    [
        ("add", "", ("add",)),
        ("shop_add", "", ("shop_add", "add")),
        ("big_shop_add", "", ("big_shop_add", "shop_add", "add")),
        ("shop_add", "plus, sum ,,", ("shop_add", "add", "plus", "sum")),
        ("shop_add", "add,shop_add", ("shop_add", "add")),
        ("odd_", "", ("odd_",)),
        ("_odd", "", ("_odd", "odd")),
    ],
)
def test_callers_may_use_its_name_its_short_names_and_its_aliases(
    function: str, aliases: str, names: tuple[str, ...], set_dns_name
) -> None:
    replica_identity = identity({"FUNKER_FUNCTION": function, "FUNKER_ALIASES": aliases}, "default")
    assert replica_identity.names == names


def test_every_start_has_a_new_session_id(set_dns_name) -> None:
    sessions = {identity({"FUNKER_FUNCTION": "add"}, "").session for _ in range(100)}
    assert len(sessions) == 100
    assert all(len(session) == 32 and int(session, 16) >= 0 for session in sessions)
