"""A typed request to a built-in function, such as `funker.jobs`. Pure.

The `*_api` modules here and in `funker.admin` build requests. Callers send them over whichever
transport they have: `request.result(transport.run(request.call()))`.
"""

from __future__ import annotations

import json
from typing import Any, Generic, TypeVar, cast

from funker.client import call_encoding
from funker.protocol import attached
from funker.protocol.defaults import DEFAULT_CALL_DEADLINE_S
from funker.protocol.messages import JSON, Call, Error, Result

T_co = TypeVar("T_co", covariant=True)


class BuiltinRequest(dict[str, Any], Generic[T_co]):
    """The JSON body of a request to `function`. `T_co` is the type of the result.

    Fields that are None are omitted. If the field `body` is `bytes`, it is `attached`.
    """

    #: The content type of the request if it has no attachment.
    json_type = JSON

    def __init__(self, function: str, operation: str, /, **fields: object) -> None:
        super().__init__(do=operation)
        self.update((name, value) for name, value in fields.items() if value is not None)
        self.function = function
        self.operation = operation

    def attachment(self) -> bytes | None:
        """Return the whole request in the format `attached`, or None if it is plain JSON."""
        if type(body := self.get("body")) is not bytes:
            return None
        return attached.pack({name: value for name, value in self.items() if name != "body"}, body)

    def call(
        self,
        *,
        timeout: float | None = None,
        deadline: float | None = None,
        idempotent: bool = False,
    ) -> Call:
        """Return a new call that sends this request. Raises `PayloadTooLarge`."""
        attachment = self.attachment()
        return call_encoding.request(
            self.function,
            attachment or json.dumps(self, default=str).encode(),
            attached.ATTACHED if attachment else self.json_type,
            timeout=timeout,
            deadline=DEFAULT_CALL_DEADLINE_S if deadline is None and timeout is None else deadline,
            idempotent=idempotent,
        )

    def result(self, outcome: Result | Error) -> T_co:
        """Decode the outcome of this request's call. Raises its `CallError`."""
        if isinstance(outcome, Result) and outcome.content_type == attached.ATTACHED:
            fields, body = attached.unpack(outcome.body or b"")
            return cast("T_co", fields | {"body": body})
        return cast("T_co", call_encoding.decode_result(outcome))
