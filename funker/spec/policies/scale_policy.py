"""How a function's number of replicas follows the load: the range, and how many start at a time.

A swarm keeps the range as labels of the service (`funker.scale.min=2`), so that stack files can set
them and a change restarts nothing.
"""

from __future__ import annotations

from functools import partial
from typing import Annotated

from pydantic import BeforeValidator, Field, model_validator

from funker.spec.attachments import Value
from funker.spec.parse.values import SpecError, parse_positive_duration

#: Replicas that start at a time, for each core. Starts are bound by the CPU: they are quickest at
#: about this number, and more replicas would only wait for each other.
STARTS_PER_CORE = 4


class ScalePolicy(Value):
    """The range of replicas for the autoscaler. Raises `SpecError`."""

    #: Replicas that run without any calls.
    min: int = Field(default=1, ge=0, le=10_000)
    max: int = Field(default=20, ge=1, le=10_000)
    #: Seconds after the last call until the function scales to zero, if `min` is 0.
    idle: Annotated[float, BeforeValidator(partial(parse_positive_duration, field="idle"))] = 300.0
    #: k in a + k·√a, the replicas for a load of a calls at once.
    headroom: float = Field(default=1.0, ge=0, le=100)

    @model_validator(mode="after")
    def _is_a_range(self) -> ScalePolicy:
        if self.min > self.max:
            raise SpecError(
                "min",
                f"{self.min} is more than the maximum of {self.max}",
                hint="Give a larger maximum or a smaller minimum.",
            )
        return self

    def clamp(self, replicas: int) -> int:
        """Return the nearest allowed number."""
        return max(self.min, min(self.max, replicas))
