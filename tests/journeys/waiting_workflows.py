"""A workflow that is left waiting, with a step, children and signals, while the system changes."""

from __future__ import annotations

import time

from tests.waiting import until

ORDER = """
import time, funker
def handle(part=None):
    if part is not None:
        return funker.wait_for("go", within="1h") if part else "quick"
    charged_at = funker.step("charge", time.time)
    children = [funker.start_child(f"part {part}", "order", part=part) for part in range(3)]
    early = funker.wait_for("early", within="1h")
    return [charged_at, early, funker.wait_all(children), funker.wait_for("approval", within="1h")]
"""


class Order:
    """A job of the function `order` that waits for two of its three children.

    `funker` runs a command that must succeed.
    """

    def __init__(self, funker):
        self.id = funker("submit", "order").stdout.strip()
        funker("jobs", "signal", self.id, "early", "1")
        expected = ["", "waits for 2 child jobs", "waits for go", "waits for go"]
        until(lambda: sorted(_activities(funker).values()) == expected, "the waits")
        self._activities = _activities(funker)
        self.ids = {*self._activities}
        self._charged_by = time.time()

    def finish(self, funker):
        """Send the remaining signals, and check the result."""
        for id, activity in self._activities.items():
            if activity == "waits for go":
                funker("jobs", "signal", id, "go", "slow")
        funker("jobs", "signal", self.id, "approval", "true")
        charged_at, *results = funker("jobs", "result", self.id).json
        assert charged_at < self._charged_by, "the step ran again"
        assert results == [1, ["quick", "slow", "slow"], True]
        assert {*_activities(funker)} == self.ids, "a child was started again"


def _activities(funker):
    return {job["id"]: job["says"] for job in funker("jobs", "ls", "order", "--json").json}
