"""The API for calling functions: `funker.call`, `stream`, `submit` and `Function`."""

from __future__ import annotations

import collections
import importlib
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar, cast

from funker.client import effects
from funker.client.call_encoding import (
    NOTHING,
    Errors,
    decode_result,
    encode_arguments,
    has_failed,
    request,
    value_or_error,
)
from funker.client.caller_settings import max_body, name_in_environment, own_service
from funker.client.early_effects import Effect
from funker.client.transport import pool
from funker.protocol.messages import Call, Error, Result

if TYPE_CHECKING:
    from datetime import datetime

    from funker.client.builtin_request import BuiltinRequest
    from funker.client.groups import Group
    from funker.client.jobs import Job
    from funker.client.jobs_api import Submitted
    from funker.client.transport.stream import Stream
    from funker.client.transport.stream_reader import StreamReader

T = TypeVar("T")

#: Sends a call from a coroutine, with an optional upload `body`. Returns the outcome, or a reader
#: as soon as a streamed result starts.
Begin = Callable[..., Awaitable[Any]]

#: Default number of concurrent calls in `map`.
DEFAULT_MAP_CONCURRENCY = 16
#: While `map` waits for a slow call, it holds at most this many results for each concurrent call.
MAP_LEAD = 16


def call(name: str, /, **kwargs: Any) -> Any:
    """Call a function and return its result.

        funker.call("add", x=1, y=2)  # 3

    All keyword arguments go to the handler. The result is the handler's return value. Raises a
    `CallError`, which has a subclass for each kind of failure, also for a status of 400 or more.
    """
    return Function(name)(**kwargs)


def stream(name: str, /, **kwargs: Any) -> Stream:
    """Call a function and stream its result while the handler is still running.

        for word in funker.stream("chat", prompt="Hello"):
            print(word, end="")

    All keyword arguments go to the handler. Use `for` or `async for`. Each chunk is a value that
    the handler has yielded. Exiting the loop early cancels the call.
    """
    return Function(name).stream(**kwargs)


def submit(name: str, /, **kwargs: Any) -> Job:
    """Call a function in the background, as a job.

        job = funker.submit("add", x=1, y=2)
        job.result()  # 3

    All keyword arguments go to the handler. Returns as soon as the job is stored on disk. Raises a
    `CallError` if the job can't be stored.
    """
    return Function(name).submit(**kwargs)


def is_stream_source(value: Any) -> bool:
    """Whether a value is a file or an iterator, which must be read to get the bytes to send."""
    return callable(getattr(value, "read", None)) or hasattr(value, "__next__")


