"""The state machines have the limits that the protocol's page gives to other implementations."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.client.transport import direct_call, router_session
from funker.protocol import heartbeat
from funker.protocol.bypass.limits import BYPASS_TTL_S, HANDOVER_AFTER_S
from funker.protocol.call_ledger import OUTCOME_RETENTION_S
from funker.router.core import recovery, takeover
from funker.router.core.scheduling import prefetch
from funker.router.core.state import liveness, replicas
from funker_runtime import replica, slot

PAGE = " ".join((Path(__file__).parents[2] / "internals/protocol.md").read_text("utf-8").split())


def duration(seconds):
    return f"{seconds * 1000:g} ms" if seconds < 1 else f"{seconds:g} s"


#: A phrase of the page, and the seconds in it.
PHRASES = [
    ("only after {} without finding one in its own stack", direct_call.OWN_STACK_WAIT_S),
    ("the replica sends a PONG every {}", slot.HEARTBEAT_INTERVAL_S),
    ("After {} of silence the replica counts as lost", direct_call.HEARTBEAT_TIMEOUT_S),
    ("resolve the name again (after {},", direct_call.INITIAL_LOOKUP_INTERVAL_S),
    ("growing to {}) and probe", direct_call.MAX_LOOKUP_INTERVAL_S),
    ("connect to the same address again within {}", direct_call.RECONNECT_TIMEOUT_S),
    ("waits for their ACKs for at most {}", heartbeat.BYE_ACK_TIMEOUT_S),
    ("may pause for at least {}", OUTCOME_RETENTION_S),
    ("bypass the router for {}", BYPASS_TTL_S),
    ("no slot was free for {}", replica.MAX_WAIT_S),
    ("or has run for {}", HANDOVER_AFTER_S),
    ("only within {} of sending the last echoed PONG", liveness.ATTACHMENT_TTL_S),
    ("to another router no earlier than {}", router_session.FAILOVER_DELAY_S),
    ("A client reconnects after {}", heartbeat.SILENCE_TIMEOUT_S),
    ("it takes over after {}", takeover.UNREACHABLE_TIMEOUT_S),
    ("never replies is replaced after {}", takeover.HUNG_TIMEOUT_S),
    ("If a caller finds no router for {}", router_session.ROUTER_WAIT_S),
    ("or after {} growing to", replicas.BUSY_BACKOFF_S),
    ("that it should finish within {}", prefetch.PREFETCH_WINDOW_S),
    ("only if the call still runs after {}", heartbeat.ACCEPT_DELAY_S),
    ("that is {} if the previous call was quicker", replica.LONG_ACCEPT_DELAY_S),
    ("on a new connection, and times out after {}", router_session.QUERY_TIMEOUT_S),
    ("The router waits {} at most", liveness.LOST_AFTER_S),
    ("or {} if all other replicas have joined", recovery.REPLACED_REPLICA_WAIT_S),
    ("An idempotent call runs again after {}", recovery.RECOVERY_WAIT_S),
    ("the replica waits up to {} for a router", replica.ROUTER_WAIT_S),
    ("until the new router is {} old", heartbeat.RESEND_WINDOW_S),
    ("to discard the call, after {} at the earliest", recovery.GUARANTEED_RETENTION_S),
    ("For such a replica {} are enough", recovery.FORWARDED_OUTCOME_RETENTION_S),
]


@pytest.mark.parametrize(("phrase", "seconds"), PHRASES)
def test_a_time_limit_is_as_the_page_says(phrase, seconds):
    assert phrase.format(duration(seconds)) in PAGE


def test_a_replica_remembers_as_many_calls_as_the_page_says():
    assert f"remembers its last {replica.MAX_REMEMBERED_CALLS:,} calls" in PAGE
