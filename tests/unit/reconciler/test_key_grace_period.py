"""The grace period in which a new router still accepts the keys of removed functions."""

from __future__ import annotations

import pytest

from funker.protocol.key_permissions import Key, function_key
from funker.reconciler.key_grace_period import KEY_RETENTION_S, RECONNECT_WINDOW_S, KeyGracePeriod

ADD, SUB = (function_key(name, f"{name}'s public half", ("*",)) for name in ("add", "sub"))
ADA = Key("ada", "ada's public half", serve=("ada",), token="hash")


def test_a_new_router_accepts_the_keys_of_removed_functions_while_their_replicas_drain() -> None:
    keys = KeyGracePeriod()
    assert keys.with_retained_keys([ADD, SUB], 0.0) == [ADD, SUB]
    assert keys.with_retained_keys([SUB], 1.0) == [SUB], "the router knows these replicas"
    keys.on_new_router(2.0)
    assert keys.with_retained_keys([SUB], 2.0) == [SUB, ADD]
    assert keys.with_retained_keys([SUB], 2.0 + RECONNECT_WINDOW_S) == [SUB]


def test_a_key_is_forgotten_when_all_replicas_have_left() -> None:
    keys = KeyGracePeriod()
    keys.with_retained_keys([ADD], 0.0)
    keys.with_retained_keys([], 1.0)
    keys.on_new_router(KEY_RETENTION_S)
    assert keys.with_retained_keys([], KEY_RETENTION_S) == [ADD]
    assert keys.with_retained_keys([], 1.0 + KEY_RETENTION_S) == []


def test_a_replaced_key_is_refused_at_once() -> None:
    keys = KeyGracePeriod()
    keys.on_new_router(0.0)
    keys.with_retained_keys([ADD], 0.0)
    new = ADD._replace(public="another")
    assert keys.with_retained_keys([new], 1.0) == [new]
    keys.with_retained_keys([], 2.0)
    assert keys.with_retained_keys([ADD], 3.0) == [ADD], "the function is back"


@pytest.mark.parametrize("key", [ADA, Key("bob", "bob's public half", call=("*",))])
def test_the_key_of_a_person_is_refused_at_once(key: Key) -> None:
    keys = KeyGracePeriod()
    keys.on_new_router(0.0)
    keys.with_retained_keys([key], 0.0)
    assert keys.with_retained_keys([], 1.0) == []