class Function(NamedTuple):
    """A callable for a deployed function. Takes keyword arguments or a single value.

    The value may also be a file, or an iterator over `bytes`. These have no size limit.
    """

    name: str
    timeout: float | None = None
    deadline: float | None = None
    idempotent: bool = False
    address: str = ""

    def __call__(self, value: Any = NOTHING, /, **kwargs: Any) -> Any:
        return decode_result(effects.run(*self._as_effect(value, kwargs)), self.name)

    async def aio(self, value: Any = NOTHING, /, **kwargs: Any) -> Any:
        """Call the function from a coroutine. Cancelling the task cancels the call."""
        return await self._call_in_loop(value, kwargs)

    def stream(self, value: Any = NOTHING, /, **kwargs: Any) -> Stream:
        """Call the function and stream its result. See `funker.stream`.

        An explicit `deadline` covers the entire stream. The default covers only the first chunk.
        """
        return self._stream(value, kwargs)

    def submit(self, value: Any = NOTHING, /, **kwargs: Any) -> Job:
        """Call the function in the background, as a job. Returns when the job is stored."""
        return self.later().submit(value, **kwargs)

    def submit_many(self, values: Iterable[Any], /) -> Group:
        """Submit a job for each value, and return them as a `Group` once all are stored.

            add.submit_many({"x": x, "y": 1} for x in range(1000)).results()

        A mapping is passed as keyword arguments, and any other value as the only argument. In a
        job, they are its children, and waiting for them suspends it. To set options, use `later`.
        """
        return self.later().submit_many(values)

    def later(
        self,
        *,
        delay: float | str | None = None,
        at: datetime | None = None,
        priority: int | None = None,
        idempotency_key: str | None = None,
        callback: str | None = None,
        retries: int | None = None,
        concurrency_key: str | None = None,
        concurrency_limit: int | None = None,
        debounce: str | None = None,
    ) -> Submission:
        """Set options for a job. Call `submit` on the returned object to submit it.

            add.later(delay=60, priority=1).submit(x=1, y=2)

        - `delay`: the minimum delay before the job starts: seconds, or a string like "30s".
        - `at`: the earliest start time. A naive datetime is in local time.
        - `priority`: start this job before waiting jobs with a lower priority.
        - `idempotency_key`: create only one job, however often the same key is submitted.
        - `callback`: send the job's outcome to this function or webhook URL.
        - `retries`: retry a failed job this many times. The function may then run more than once.
        - `concurrency_key`: limit how many of the function's jobs with this key run at a time.
        - `concurrency_limit`: that limit, by default 2.
        - `debounce`: cancel earlier jobs with the same key that wait for their start or a retry.
        """
        options = {
            "share": None if concurrency_key is None else str(concurrency_key),
            "at_once": concurrency_limit,
            "debounce": debounce,
            "delay": delay,
            "at": at and at.astimezone().isoformat(),
            "priority": priority,
            "idempotency_key": idempotency_key,
            "callback": callback,
            "retries": retries,
        }
        return Submission(self, options)

    def map(
        self,
        values: Iterable[Any],
        /,
        *,
        concurrency: int = DEFAULT_MAP_CONCURRENCY,
        errors: Errors = "raise",
    ) -> Iterator[Any]:
        """Call the function for each value, and yield the results in input order.

            list(add.map([{"x": 1, "y": 2}, {"x": 3, "y": 4}]))  # [3, 7]

        Runs up to `concurrency` calls at a time. A mapping is passed as keyword arguments, and any
        other value as the only argument. The first error is raised, and cancels all running calls.
        With `errors="return"`, a failed call's `CallError` takes the place of its result instead.
        """
        get = value_or_error(errors)
        cancel = threading.Event()
        pending: collections.deque[effects.Started] = collections.deque()
        running: set[effects.Started] = set()
        try:
            for value in values:
                pending.append(effects.start(*self._as_effect(value, {}, cancel)))
                running.add(pending[-1])
                if len(running) >= concurrency:
                    running.remove(ended := effects.first_ended(running))
                    if has_failed(ended.outcome()) and errors == "raise":
                        break  # raised below, after the results that precede it
                if len(pending) >= MAP_LEAD * concurrency:
                    running.discard(pending[0])
                while pending and pending[0] not in running:
                    yield get(decode_result, pending.popleft().outcome(), self.name)
            while pending:
                yield get(decode_result, pending.popleft().outcome(), self.name)
        finally:
            cancel.set()

    def _describe(self, verb: str, value: Any, kwargs: Mapping[str, Any]) -> Effect:
        """Raises `TypeError` for values that can't be sent. A file counts as any other."""
        _, body = self._encode(b"" if is_stream_source(value) else value, kwargs)
        return Effect(f"{verb} {self.name}", body, self.idempotent)

    def _as_effect(
        self, value: Any, kwargs: Mapping[str, Any], cancel: threading.Event | None = None
    ) -> tuple[effects.Describe, effects.Send[Result | Error]]:
        def send(_key: str) -> Result | Error:
            outcome = self._begin(value, kwargs, cancel=cancel)
            assert isinstance(outcome, Result | Error)  # the call didn't request streaming
            return outcome

        return lambda: self._describe("call", value, kwargs), send

    async def _call_in_loop(
        self, value: Any, kwargs: Mapping[str, Any], begin: Begin | None = None
    ) -> Any:
        outcome = await effects.run_async(
            lambda: self._describe("call", value, kwargs),
            lambda _key: self._begin_in_loop(value, kwargs, begin),
        )
        return decode_result(outcome, self.name)

    def _stream(
        self, value: Any, kwargs: Mapping[str, Any], begin_in_loop: Begin | None = None
    ) -> Stream:
        from funker.client.transport.stream import Stream
        from funker.protocol.flow_control import WINDOW_BYTES

        def begin(send: Callable[..., T], *arguments: Any) -> T:
            effects.refuse_in_workflow(f"stream {self.name}", "a stream has no single result")
            return send(value, kwargs, *arguments, window=WINDOW_BYTES)

        return Stream(
            self.name, lambda: begin(self._begin), lambda: begin(self._begin_in_loop, begin_in_loop)
        )

    def _begin(
        self,
        value: Any,
        kwargs: Mapping[str, Any],
        *,
        cancel: threading.Event | None = None,
        window: int = 0,
    ) -> Result | Error | StreamReader:
        """Send a call. A nonzero flow control `window`, in bytes, allows a streamed result."""
        call, body = self.upload(value, kwargs)
        if window:
            call = self._with_streaming(call, stream=window, typed_items=True)
        return pool.transport(self.address).begin(call, body=body, cancel=cancel)

    async def _begin_in_loop(
        self,
        value: Any,
        kwargs: Mapping[str, Any],
        begin: Begin | None = None,
        *,
        window: int = 0,
    ) -> Any:
        """Async version of `_begin`. Uses `begin`, or else the event loop's shared connection."""
        import asyncio  # imported lazily because it takes 25 ms

        from funker.client.transport import admission, event_loop

        waited_s = await admission.wait_for_admission()
        if is_stream_source(value):
            call, body = await asyncio.to_thread(self.upload, value, kwargs)
        else:
            call = self.request(value, kwargs)
            body = None
        call = admission.deduct_wait(call, waited_s)
        if window:
            call = self._with_streaming(call, stream=window, typed_items=True)
        if self.address:
            return await event_loop.run_directly(call, self.address, body=body)
        return await (begin or event_loop.begin)(call, body=body)

    def _with_streaming(self, call: Call, **fields: Any) -> Call:
        """Add streaming fields to the call. An explicit `deadline` covers the entire stream."""
        return call.replace(firm=self.deadline is not None, **fields)

    def upload(self, value: Any, kwargs: Mapping[str, Any]) -> tuple[Call, Iterator[bytes] | None]:
        """Like `request`, but return a body too large for one message as a separate iterator."""
        if not is_stream_source(value):
            return self.request(value, kwargs), None
        from funker.client.transport.upload import read

        data, body = read(value, max_body())
        call = self.request(data, kwargs)
        if body is not None:
            call = self._with_streaming(call, upload=True)
        return call, body

    def request(self, value: Any, kwargs: Mapping[str, Any]) -> Call:
        """Return a new call, ready to be sent. Raises `TypeError` for values that can't be sent."""
        content_type, body = self._encode(value, kwargs)
        return request(
            self.name if self.address else name_in_environment(self.name),
            body,
            content_type,
            timeout=self.timeout,
            deadline=self.deadline,
            idempotent=self.idempotent,
            service=own_service(),
        )

    def _encode(self, value: Any, kwargs: Mapping[str, Any]) -> tuple[str, bytes]:
        if kwargs and value is not NOTHING:
            raise TypeError(f"{self.name} takes keyword arguments or one value, not both")
        return encode_arguments(kwargs if value is NOTHING else value)


