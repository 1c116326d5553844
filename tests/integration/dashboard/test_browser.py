"""The browser of the tests doesn't depend on what other tests do to the machine's network."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests import without_netlink

OPEN_SOCKETS = """
import socket

socket.create_server(("127.0.0.1", 0)).close()
print("TCP works")
socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
"""


@pytest.mark.skipif(not without_netlink.is_supported(), reason="no filter for this machine")
def test_the_browser_s_launcher_hides_network_changes_and_keeps_tcp() -> None:
    done = subprocess.run(
        [without_netlink.__file__, "-c", OPEN_SOCKETS],
        env={**os.environ, without_netlink.PROGRAM_VARIABLE: sys.executable},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout == "TCP works\n"
    assert "Address family not supported" in done.stderr
