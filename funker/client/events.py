"""Publishes events: `funker.publish`."""

from __future__ import annotations

import json
import os
from base64 import b64encode
from typing import Any

from funker.client import effects, jobs_api
from funker.client.call_encoding import NOTHING, encode_arguments
from funker.client.early_effects import Effect
from funker.client.jobs import send_jobs_request
from funker.protocol.messages import JSON
from funker.protocol.type_parameter import types_of, with_types

#: Timeout for storing an event.
PUBLISH_TIMEOUT_S = 60.0


def publish(
    type: str, data: Any = NOTHING, /, *, in_environment: str = "", **attributes: str
) -> str:
    """Publish an event, which calls every function that subscribes to its type.

        funker.publish("orders.created", {"order": 17})

    Returns the event's ID as soon as the event is stored, without waiting for the subscribers.
    Raises a `CallError` if the event can't be stored.

    - `data`: `bytes`, or any value that a call can have as an argument.
    - `attributes`: CloudEvents attributes: `id`, `source`, `subject`, `time`, `datacontenttype`,
      and extension attributes with lower-case names.
    - `in_environment`: deliver the event in this environment instead of the caller's.
    """
    event = build_event(type, data, attributes)

    def describe() -> Effect:
        content = [in_environment, event | {"id": attributes.get("id")}]
        return Effect(f"publish {type}", json.dumps(content).encode(), is_repeatable=True)

    def send(key: str) -> str:
        keyed = event | {"id": attributes.get("id", key)} if key else event
        request = jobs_api.publish([keyed], environment=in_environment)
        send_jobs_request(request, deadline=PUBLISH_TIMEOUT_S)
        return str(keyed["id"])

    return effects.request(describe, send)


def build_event(type: str, data: Any, attributes: dict[str, str]) -> dict[str, Any]:
    """Build a CloudEvent. The client generates the ID, so that a retry is deduplicated."""
    event: dict[str, Any] = {"id": os.urandom(16).hex(), **attributes, "type": type}
    if isinstance(data, bytes | bytearray | memoryview):
        event["data_base64"] = b64encode(data).decode()
    elif data is not NOTHING:
        content_type, body = encode_arguments(data)
        event["data"] = json.loads(body)
        if types := types_of(content_type):
            event["datacontenttype"] = with_types(event.get("datacontenttype", JSON), types)
    return event
