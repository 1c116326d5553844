"""Invokes a handler with the arguments in a request body, and encodes its result."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from funker.client import call_context
from funker.protocol.messages import JSON, PAUSE, TEXT_ARGUMENTS
from funker.protocol.type_parameter import types_of, without_types
from funker_runtime.codec.arguments import decode_arguments, is_multipart
from funker_runtime.codec.errors import mark_invalid_arguments
from funker_runtime.codec.json_body import from_json
from funker_runtime.codec.parameters import Parameters, parameters_of, unwrapped
from funker_runtime.codec.results import EncodedResult, encode

if TYPE_CHECKING:
    import socket


class RawHandler:
    """A handler that takes a call's raw header and body, and returns an encoded result.

    Handlers in other languages are raw handlers, whose calls run in a subprocess.
    """

    #: Whether each worker has to run `load`.
    loads_per_worker = False
    #: Whether the handler implements `handle_async`, for concurrent calls in one event loop.
    is_async = False
    #: Whether the handler is a subprocess that serves concurrent calls.
    is_server = False

    def start(self) -> None:
        """Begin slow initialization ahead of the call, in the worker that will run it."""

    def load(self) -> None:
        """Block until the handler is ready. Raises if it can't be loaded."""

    def reads_stream(self, _content_type: str) -> bool:
        """Return whether the handler can read a body while the caller is still sending it."""
        return False

    def wait(self, link: socket.socket) -> None:
        """Block until the main process has sent a message over `link`."""

    def watch_health(self, report: Callable[[int, str], None]) -> None:
        """Begin periodic health checks, which `report` their consecutive failures and a problem."""

    def check_url(self, report: Callable[[tuple[int, ...]], None]) -> None:
        """Begin a deploy's URL check, if one is due. It calls `report` with the statuses."""

    def stop(self, thread: int) -> None:
        """Interrupt the `handle` call that is running in `thread`."""

    def recover(self) -> None:
        """Block until the handler has recovered from a stopped call."""

    async def attach_to_loop(self) -> None:
        """Attach to the running event loop, before the first `handle_async`."""

    def cpu_seconds(self) -> float:
        """Return the CPU seconds of the handler's subprocess, while it is running."""
        return 0.0

    def waited_us(self) -> int:
        """Return how long the handler's subprocess has waited for a core, in microseconds."""
        return 0

    def peak_memory(self) -> int:
        """Return the peak memory of the handler's subprocess, in bytes."""
        return 0

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        """Run a call and return its result. Raises the function's error."""
        raise NotImplementedError

    async def handle_async(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        """Like `handle`, but concurrently with other calls."""
        raise NotImplementedError


class CallableHandler(RawHandler):
    """Base class for Python functions that take more than plain arguments."""

    function: Callable[..., Any]

    def handle(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        return to_result(self.run(call, body), call)

    async def handle_async(self, call: Mapping[str, Any], body: bytes) -> EncodedResult:
        return await to_result_async(self.run(call, body), call)

    def run(self, call: Mapping[str, Any], body: bytes) -> Any:
        """Call the function."""
        raise NotImplementedError


class FileHandler(CallableHandler):
    """A function with a file parameter, from which it can read the body as it arrives."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.function = function
        self._parameters = Parameters(function)
        self.is_async = is_async(function)

    def reads_stream(self, content_type: str) -> bool:
        return not is_multipart(content_type)

    def run(self, call: Mapping[str, Any], body: bytes) -> Any:
        value = decode_arguments(call, body, self._parameters)
        return self.function(**value) if isinstance(value, dict) else self.function(value)


Handler = Callable[..., Any] | RawHandler
#: `CO_COROUTINE | CO_ASYNC_GENERATOR`, spelled out because `inspect` is slow to import.
_ASYNC_FLAGS = 0x80 | 0x200


class Paused(BaseException):
    """Unwinds a suspended job's handler in a long-lived process. Catching it has no effect."""


def invoke(handler: Handler, call: Mapping[str, Any], body: bytes) -> EncodedResult:
    """Run the handler on a call's body. A coroutine is run to completion.

    `call` is the call's header. It must have `content_type`, and `http` for an HTTP request. Raises
    the handler's exceptions, `ValueError` if the body doesn't match its content type, and
    `TypeError` if the result can't be encoded.
    """
    if call["content_type"] != JSON:
        call = _without_parameters(call)
    if "source" in call and not _reads_stream(handler, call):
        call, body = _receive_body(handler, call)
    job = call_context.begin(call)
    try:
        if isinstance(handler, RawHandler):
            result = handler.handle(call, body)
        else:
            result = to_result(_call_function(handler, call, body), call)
        if job and job.run:
            job.run.finish()
    except BaseException as error:
        _mark_rejected_arguments(error, handler)
        if job and job.run and isinstance(error, Exception):
            job.run.drain()
        if isinstance(error, KeyboardInterrupt) or (paused := _end_job(job)) is None:
            raise
        return paused
    return result if job is None else _end_job(job) or result


async def invoke_async(handler: Handler, call: Mapping[str, Any], body: bytes) -> EncodedResult:
    """Like `invoke`, for a handler that `is_async`."""
    if call["content_type"] != JSON:
        call = _without_parameters(call)
    if "source" in call and not _reads_stream(handler, call):
        import asyncio

        call, body = await asyncio.to_thread(_receive_body, handler, call)
    job = call_context.begin(call)
    try:
        if isinstance(handler, RawHandler):
            result = await handler.handle_async(call, body)
        else:
            result = await to_result_async(_call_function(handler, call, body), call)
    except BaseException as error:
        _mark_rejected_arguments(error, handler)
        if (paused := _end_job(job)) is None:
            raise
        return paused
    return _end_job(job) or result


def _receive_body(handler: Handler, call: Mapping[str, Any]) -> tuple[dict[str, Any], bytes]:
    """Read a streamed body into memory, or for a handler with a `funker.File` to the disk."""
    from funker_runtime.codec import request_stream

    function = handler.function if isinstance(handler, CallableHandler) else handler
    if isinstance(function, RawHandler) or not parameters_of(function).stored_files:
        return request_stream.read_all(call)
    from funker_runtime.codec.large_uploads import SpooledBody

    rest = {name: value for name, value in call.items() if name != "source"}
    return rest | {"spooled": SpooledBody(call)}, b""


def _without_parameters(call: Mapping[str, Any]) -> Mapping[str, Any]:
    """Move Funker's parameters out of the content type, which handlers and programs see."""
    if (content_type := call["content_type"]) == TEXT_ARGUMENTS:
        return {**call, "content_type": JSON, "has_text_arguments": True}
    if types := types_of(content_type):
        return {**call, "content_type": without_types(content_type), "types": types}
    return call


def _mark_rejected_arguments(error: BaseException, handler: Handler) -> None:
    """Mark the `TypeError` with which Python refuses to call the handler with these arguments.

    The same error from within the handler, as in a recursive call, is the handler's own fault.
    """
    if type(error) is not TypeError:
        return
    function, _ = unwrapped(handler.function if isinstance(handler, CallableHandler) else handler)
    if not str(error).startswith(f"{function.__qualname__}() "):
        return
    entry = error.__traceback__
    while entry is not None:
        if entry.tb_frame.f_code is getattr(function, "__code__", None):
            return
        entry = entry.tb_next
    mark_invalid_arguments(error)


def _end_job(job: call_context.RunningJob | None) -> EncodedResult | None:
    """Close the job's run. Returns its `pause_result`, or raises the error that has stopped it."""
    if job and job.run:
        job.run.close()
        if job.error:
            raise job.error from None
        if job.run.has_unreported_signal:
            job.run.report_signals()
    return pause_result(job)


def pause_result(job: call_context.RunningJob | None) -> EncodedResult | None:
    """Return the result of a suspended job, which overrides whatever its handler returns or raises.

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
    return code is not None and bool(code.co_flags & _ASYNC_FLAGS)


def _call_function(handler: Callable[..., Any], call: Mapping[str, Any], body: bytes) -> Any:
    parameters = parameters_of(handler)
    # Fast path for most calls. In a fresh fork, touching anything else costs page faults.
    is_plain = call["content_type"] == JSON and not (
        "has_text_arguments" in call or "types" in call
    )
    if body and is_plain and not (call.get("http") and call["http"]["query"]):
        try:
            value = from_json(body)
        except ValueError:
            value = decode_arguments(call, body, parameters)  # raises the appropriate error
        if parameters.plain_types:
            value = parameters.converted(value)
    else:
        value = decode_arguments(call, body, parameters)
    return handler(**value) if isinstance(value, dict) else handler(value)


def to_result(returned: Any, call: Mapping[str, Any]) -> EncodedResult:
    """Encode a handler's return value, awaiting it first if needed. Raises `TypeError`."""
    if not hasattr(returned, "__await__"):
        head, body = encode(returned, needs_types="http" not in call or "job" in call)
        if type(body) is bytes:
            return head, body
        from funker_runtime.codec import result_stream

        if not hasattr(body, "__anext__"):
            return result_stream.stream(body, head, call)
    from funker_runtime.invocation import event_loop

    return event_loop.run_and_close(to_result_async(returned, call))


async def to_result_async(returned: Any, call: Mapping[str, Any]) -> EncodedResult:
    """Like `to_result`, in the running event loop."""
    if "job" not in call or (job := call_context.job()) is None:
        return await _encode_async(returned, call)
    import asyncio

    call_context.current_job.set(job)  # the loop of a startup hook has an older context
    job.task = asyncio.current_task()
    try:
        result = await _encode_async(returned, call)
        await asyncio.sleep(0)  # a task that the handler has just created may begin a step
        if job.run:
            await job.run.finish_async()
        return result
    except Exception:
        if job.run:
            await asyncio.to_thread(job.run.drain)
        raise
    finally:
        job.task = None
        if job.run:  # before the event loop cancels the remaining tasks
            job.run.close()
            if job.run.has_unreported_signal:
                await asyncio.to_thread(job.run.report_signals)


async def _encode_async(returned: Any, call: Mapping[str, Any]) -> EncodedResult:
    result = await returned if hasattr(returned, "__await__") else returned
    head, body = encode(result, needs_types="http" not in call or "job" in call)
    if type(body) is bytes:
        return head, body
    from funker_runtime.codec import result_stream

    return await result_stream.stream_async(body, head, call)
