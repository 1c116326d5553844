"""Logs each state machine event and action of callers and replicas, with FUNKER_LOG_LEVEL=debug.

Every caller and replica imports this module, so `logging` is imported lazily to keep startup fast.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from typing import Any

from funker.protocol.messages import Message, short_repr

#: The environment variable that sets the log level.
LOG_LEVEL_VARIABLE = "FUNKER_LOG_LEVEL"
#: Frequent message kinds that don't belong to a call, and aren't logged.
_UNLOGGED_KINDS = frozenset({"PING", "PONG", "QUERY", "REPLY"})
#: Allowlist of the fields to log. Never includes bodies, headers or tokens.
_LOGGED_FIELDS = (
    "function", "replica", "attempt", "link", "free", "slot", "status", "how", "why", "code",
    "message", "retry_safe",
)  # fmt: skip


def step_log(process: str, environ: Mapping[str, str] = os.environ) -> Callable[[Any], None] | None:
    """Return a function that logs an event or action, or None if the log level isn't `debug`."""
    if environ.get(LOG_LEVEL_VARIABLE, "").lower() != "debug":
        return None
    from funker.util import process_log

    process_log.start(process)
    return log_step


def log_step(step: Any) -> None:
    import logging

    fields = _fields(step)
    message = next((value for value in fields.values() if isinstance(value, Message)), None)
    if type(step).__name__ in ("Tick", "RouterRecorded") or (
        message and message.kind in _UNLOGGED_KINDS
    ):
        return
    if message is not None:
        fields = {name: value for name, value in fields.items() if value is not message}
        fields |= _fields(message)
    words = [f"{name}={short_repr(fields[name])}" for name in _LOGGED_FIELDS if fields.get(name)]
    kind = [message.kind] if message is not None else []
    call = [fields["id"]] if "id" in fields else []
    logging.getLogger("funker.steps").debug(
        "%s", " ".join([type(step).__name__, *kind, *call, *words]), extra={"call": "".join(call)}
    )


def _fields(value: Any) -> dict[str, Any]:
    return dict(value._asdict() if hasattr(value, "_asdict") else vars(value))
