"""HTTP for handlers: the request behind a call."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import CodeType
from typing import Any

from funker_runtime.codec.arguments import decode_body, is_multipart, query_beside
from funker_runtime.codec.parameters import VARARGS, Parameters
from funker_runtime.invocation.handler import CallableHandler, is_async


class Headers(Mapping[str, str]):
    """A case-insensitive mapping of a request's headers.

    The values of a repeated header are joined with commas, as HTTP defines.
    """

    def __init__(self, pairs: Iterable[Iterable[str]]) -> None:
        self._values: dict[str, str] = {}
        for raw_name, raw_value in pairs:
            name = raw_name.lower()
            value = as_text(name, raw_value)
            previous = self._values.get(name)
            self._values[name] = value if previous is None else f"{previous}, {value}"

    def __getitem__(self, name: str) -> str:
        return self._values[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"Headers({self._values!r})"


class Request:
    """The HTTP request that made the call. A handler gets it as its parameter `request`.

    A call that didn't come over HTTP looks like the POST that would make the same call.
    """

    def __init__(self, call: Mapping[str, Any], body: bytes) -> None:
        http = request_of(call)
        #: `GET`, `POST` and so on.
        self.method: str = http["method"]
        #: The path after the function's own address, still percent-encoded. `/` if there is none.
        self.path: str = http["path"]
        #: The query string, without the `?` and still percent-encoded.
        self.query: str = http["query"]
        #: A case-insensitive mapping of names to values.
        self.headers = Headers(http["headers"])
        #: The body's content type.
        self.content_type: str = call["content_type"]
        #: The body, as `bytes`.
        self.body = body
        #: The name of the key that made the call, as the router verified it. Empty without a key.
        self.caller: str = call.get("caller", "")
        #: Whether the call is an MCP tool call, so that a model reads the result.
        self.is_tool_call: bool = call.get("is_tool", False)

    def __repr__(self) -> str:
        return f"<Request {self.method} {self.path}>"


class RequestHandler(CallableHandler):
    """A function with a `request` parameter.

    Fields without a matching parameter are dropped, since the function can read them from the
    request. Only a call that doesn't use HTTP can pass its own `request` argument.
    """

    def __init__(self, function: Callable[..., Any], code: CodeType, *, is_bound: bool) -> None:
        self.function = function
        self.is_async = is_async(function)
        self._parameters = Parameters(function, injected="request")
        first = 1 if is_bound else 0  # skip `self`
        names = code.co_varnames[first : code.co_argcount + code.co_kwonlyargcount]
        self._names = {*names}
        self._positional = names[: code.co_argcount - first]
        self._takes_varargs = bool(code.co_flags & VARARGS)
        self._takes_other_arguments = (
            self._takes_varargs or self._parameters.takes_kwargs or len(names) > 1
        )

    def reads_stream(self, content_type: str) -> bool:
        return bool(self._parameters.file) and not is_multipart(content_type)

    def run(self, call: Mapping[str, Any], body: bytes) -> Any:
        value: Any = {}
        parameters = self._parameters
        if self._takes_other_arguments or "http" not in call:
            query = []
            try:
                query = query_beside(call, body, parameters)
                value = decode_body(call, body, parameters)
            except ValueError:
                if is_multipart(call["content_type"]) and not parameters.file:
                    value = body  # the handler has the request, and can parse the form itself
                elif parameters.required:
                    raise  # a handler without required parameters doesn't need a valid body
            first = parameters.plain_types.get(parameters.first)
            if value is body and first and first.cls is not bytes and not parameters.required:
                value = {}  # an option such as `page: int = 1` doesn't take the body
            value = parameters.converted(parameters.with_query(value, query))
        if isinstance(value, dict):
            args: tuple[Any, ...] = ()
            kwargs = value
        else:
            args = (value,)
            kwargs = {}
        if not self._parameters.takes_kwargs:
            kwargs = {name: value for name, value in kwargs.items() if name in self._names}
        if "http" in call or "request" not in kwargs:
            kwargs["request"] = Request(call, body)
        if self._positional[:1] == ("request",):
            args = (kwargs.pop("request"), *args)
        if not self._takes_varargs:
            args = args[: len(self._positional)]
        return self.function(*args, **kwargs)


def request_of(call: Mapping[str, Any]) -> dict[str, Any]:
    """Return the method, path, query and headers of the request behind a call.

    A call without HTTP gets an equivalent POST.
    """
    http = call.get("http") or {
        "method": "POST",
        "path": "",
        "query": "",
        "headers": [["content-type", call["content_type"]]],
    }
    return {**http, "path": http["path"] or "/"}


def is_from_gateway(call: Mapping[str, Any]) -> bool:
    """Return whether a call is a client's HTTP request.

    Events and callbacks have headers, too, but only the gateway adds `x-start-time`.
    """
    return "http" in call and any(name == "x-start-time" for name, _ in call["http"]["headers"])


def as_text(name: str, value: str) -> str:
    """Decode a header's value: as UTF-8 if valid, else as Latin-1.

    In a call, each character of the value stands for one byte of the header. CloudEvents attributes
    (`ce-…`) are also percent-encoded.
    """
    if not value.isascii():
        with contextlib.suppress(UnicodeError):
            value = value.encode("latin-1").decode()
    if name.startswith("ce-") and "%" in value:
        from urllib.parse import unquote  # takes 3 ms to import

        return unquote(value)
    return value
