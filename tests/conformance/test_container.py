"""`isolation: container`: the replica handles one call and exits."""

from __future__ import annotations

from funker.protocol.messages import Ack, Bye, Result
from tests.conformance.peers import Connect
from tests.conformance.replica import Replica

ISOLATION = "container"


def test_other_peers_that_saw_the_replica_idle_get_a_bye_when_it_takes_a_call(
    replica: Replica, connect: Connect
) -> None:
    caller, other = connect(replica), connect(replica)
    session = other.wait_for_state("idle").session
    call = caller.call("null")
    bye = other.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (session, (call.id,))
    other.send(Ack(id=session))
    assert isinstance(caller.outcome(call), Result)
    assert replica.wait_for_exit() == 0
