"""Implements `--no-internet`: denies a function sockets, and hides its key from its calls."""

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

#: The Landlock ruleset that hides the key file. Empty if there is no key or no Landlock.
_rules: list[int] = []


def load(loader: Callable[[Settings], Handler], settings: Settings) -> Handler:
    """Irreversibly restrict this process, then load the handler. Raises `SettingError`."""
    try:
        seccomp.forbid_sockets()
    except (OSError, KeyError) as error:
        raise SettingError(f"this machine can't block network access: {error}") from None
    if sys.version_info >= (3, 14):
        _default_to_fork()
    if key := find_client_file(os.environ):
        with contextlib.suppress(OSError):
            _rules.append(landlock.ruleset_hiding(os.path.realpath(key.path)))
    os.environ.pop("FUNKER_KEY_FILE", None)
    if not settings.preload:
        hide_key()
    return loader(settings)


def _default_to_fork() -> None:
    """Make `multiprocessing` default to `fork`, because `forkserver` needs a socket."""
    import multiprocessing

    default: Any = getattr(multiprocessing.context, "_default_context", None)
    if hasattr(default, "_default_context"):
        default._default_context = multiprocessing.get_context("fork")
    else:  # the public way, after which a handler's own call of this function needs `force=True`
        multiprocessing.set_start_method("fork", force=True)


def hide_key() -> None:
    """Deny this process access to the key file and to the main process's memory, which has the key.

    The zygote must not call this, because Landlock forbids mounts.
    """
    while _rules:
        landlock.restrict(rules := _rules.pop())
        os.close(rules)
