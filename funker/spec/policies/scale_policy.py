"""The autoscaling policy of a function, and the limit on concurrent replica starts.

On a swarm, the policy is stored in service labels (`funker.scale.min=2`), so that stack files can
set it and a change restarts no replicas.
"""

from __future__ import annotations

from functools import partial
from typing import Annotated

from pydantic import (
    BeforeValidator,
    Field,
    model_validator,
)

from funker.spec.attachments import Value
from funker.spec.parse.values import SpecError, parse_positive_duration
from funker.spec.policies.cpu_target import parse_cpu_target

#: Concurrent replica starts per CPU core. Starts are CPU-bound: their throughput peaks at about
#: this number, and additional starts only compete for the CPU.
STARTS_PER_CORE = 4


class ScalePolicy(Value):
    """The range of replicas for the autoscaler. Raises `SpecError`."""

    #: Replicas that keep running when there are no calls.
    min: int = Field(default=1, ge=0, le=10_000)
    max: int = Field(default=20, ge=1, le=10_000)
    #: Seconds after the last call until the function scales to zero, if `min` is 0.
    idle: Annotated[float, BeforeValidator(partial(parse_positive_duration, field="idle"))] = 300.0
    #: The k in n + k·√n, the number of replicas for n concurrent calls (square-root staffing).
    headroom: float = Field(default=1.0, ge=0, le=100)
    #: The CPU use per replica, such as `70%`. Empty if CPU use doesn't count.
    cpu: Annotated[str, BeforeValidator(parse_cpu_target)] = ""

    @model_validator(mode="after")
    def _check_range(self) -> ScalePolicy:
        if self.min > self.max:
            raise SpecError(
                "min",
                f"{self.min} is more than the maximum of {self.max}",
                hint="Give a larger maximum or a smaller minimum.",
            )
        return self

    def clamp(self, replicas: int) -> int:
        """Clamp a number of replicas to the policy's range."""
        return max(self.min, min(self.max, replicas))
