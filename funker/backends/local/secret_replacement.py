"""Gives local functions a new value of a secret, if all of them start with it."""

from __future__ import annotations

import secrets

from funker.announcements import announce
from funker.backends import restarts
from funker.backends.local import function_secrets, running
from funker.backends.local.rollout import LocalRestart
from funker.backends.local.state import Record, StateDirectory


def set_secret(
    state: StateDirectory,
    name: str,
    value: bytes,
    *,
    replace: bool,
    force: bool,
    of_deployers: bool,
) -> None:
    """See `Backend.set_secret`."""

    def put(content: bytes, *, of_deployers: bool) -> None:
        function_secrets.put(state, name, content, replace=replace, of_deployers=of_deployers)

    old = function_secrets.read(state, name) if replace else None
    holders = function_secrets.holders(state, name)
    if old is None or old == value or not holders:
        put(value, of_deployers=of_deployers)
        return
    if not running(
        {"FUNKER_STATE_DIR": str(state.root)}
    ):  # no replica serves, and none can be tried
        announce(f"the new value of {name} isn't tried, because no controller is up")
        put(value, of_deployers=of_deployers)
        return
    was_of_deployers = name in function_secrets.made(state, of_deployers=True)
    with restarts.old_value_stays(name):
        if not force:
            _verify(state, name, value, holders)
        put(value, of_deployers=of_deployers)
        try:
            restarts.apply_all([LocalRestart(state, each) for each in holders], wait=not force)
        except BaseException:
            put(old, of_deployers=was_of_deployers)
            raise


def _verify(state: StateDirectory, name: str, value: bytes, holders: list[Record]) -> None:
    """Run each function's trial with the new value in a file of its own."""
    real = state.contents("secret") / name
    with state.errors():
        for leftover in real.parent.glob(f".{name}.staged-*"):  # of a killed command
            leftover.unlink(missing_ok=True)
    staged = real.with_name(f".{name}.staged-{secrets.token_hex(4)}")
    state.write(staged, value)

    def variables(record: Record) -> dict[str, str]:
        paths = function_secrets.paths(state, record.spec)
        return {variable: str(staged) for variable, path in paths.items() if path == str(real)}

    try:
        restarts.verify_all([LocalRestart(state, each, variables(each)) for each in holders])
    finally:
        with state.errors():
            staged.unlink(missing_ok=True)
