"""`funker.subscriber`: handlers for events."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from funker_runtime.codec.results import EncodedResult
from funker_runtime.invocation.handler import Handler, RawHandler, invoke, invoke_async, is_async
from funker_runtime.sdk.wrapping import prepare_handler

Subscriber = TypeVar("Subscriber", bound=Callable[..., Any])

#: Patterns of event types, with their functions.
registered: list[tuple[str, Callable[..., Any]]] = []


def subscriber(pattern: str) -> Callable[[Subscriber], Subscriber]:
    """Handle events of these types with the decorated function.

        @funker.subscriber("orders.*")
        def note(order, total): ...

    The function gets the event's data the way a handler gets its arguments. If several patterns
    match, the first one wins. `funker deploy` reads the pattern from the source, so it must be a
    string literal.
    """

    def add(function: Subscriber) -> Subscriber:
        registered.append((pattern, function))
        return function

    return add


class EventHandler(RawHandler):
    """Dispatches events to the subscribers, and other calls to `handler`, if any."""

    def __init__(self, handler: Handler | None) -> None:
        self._handler = handler
        # Prepared only now, because `@funker.typed` may be above `@funker.subscriber`.
        self._subscribers = [(pattern, prepare_handler(each)) for pattern, each in registered]
        subscribers = [subscriber for _, subscriber in self._subscribers]
        self.is_async = all(
            is_async(function) for function in (handler, *subscribers) if function is not None
        )

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        return invoke(self._select_handler(call), call, body)

    async def handle_async(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        return await invoke_async(self._select_handler(call), call, body)

    def _select_handler(self, call: Mapping[str, Any]) -> Handler:
        headers = dict((call.get("http") or {}).get("headers", ()))
        # Publishing requires a key, so an anonymous HTTP request must not pose as an event. The
        # gateway adds `x-start-time` to every request, and real events lack it.
        is_anonymous = "x-start-time" in headers and not call.get("caller")
        if (event := headers.get("ce-type")) and not is_anonymous:
            from fnmatch import fnmatchcase

            from funker_runtime.sdk.http import as_text

            event = as_text("ce-type", event)
            for pattern, handler in self._subscribers:
                if fnmatchcase(event, pattern):
                    return handler
        if self._handler is None:
            raise TypeError("this function has no handler for calls, only for events")
        return self._handler
