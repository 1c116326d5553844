"""`isolation: container`: the replica handles one call and exits."""

from __future__ import annotations

from funker.protocol.messages import Ack, Bye, Result
from tests.conformance.peers import Dial
from tests.conformance.replica import Replica

ISOLATION = "container"


def test_peers_with_an_idle_get_a_bye(replica: Replica, dial: Dial) -> None:
    caller, other = dial(replica), dial(replica)
    session = other.state("idle").session
    call = caller.call("null")
    bye = other.receive(Bye)
    assert (bye.session, tuple(bye.held)) == (session, (call.id,))
    other.send(Ack(id=session))
    assert isinstance(caller.outcome(call), Result)
    assert replica.status() == 0
