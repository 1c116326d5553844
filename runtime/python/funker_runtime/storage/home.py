"""Keeps a stack's replica from loading its code on a node that isn't the home of its data.

See `funker.protocol.home_check`.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Iterable

from funker.protocol.defaults import LOAD_FAILURE_DELAY_S

#: What Docker mounts into any container, and paths in which no function keeps data.
_SYSTEM_PATHS = (
    *("/proc/", "/sys/", "/dev/", "/run/", "/var/run/"),
    *("/etc/hosts/", "/etc/hostname/", "/etc/resolv.conf/"),
)
_POLL_INTERVAL_S = 0.2


def mounts_data(mountinfo: Iterable[str]) -> bool:
    """Whether these lines of /proc/self/mountinfo have a volume, or a writable bind mount."""
    for line in mountinfo:
        own_fields, _, file_system = line.partition(" - ")
        root, target, options = own_fields.split()[3:6]
        is_system = target == "/" or f"{target}/".startswith(_SYSTEM_PATHS)
        is_data = root.endswith("/_data") or "rw" in options.split(",")
        if is_data and not (is_system or file_system.startswith("tmpfs ")):
            return True
    return False


def require_clearance(router: str, function_name: Callable[[], str]) -> None:
    """Return once the replica may load, or exit.

    A child process asks, because the workers must be forked before any thread or DNS lookup.
    """
    with open("/proc/self/mountinfo", errors="replace") as mountinfo:
        if not mounts_data(mountinfo):
            return
    if (child := os.fork()) == 0:
        is_cleared = False
        try:
            is_cleared = _ask(router, function_name(), os.environ.get("FUNKER_NODE", ""))
        except Exception as error:  # noqa: BLE001 - the child must not return to its caller
            _log(f"can't ask whether this node has the function's data: {error!r}")
        finally:
            os._exit(0 if is_cleared else 1)
    if os.waitpid(child, 0)[1]:
        time.sleep(LOAD_FAILURE_DELAY_S)  # prevents a tight restart loop
        sys.exit(1)


def _ask(router: str, function: str, node: str) -> bool:
    from funker.client.transport.threaded import Routed
    from funker.protocol import home_check
    from funker.protocol.errors import FunkerError
    from funker.protocol.key_files import client_keys

    started_at, last_error = time.monotonic(), ""
    connection = Routed(router, keys=client_keys(os.environ))
    while True:
        uptime_s = time.monotonic() - started_at
        try:
            reply = connection.query(home_check.HOME_QUERY, function=function, id=node)
        except FunkerError as error:
            if error.message != last_error:
                _log(f"waiting to check the volumes of {function}: {error.message}")
            last_error = error.message
        else:
            verdict = home_check.verdict(reply, uptime_s=uptime_s)
            if verdict == "exit":
                _log(f"not loading {function}: {reply['problem']}")
            if verdict != "ask again":
                return verdict == "load"
        time.sleep(_POLL_INTERVAL_S)


def _log(text: str) -> None:
    print(f"funker: {text}", file=sys.stderr, flush=True)
