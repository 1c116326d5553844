"""What a controller that was restored from a backup reports about the old swarm."""

import pytest

from funker.notifications import alerts, stored_state
from funker.notifications.alerts import Alert, Channel, Phase, Receipt, State
from funker.notifications.problems import Observation
from funker.protocol.conditions import Condition, ConditionKey

RESTORED_AT = 10 * 86_400.0
DELIVERED = {"chat": Receipt(100.0)}


def messages_after_restore(key, receipts, *, persists):
    problem = Condition("bad", message="text", **key._asdict())
    saved = State([Alert(problem, Phase.FIRING, 0.0, receipts=receipts)], {"chat": Channel(100.0)})
    state = stored_state.decode(stored_state.restored(stored_state.encode(saved), RESTORED_AT))
    sent = []
    for step in range(60):
        now = RESTORED_AT + 15 * step
        is_starting = step < 2
        observation = Observation([problem] if persists else [])
        observation = Observation(sources=frozenset()) if is_starting else observation
        state = alerts.on_observation(state, observation, now)
        if changes := alerts.due_changes(state, "chat", now):
            state = alerts.on_delivered(state, "chat", changes, now)
            sent += [change.kind for change in changes]
    return sent


@pytest.mark.parametrize(
    ("key", "receipts", "if_gone", "if_it_persists"),
    [
        (ConditionKey("", "node", "n2"), {}, [], ["began"]),
        (ConditionKey("", "node", "n2"), DELIVERED, [], ["began"]),
        (ConditionKey("", "disk", "jobs"), DELIVERED, [], ["began"]),
        (ConditionKey("", "backup"), DELIVERED, ["ended"], []),
        (ConditionKey("pay", "start"), {}, [], ["began"]),
        (ConditionKey("pay", "start"), DELIVERED, ["ended"], []),
        (ConditionKey("pay", "jobs"), DELIVERED, ["ended"], []),
        (ConditionKey("pay", "rollback"), DELIVERED, [], []),
    ],
)
def test_only_problems_that_the_new_swarm_has_are_reported(key, receipts, if_gone, if_it_persists):
    assert messages_after_restore(key, receipts, persists=False) == if_gone
    assert messages_after_restore(key, receipts, persists=True) == if_it_persists


def test_a_state_of_a_later_release_is_restored_unchanged():
    assert stored_state.restored(b'{"format": 2}', RESTORED_AT) == b'{"format": 2}'
