"""The policy for a function's calls, and when to retry a failed call. Pure.

- The policy says how often to retry. Retries follow errors after which the function certainly
  didn't start, and all failures of idempotent calls. The caller or the function says whether a call
  is idempotent.
- No retry follows a `permanent` error: the function did its work, but its answer can't be sent.
- An idempotent call whose replica was lost is retried in any case, at once, but runs only
  `LOST_TRIES` times in all, because the call may be what kills the replicas.

`funker.spec.CallPolicy` is the checked form that users write.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, NamedTuple

from funker.protocol.messages import MAX_BODY, Error

#: Failures that may be temporary. All others would repeat, or are the caller's own doing.
FAILURES = frozenset({"function_error", "function_crashed", "function_timeout", "replica_lost"})
UNSTARTED = frozenset({"init_failed"}) | FAILURES
#: How often a call runs in all if its replicas are lost. The policy may allow more.
LOST_TRIES = 3
#: Fields of a policy that JSON leaves out if they are false: only versions on trial have a share.
_RARE = ("share", "record")
#: The longest pause between two tries, in seconds.
BACKOFF_MAX_S = 60.0


class CallPolicy(NamedTuple):
    idempotent: bool = False
    retries: int = 0
    backoff: float = 0.2  # seconds
    max_inflight: int | None = None
    #: The largest body, in bytes, for replicas that don't say it themselves.
    max_body: int = MAX_BODY
    #: If this is a new version on trial: its share of the function's calls.
    share: float = 0.0
    #: Whether to keep the beginnings of input and answer (`funker.telemetry.payload_samples`).
    record: bool = False

    def next_try(
        self, error: Error, *, id: str, attempt: int, idempotent: bool = False
    ) -> float | None:
        """Return the seconds until the next try, after try `attempt` ended with this error.

        None: the error is final. `idempotent` is the call's own word.
        """
        if error.permanent:
            return None
        unstarted = error.retry_safe and error.code in UNSTARTED
        may_repeat = idempotent or self.idempotent
        if not unstarted and not (error.code in FAILURES and may_repeat):
            return None
        tries = 1 + self.retries
        if error.code == "replica_lost":
            if attempt == 1:
                return 0.0
            tries = max(tries, LOST_TRIES)
        return delay(id, attempt, self.backoff) if attempt < tries else None

    @classmethod
    def from_json(cls, fields: object) -> CallPolicy:
        """Fill in defaults for missing fields, and ignore unknown ones.

        Raises `TypeError` or `ValueError` for invalid fields.
        """
        if type(fields) is not dict:
            raise TypeError("calls: not an object")
        policy = cls(**{name: fields[name] for name in cls._fields if name in fields})
        limit = policy.max_inflight
        good = (
            type(policy.idempotent) is bool
            and (type(policy.retries) is int and policy.retries >= 0)
            and (type(policy.backoff) in (int, float) and policy.backoff >= 0)
            and (limit is None or (type(limit) is int and limit >= 1))
            and (type(policy.max_body) is int and policy.max_body >= 1)
            and (type(policy.share) in (int, float) and 0 <= policy.share <= 1)
            and type(policy.record) is bool
        )
        if not good:
            raise ValueError(f"calls: {fields!r}")
        return policy

    def to_json(self) -> dict[str, Any]:
        fields = self._asdict()
        return {name: fields[name] for name in fields if name not in _RARE or fields[name]}


def delay(id: str, attempt: int, backoff: float) -> float:
    """Return the seconds to wait after a try. The first try has the number 1.

    The pause is backoff·2^(attempt-1)·u, at most `BACKOFF_MAX_S`, with u in [0, 1): «full jitter»
    separates calls that failed together. u depends only on the call's id and the attempt, so every
    process computes the same pause.
    """
    digest = blake2b(f"{id}:{attempt}".encode(), digest_size=8).digest()
    u = int.from_bytes(digest, "big") / 2**64
    return min(backoff * 2.0 ** min(attempt - 1, 60), BACKOFF_MAX_S) * u
