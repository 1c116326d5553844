"""Keeps a function with `--no-internet` from all sockets, and its calls from its key."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from funker.protocol.key_files import find_client_file
from funker_runtime.sandbox import landlock, seccomp
from funker_runtime.settings import SettingError

if TYPE_CHECKING:
    from funker_runtime.invocation.handler import Handler
    from funker_runtime.settings import Settings

#: Landlock's rules without the key, for each call. Empty: there is no key, or no Landlock.
_rules: list[int] = []


def load(find: Callable[[Settings], Handler], settings: Settings) -> Handler:
    """Restrict this process for good, and load the handler. Raises `SettingError`."""
    try:
        seccomp.forbid_sockets()
    except (OSError, KeyError) as error:
        raise SettingError(f"this machine can't keep calls from networks: {error}") from None
    if sys.version_info >= (3, 14):
        _default_to_fork()
    if key := find_client_file(os.environ):
        with contextlib.suppress(OSError):
            _rules.append(landlock.hiding(os.path.realpath(key.path)))
    os.environ.pop("FUNKER_KEY_FILE", None)
    if settings.isolation == "container":
        hide_key()
    return find(settings)


def _default_to_fork() -> None:
    """Replace `forkserver`, the default start method of `multiprocessing`: it needs a socket."""
    import multiprocessing

    # After `set_start_method` here, the handler's own call of that function would fail.
    default: Any = multiprocessing.context._default_context
    default._default_context = multiprocessing.get_context("fork")


def hide_key() -> None:
    """Keep this process from the key's file, and from the memory of the front, which has the key.

    Not for the zygote, because Landlock forbids mounts.
    """
    while _rules:
        landlock.restrict(rules := _rules.pop())
        os.close(rules)
