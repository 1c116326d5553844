"""A function whose calls meet no replica has a problem, even before a start has failed."""

import pytest

from funker.protocol.status import FunctionStatus
from funker.telemetry.function_conditions import diagnose_functions

OUTAGE = ["No replica is ready, so calls get no response"]


@pytest.mark.parametrize(
    ("fields", "problems"),
    [
        ({"queued": 1}, OUTAGE),
        ({"last_call_s": 20}, OUTAGE),  # its client has given up
        ({"last_call_s": 50}, []),
        ({}, []),
        ({"queued": 1, "without_replica_s": 29}, []),
        ({"queued": 1, "start_s": 25}, []),  # it always starts slowly
        ({"queued": 9, "waiting_s": 600, "without_replica_s": 1}, []),  # between one-shot replicas
        ({"queued": 1, "routed": False}, []),
        ({"queued": 1, "failing": "no database"}, ["Can't start: no database"]),
    ],
)
def test_calls_without_a_replica_are_a_problem_once_its_start_is_overdue(fields, problems):
    state = FunctionStatus(**{"wanted": 1, "running": 1, "without_replica_s": 40} | fields)
    conditions = diagnose_functions({"shop": state})["shop"]
    assert [condition.message for condition in conditions if condition.level == "bad"] == problems
