"""Runs handlers: calls a function with the arguments in a body, and encodes the answer."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from funker.client import call_context
from funker.protocol.messages import JSON, PAUSE
from funker_runtime.codec.arguments import argument, is_form
from funker_runtime.codec.json_body import from_json
from funker_runtime.codec.parameters import Parameters, parameters_of
from funker_runtime.codec.results import Answer, encode

if TYPE_CHECKING:
    import socket


class RawHandler:
    """A handler for a call's raw header and body, which answers in bytes.

    Handlers in other languages are raw: their calls run in separate processes.
    """

    #: Whether each worker has to run `load`.
    loads_anew = False
    #: Whether the handler has `respond`, for many calls at once in one event loop.
    is_async = False
    #: Whether the handler is a separate process for many calls at once.
    is_server = False

    def start(self) -> None:
        """Start slow things early, in the worker of the coming call."""

    def load(self) -> None:
        """Return when the handler is ready. Raises the reason if the handler can't be loaded."""

    def reads_stream(self, _content_type: str) -> bool:
        """Return whether the handler reads a body while the caller still sends it."""
        return False

    def wait(self, link: socket.socket) -> None:
        """Return when the front has sent something over `link`."""

    def stop(self, thread: int) -> None:
        """Make the `answer` in this thread return soon."""

    def recover(self) -> None:
        """Return when the stopped call is over."""

    async def join(self) -> None:
        """Prepare `respond` in the running event loop."""

    def computed(self) -> float:
        """Return the CPU seconds of a separate process, while it runs."""
        return 0.0

    def memory(self) -> int:
        """Return the peak memory of a separate process, in bytes."""
        return 0

    def answer(self, call: Mapping[str, Any], body: bytes) -> Answer:
        """Run a call. Raises the function's error."""
        raise NotImplementedError

    async def respond(self, call: Mapping[str, Any], body: bytes) -> Answer:
        """Like `answer`, beside other calls."""
        raise NotImplementedError


class CallableHandler(RawHandler):
    """A Python function with more than plain arguments."""

    def answer(self, call: Mapping[str, Any], body: bytes) -> Answer:
        return to_answer(self.run(call, body), call)

    async def respond(self, call: Mapping[str, Any], body: bytes) -> Answer:
        return await to_answer_async(self.run(call, body), call)

    def run(self, call: Mapping[str, Any], body: bytes) -> Any:
        """Call the function."""
        raise NotImplementedError


class FileHandler(CallableHandler):
    """A function with a parameter for an open file: the body, perhaps before its end."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._takes = Parameters(function)
        self.is_async = is_async(function)

    def reads_stream(self, content_type: str) -> bool:
        return not is_form(content_type)

    def run(self, call: Mapping[str, Any], body: bytes) -> Any:
        value = argument(call, body, self._takes)
        return self._function(**value) if isinstance(value, dict) else self._function(value)


Handler = Callable[..., Any] | RawHandler
#: Code flags of `async def`, without and with `yield`. (`inspect` takes long to import.)
_ASYNC = 0x80 | 0x200


class Paused(BaseException):
    """Unwinds the handler of a suspended job in a process that stays. Catching it has no effect."""


def invoke(handler: Handler, call: Mapping[str, Any], body: bytes) -> Answer:
    """Run the handler on a call's body, and a coroutine to the end.

    `call` is the header. A function needs `content_type`, and `http` for an HTTP request. Raises
    the handler's exceptions, `ValueError` if the body contradicts the content type, and `TypeError`
    for an answer without an encoding.
    """
    if "source" in call and not _reads_stream(handler, call):
        from funker_runtime.codec import request_stream

        call, body = request_stream.read_whole(call)
    job = call_context.begin(call)
    try:
        if isinstance(handler, RawHandler):
            answer = handler.answer(call, body)
        else:
            answer = to_answer(_call_function(handler, call, body), call)
    except BaseException as error:
        if isinstance(error, KeyboardInterrupt) or (paused := pause_answer(job)) is None:
            raise
        return paused
    return answer if job is None else pause_answer(job) or answer


async def respond(handler: Handler, call: Mapping[str, Any], body: bytes) -> Answer:
    """Like `invoke`, for a handler that `is_async`."""
    if "source" in call and not _reads_stream(handler, call):
        import asyncio

        from funker_runtime.codec import request_stream

        call, body = await asyncio.to_thread(request_stream.read_whole, call)
    job = call_context.begin(call)
    try:
        if isinstance(handler, RawHandler):
            answer = await handler.respond(call, body)
        else:
            answer = await to_answer_async(_call_function(handler, call, body), call)
    except BaseException:
        if (paused := pause_answer(job)) is None:
            raise
        return paused
    return pause_answer(job) or answer


def pause_answer(job: call_context.RunningJob | None) -> Answer | None:
    """Return the answer of a suspended job, which replaces whatever its handler returns or raises.

    Returns None for all other calls.
    """
    if job is None or job.suspended_on is None:
        return None
    return {"content_type": PAUSE}, job.suspended_on.encode()


def _reads_stream(handler: Handler, call: Mapping[str, Any]) -> bool:
    return isinstance(handler, RawHandler) and handler.reads_stream(call["content_type"])


def is_async(handler: Handler) -> bool:
    if isinstance(handler, RawHandler):
        return handler.is_async
    code = getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)
    return code is not None and bool(code.co_flags & _ASYNC)


def _call_function(handler: Callable[..., Any], call: Mapping[str, Any], body: bytes) -> Any:
    # This comparison is enough for most calls. A fresh process pays for touching anything else.
    if body and call["content_type"] == JSON:
        try:
            value = from_json(body)
        except ValueError:
            value = argument(call, body, parameters_of(handler))  # raises the right error
    else:
        value = argument(call, body, parameters_of(handler))
    return handler(**value) if isinstance(value, dict) else handler(value)


def to_answer(returned: Any, call: Mapping[str, Any]) -> Answer:
    """Encode what a handler returned; run a coroutine first. Raises `TypeError`."""
    if not hasattr(returned, "__await__"):
        head, body = encode(returned)
        if type(body) is bytes:
            return head, body
        from funker_runtime.codec import result_stream

        if not hasattr(body, "__anext__"):
            return result_stream.deliver(body, head, call)
    from funker_runtime.invocation import event_loop

    return event_loop.finish(to_answer_async(returned, call))


async def to_answer_async(returned: Any, call: Mapping[str, Any]) -> Answer:
    """Like `to_answer`, in the running event loop."""
    head, body = encode(await returned if hasattr(returned, "__await__") else returned)
    if type(body) is bytes:
        return head, body
    from funker_runtime.codec import result_stream

    return await result_stream.deliver_async(body, head, call)
