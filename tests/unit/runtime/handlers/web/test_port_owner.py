"""Detecting which ports the processes of the current Unix session listen on."""

from __future__ import annotations

import socket
import subprocess
import sys

import pytest

from funker_runtime.handlers.web import port_owner
from funker_runtime.handlers.web.port_owner import may_be_ours
from funker_runtime.handlers.web.readiness import ProbeResult, ReadinessProbe

SERVER = "import socket, sys; s = socket.create_server(('127.0.0.1', 0)); print(s.getsockname()[1], flush=True); sys.stdin.read()"  # noqa: E501


def test_a_port_belongs_to_a_session_with_a_listening_process() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert may_be_ours(server.getsockname()[1])
    for other in (False, True):
        with subprocess.Popen(
            [sys.executable, "-c", SERVER],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=other,
        ) as process:
            assert process.stdout is not None
            assert may_be_ours(int(process.stdout.readline())) is not other
            process.communicate()


@pytest.mark.parametrize("host", ["127.0.0.2", "127.0.0.1"])
@pytest.mark.parametrize(("family", "prefix"), [(socket.AF_INET, ""), (socket.AF_INET6, "::ffff:")])
def test_the_diagnosis_names_the_address_on_which_the_server_listens(host, family, prefix):
    if prefix and not socket.has_dualstack_ipv6():
        pytest.skip("this machine has no IPv6")
    with socket.create_server(
        (prefix + host, 0), family=family, dualstack_ipv6=bool(prefix)
    ) as server:
        port = server.getsockname()[1]
        ours = [address for address in port_owner.our_addresses() if address[1] == port]
    assert ours == [(host, port)]
    other_port, same_port = (ReadinessProbe("").explain(ProbeResult(), n, ours) for n in (1, port))
    assert f"127.0.0.1:1, but the server listens on {host}:{port}." in other_port
    assert ("the address 127.0.0.1 or 0.0.0.0" in same_port) == (host != "127.0.0.1")
