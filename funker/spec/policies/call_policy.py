"""How the router retries, limits and records a function's calls."""

from __future__ import annotations

from functools import partial
from typing import Annotated

from pydantic import BeforeValidator, Field

from funker.spec.attachments import Value
from funker.spec.parse.values import parse_positive_duration


class CallPolicy(Value):
    """How the router retries, limits and records calls. Raises `SpecError`."""

    #: Whether running a call twice does no harm.
    idempotent: bool = False
    #: How often to retry a failed call. Unless the function is idempotent, only calls that no
    #: replica accepted are retried.
    retries: int = Field(default=0, ge=0, le=100)
    #: Seconds before the first retry, doubled for each further one, with full jitter.
    backoff: Annotated[
        float, BeforeValidator(partial(parse_positive_duration, field="retry-backoff"))
    ] = Field(default=0.2, le=60)
    #: Calls that run at once in all replicas. None: as many as the replicas have slots.
    max_inflight: int | None = Field(default=None, ge=1)
    #: Whether to keep the beginnings of input and answer. None: only on the local backend.
    record: bool | None = None

    def __str__(self) -> str:
        kind = "idempotent" if self.idempotent else "not idempotent"
        most = f", at most {self.max_inflight} at once" if self.max_inflight else ""
        return f"its calls are {kind}, retries {self.retries} after {self.backoff:g} s{most}"