class Submission(NamedTuple):
    """A function together with job options. See `Function.later`."""

    function: Function
    options: Mapping[str, Any]

    def submit(self, value: Any = NOTHING, /, **kwargs: Any) -> Job:
        """Submit the job, and return when it is stored.

        Raises a `CallError` if the job can't be stored, and `TypeError` for values that can't be
        sent.
        """
        from funker.client import jobs  # only needed here

        def describe() -> Effect:
            return self.function._describe("submit", value, kwargs)._replace(is_repeatable=True)

        def send(key: str) -> Submitted:
            return jobs.send_jobs_request(self._with_key(key)._request(value, kwargs))

        return jobs.submitted(effects.request(describe, send))

    def submit_many(self, values: Iterable[Any], /) -> Group:
        """See `Function.submit_many`. The `idempotency_key` is that of the whole group."""
        from funker.client import groups, jobs  # only needed here

        if effects.is_recording():  # by name, because that module imports this one
            child_groups = importlib.import_module("funker_runtime.sdk.child_groups")
            return cast("Group", child_groups.start(self, values))
        # All files are uploaded before the first job is stored, so a bad value submits nothing.
        requests = [self._request(value, {}) for value in values]
        return groups.submit(requests, jobs.send_jobs_request)

    def _with_key(self, key: str) -> Submission:
        """Return the submission with this idempotency key, unless it has one of its own."""
        if not key or self.options.get("idempotency_key"):
            return self
        return self._replace(options={**self.options, "idempotency_key": key})

    def _request(self, value: Any, kwargs: dict[str, Any]) -> BuiltinRequest[Submitted]:
        from funker.client import jobs_api

        function = self.function
        if function.address:
            raise TypeError("a job can't have an `address`, because the router chooses its replica")
        call = function.request(value, kwargs)
        limits = {"timeout": function.timeout, "deadline": function.deadline}
        options = {**self.options, **limits, "idempotent": function.idempotent or None}
        return jobs_api.submit(call.function, call.body or b"", call.content_type, **options)
