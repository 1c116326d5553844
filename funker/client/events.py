"""Publishes events: `funker.publish`."""

from __future__ import annotations

import os
from base64 import b64encode
from typing import Any

from funker.client import jobs_api
from funker.client.call_encoding import NOTHING
from funker.client.jobs import ask_jobs

#: Seconds within which the event must be stored.
PATIENCE_S = 60.0


def publish(
    type: str, data: Any = NOTHING, /, *, in_environment: str = "", **attributes: str
) -> str:
    """Publish an event, which calls every function that subscribes to its type.

        funker.publish("orders.created", {"order": 17})

    Returns the event's id as soon as the event is stored, without waiting for the functions. Raises
    a `CallError` if the event can't be stored.

    - `data`: a JSON value, or `bytes`.
    - `attributes`: the attributes of CloudEvents: `id`, `source`, `subject`, `time`,
      `datacontenttype`, and others in lower-case letters.
    - `in_environment`: call the functions of this environment, not of the caller's own.
    """
    event = described(type, data, attributes)
    ask_jobs(jobs_api.publish([event], environment=in_environment), deadline=PATIENCE_S)
    return str(event["id"])


def described(type: str, data: Any, attributes: dict[str, str]) -> dict[str, Any]:
    """Return the event with an id, so that sending it again doesn't make a second event."""
    event: dict[str, Any] = {"id": os.urandom(16).hex(), **attributes, "type": type}
    if isinstance(data, bytes | bytearray | memoryview):
        event["data_base64"] = b64encode(data).decode()
    elif data is not NOTHING:
        event["data"] = data
    return event
