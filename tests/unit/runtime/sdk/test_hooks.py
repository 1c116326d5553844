"""`funker.after_fork`."""

from __future__ import annotations

import pytest

import funker
from funker_runtime.sdk import hooks


def test_hooks_run_in_order_and_remain_callable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hooks, "registered", [])
    ran = []

    @funker.after_fork
    def connect() -> None:
        ran.append("connect")

    funker.after_fork(lambda: ran.append("seed"))
    hooks.run()
    assert ran == ["connect", "seed"]
    connect()
    assert ran == ["connect", "seed", "connect"]


def test_an_exception_in_a_hook_is_raised(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hooks, "registered", [lambda: 1 / 0])
    with pytest.raises(ZeroDivisionError):
        hooks.run()
