"""A caller of a typed function, who sometimes sends invalid arguments."""

from __future__ import annotations

import json

from tests.journeys.day.user import User

PLANNER = """
import dataclasses, datetime, funker
from notes import begin

@dataclasses.dataclass
class Visit:
    day: datetime.date
    nights: int = 1

@funker.typed
def handle(key: str, visit: Visit):
    begin(key)
    return Visit(visit.day + datetime.timedelta(visit.nights), 0)
"""


class TypedCaller(User):
    """Half of the calls are invalid. They never run, and `funker ls` doesn't report them."""

    interval_s = 10.0

    def set_up(self) -> None:
        self.deploy("planner", PLANNER, "--isolation", "process")

    def step(self) -> None:
        with self.operation() as operation:
            result = self.call("planner", key=operation.key, visit={"day": "2030-12-31"})
            assert json.loads(result) == {"day": "2031-01-01", "nights": 0}, result
        with self.operation(runs=0) as operation:
            invalid = {"key": operation.key, "visit": {"day": "soon"}}
            error = self.post("/function/planner", invalid, statuses=(400,))
            assert "visit.day" in error, error
