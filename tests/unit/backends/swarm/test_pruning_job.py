"""When the job that removes unused images counts as finished."""

from __future__ import annotations

import pytest

from funker.backends.swarm.pruning_job import TIMEOUT_S, is_finished

SERVICE = {"CreatedAt": "1970-01-01T00:00:00Z"}


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ({}, False),
        ({"one": ["complete"], "two": ["complete"]}, True),
        ({"one": ["complete"], "two": ["pending"]}, False),
        ({"one": ["failed", "running"], "two": ["running"]}, False),
        ({"one": ["failed", "running"], "two": ["rejected", "preparing"]}, True),
    ],
)
def test_a_node_is_done_after_its_first_ended_task_or_the_timeout(states, expected):
    tasks = [
        {"NodeID": node, "Status": {"State": state}} for node in states for state in states[node]
    ]
    assert is_finished(SERVICE, tasks, now=TIMEOUT_S) == expected
    assert is_finished(SERVICE, tasks, now=TIMEOUT_S + 1)
