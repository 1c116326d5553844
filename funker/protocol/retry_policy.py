"""A function's call policy, and when to retry a failed call. Pure.

- The policy sets the number of retries. A call is retried if the function is guaranteed not to have
  started, or after any transient failure if the call is idempotent. Either the caller or the
  function can declare a call idempotent.
- A `permanent` error is never retried: the function ran, but its result can't be serialized.
- An idempotent call whose replica was lost is retried immediately, even if the policy has no
  retries. It gets only `REPLICA_LOST_MAX_ATTEMPTS` attempts, because the call itself may be killing
  the replicas.

`funker.spec.CallPolicy` is the validated, user-facing form.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, NamedTuple

from funker.protocol.messages import MAX_BODY, Error

#: Errors that may be transient. All others would recur, or are the caller's fault.
TRANSIENT_ERRORS = frozenset(
    {"function_error", "function_crashed", "function_timeout", "replica_lost"}
)
#: Errors that are retried for any call, provided that the function didn't start.
RETRYABLE_IF_UNSTARTED = frozenset({"init_failed"}) | TRANSIENT_ERRORS
#: Total attempts of an idempotent call whose replicas are lost, unless the policy allows more.
REPLICA_LOST_MAX_ATTEMPTS = 3
#: Policy fields that are left out of the JSON when zero or false. Only canaries have a `share`.
_OMITTED_IF_UNSET = ("share", "wakes", "record", "workflow", "job_rate")
#: Upper bound of the delay between two attempts.
BACKOFF_MAX_S = 60.0


class CallPolicy(NamedTuple):
    idempotent: bool = False
    retries: int = 0
    backoff: float = 0.2  # seconds
    max_inflight: int | None = None
    #: Maximum body size in bytes, for replicas that don't report their own limit.
    max_body: int = MAX_BODY
    #: For a canary, its traffic weight: the fraction of the function's calls that it receives.
    share: float = 0.0
    #: Whether to store samples of inputs and results (`funker.telemetry.payload_samples`).
    record: bool = False
    #: Whether a job that crashes before its first step resumes. Only the job service reads this.
    workflow: bool = False
    #: For a canary, whether a queued call would start a replica if it has none.
    wakes: bool = False
    #: The limit on the starts of its jobs, such as `10/m`. The job service enforces it.
    job_rate: str = ""
    #: The function's timeout, or 0 if unknown. The router takes it from beside the JSON's policy.
    timeout_s: float = 0.0

    def retry_delay(
        self, error: Error, *, id: str, attempt: int, idempotent: bool = False
    ) -> float | None:
        """Return the retry delay in seconds after `attempt` failed, or None if the error is final.

        `idempotent` is the caller's declaration for this call.
        """
        if error.permanent:
            return None
        unstarted = error.retry_safe and error.code in RETRYABLE_IF_UNSTARTED
        may_repeat = idempotent or self.idempotent
        if not unstarted and not (error.code in TRANSIENT_ERRORS and may_repeat):
            return None
        max_attempts = 1 + self.retries
        if error.code == "replica_lost":
            if attempt == 1:
                return 0.0
            max_attempts = max(max_attempts, REPLICA_LOST_MAX_ATTEMPTS)
        return backoff_delay(id, attempt, self.backoff) if attempt < max_attempts else None

    @classmethod
    def from_json(cls, fields: object) -> CallPolicy:
        """Fill in defaults for missing fields, and ignore unknown ones.

        Raises `TypeError` or `ValueError` for invalid fields.
        """
        if type(fields) is not dict:
            raise TypeError("calls: not an object")
        policy = cls(**{name: fields[name] for name in cls._fields if name in fields})
        limit = policy.max_inflight
        is_valid = (
            type(policy.idempotent) is bool
            and (type(policy.retries) is int and policy.retries >= 0)
            and (type(policy.backoff) in (int, float) and policy.backoff >= 0)
            and (limit is None or (type(limit) is int and limit >= 1))
            and (type(policy.max_body) is int and policy.max_body >= 1)
            and (type(policy.share) in (int, float) and 0 <= policy.share <= 1)
            and type(policy.record) is bool
            and type(policy.workflow) is bool
            and type(policy.wakes) is bool
            and type(policy.job_rate) is str
        )
        if not is_valid:
            raise ValueError(f"calls: {fields!r}")
        return policy

    def to_json(self) -> dict[str, Any]:
        fields = self._asdict()
        del fields["timeout_s"]
        return {
            name: fields[name] for name in fields if name not in _OMITTED_IF_UNSET or fields[name]
        }


def backoff_delay(id: str, attempt: int, backoff: float) -> float:
    """Return the delay in seconds after an attempt: exponential backoff with full jitter.

    The delay is min(backoff·2^(attempt-1), `BACKOFF_MAX_S`)·u, with u in [0, 1) and attempts
    numbered from 1. The jitter spreads out calls that failed together. u is derived from the call
    id and the attempt, so every process computes the same delay.
    """
    digest = blake2b(f"{id}:{attempt}".encode(), digest_size=8).digest()
    u = int.from_bytes(digest, "big") / 2**64
    return min(backoff * 2.0 ** min(attempt - 1, 60), BACKOFF_MAX_S) * u
