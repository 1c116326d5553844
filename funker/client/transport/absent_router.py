"""Decides which calls wait for an unavailable router until their deadline."""

from __future__ import annotations

import os
import time

from funker.protocol.key_permissions import JOB_SERVICE_FUNCTIONS, is_reserved
from funker.protocol.messages import Call

#: File name of the local controller's agent socket, which is next to the router's socket.
_AGENT_SOCKET = "agent"
#: A clock that counts from boot. Linux's monotonic clock stops while the machine is suspended.
_BOOT_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def waits_for_router(call: Call, router: str) -> bool:
    """Whether a call waits for the router at this address. If not, it fails within seconds."""
    if router.startswith("ipc://"):
        path = router.removeprefix("ipc://")
        if _is_local_controller_expected(path):
            return True
        if not os.path.exists(path):  # noqa: PTH110 - importing pathlib costs 5 ms
            return False  # the controller was stopped, so no router will come
    # `funker.fleet` calls don't wait: with deadlines of many minutes, a wrong address would go
    # unreported for too long.
    return call.upload or call.function in JOB_SERVICE_FUNCTIONS or not is_reserved(call.function)


def _is_local_controller_expected(router_socket: str) -> bool:
    """Whether a local controller is running, or has crashed and may be restarted.

    An agent removes its socket on a clean shutdown. A socket from before the last boot is stale.
    """
    directory, _, _ = router_socket.rpartition("/")
    try:
        created_at = os.stat(f"{directory}/{_AGENT_SOCKET}").st_mtime  # noqa: PTH116 - as above
    except OSError:
        return False
    return created_at > time.time() - time.clock_gettime(_BOOT_CLOCK)
