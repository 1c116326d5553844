"""Functions that call each other while all their replicas are busy."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

from funker.protocol.errors import FunctionError
from tests.waiting import until

#: Calls the other function once the file `begin` exists.
CALLS_OTHER = """
import pathlib
import time

import funker

def handle(own, other=None, begin=""):
    while other and not pathlib.Path(begin).exists():
        time.sleep(0.01)
    return funker.call(other, own=other) if other else own
"""


def test_two_functions_with_a_single_replica_each_don_t_block_each_other(machine) -> None:
    machine.up()
    for name in ("order", "price"):
        machine.deploy(CALLS_OTHER, name, isolation="process", preload=True, slots=1)
    pairs = [("order", "price"), ("price", "order")]

    def are_busy() -> bool:
        with machine.backend.controller() as router:
            functions = router.functions()
        return all(functions[name].inflight == 1 for name in ("order", "price"))

    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)  # functions run as another user
        begin = Path(directory, "begin")

        def call(pairs: list[tuple[str, str]]) -> list[Any]:
            return [
                machine.call_in_background(own, own=own, other=other, begin=str(begin))
                for own, other in pairs
            ]

        first = call(pairs)
        until(are_busy, "a call in each replica")
        begin.touch()
        outcomes = [wait() for wait in first]
        (error,) = [outcome for outcome in outcomes if isinstance(outcome, FunctionError)]
        assert "order and price wait for each other" in str(error)
        assert len({"order", "price"}.intersection(map(str, outcomes))) == 1
        # From now on they take turns.
        assert {wait() for wait in call(5 * pairs)} == {"order", "price"}
    with machine.backend.controller() as router:
        assert router.functions()["order"].circle == ("order", "price")
