"""No ZeroMQ socket has options with which libzmq can abort the process."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import zmq

from funker.backends.swarm.copier import channel
from funker.protocol.connection import DEAD_PEER_TIMEOUT_S, new_context

ROOT = Path(__file__).parents[3]
CONNECTION = "funker/protocol/connection.py"
#: Runs in images of any release, so it can't import `new_context`.
COPIER = "funker/backends/swarm/copier/channel.py"
EXEC_RUNNER = "funker/backends/swarm/exec_command/runner.py"


def files_with(pattern):
    """Return the file of each match in the product's code."""
    return sorted(
        str(path.relative_to(ROOT))
        for package in ("funker", "runtime")
        for path in (ROOT / package).rglob("*.py")
        for _ in re.finditer(pattern, path.read_text())
    )


@pytest.mark.parametrize(
    ("pattern", "files"),
    [
        (r"zmq\.Context[(.]", [COPIER, EXEC_RUNNER, CONNECTION]),
        (r"from zmq import .*Context|zmq\.asyncio|import zmq as", []),
        (r"(?i)\.(rcvhwm|hwm|set_hwm)\b", [COPIER, EXEC_RUNNER, CONNECTION]),
        (r"zmq\.HEARTBEAT_|\.heartbeat_(ivl|ttl|timeout)\b", []),
        (r"zmq\.ROUTER_HANDOVER|\.router_handover", ["funker/router/sockets.py"]),
    ],
    ids=["contexts", "other imports", "receive queues", "heartbeats", "handover"],
)
def test_only_the_shared_places_create_contexts_and_set_these_options(pattern, files):
    assert files_with(pattern) == files


@pytest.mark.parametrize("create_context", [new_context, channel._new_context])
@pytest.mark.parametrize("kind", ["ROUTER", "DEALER", "REQ", "REP", "PAIR"])
def test_a_socket_has_no_receive_limit_and_no_heartbeats(create_context, kind):
    with create_context() as context, context.socket(zmq.SocketType[kind]) as sock:
        assert (sock.rcvhwm, sock.heartbeat_ivl, sock.heartbeat_ttl) == (0, 0, 0)


def test_an_idle_and_a_busy_connection_give_up_on_a_dead_peer_equally_soon():
    with new_context() as context, context.socket(zmq.DEALER) as sock:
        assert sock.tcp_keepalive == 1
        idle_s = sock.tcp_keepalive_idle + sock.tcp_keepalive_cnt * sock.tcp_keepalive_intvl
        assert idle_s == sock.tcp_maxrt / 1000 == DEAD_PEER_TIMEOUT_S
