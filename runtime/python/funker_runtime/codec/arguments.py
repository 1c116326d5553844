"""From a call's body to the handler's arguments, by the handler's parameters."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Mapping
from typing import Any

from funker.protocol.messages import BYTES, JSON, media_type
from funker.util import fast_json

#: The content type of forms, and of all data from `curl -d`.
FORM = "application/x-www-form-urlencoded"
#: The content type of forms with files, and of all data from `curl -F`.
MULTIPART = "multipart/form-data"
#: Code flags: the function takes `*args`; `**kwargs`.
VARARGS, VARKEYWORDS = 0x04, 0x08


class BadBody(ValueError):
    """Raised for the body of an HTTP request that contradicts the content type."""

    code = "bad_request"


class Parameters:
    """A handler's parameters, as far as the meaning of a body depends on them.

    The defaults are for other languages than Python. `given` names a parameter filled by the
    runtime. (`inspect` would do this better, but takes longer to import than many calls.)
    """

    #: The required parameters; None: unknown.
    required: list[str] | None = None
    #: The parameters with names, and whether the handler takes `**kwargs`.
    names: tuple[str, ...] = ()
    takes_names = False
    #: Whether one positional argument is enough, and for which parameter.
    takes_value = True
    first = ""
    #: Whether the first parameter is annotated as text.
    takes_text = False
    #: The parameters annotated as files. The first gets any body.
    files: tuple[str, ...] = ()
    #: The largest whole number with exact neighbours in the handler's language.
    largest: int | None = None

    def __init__(self, function: Any, *, given: str = "") -> None:
        function, is_bound = unwrapped(function)
        if (code := getattr(function, "__code__", None)) is None:
            return
        names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
        defaults = len(function.__defaults__ or ())
        optional = {given, *names[code.co_argcount - defaults : code.co_argcount]}
        optional |= {*(function.__kwdefaults__ or ())}
        self.names = own = tuple(name for name in names[is_bound:] if name != given)
        self.required = [name for name in own if name not in optional]
        self.takes_names = bool(code.co_flags & VARKEYWORDS)
        positional = [name for name in names[is_bound : code.co_argcount] if name != given]
        self.first = positional[0] if positional else ""
        has_place = bool(positional or code.co_flags & VARARGS)
        self.takes_value = has_place and {*self.required} <= {self.first}
        if getattr(function, "__annotate__", None) or function.__annotations__:
            from funker_runtime.codec import annotations

            found = annotations.of(function)
            self.takes_text = annotations.is_text(found.get(self.first))
            self.files = tuple(name for name in own if annotations.is_file(found.get(name)))

    @property
    def file(self) -> str:
        """The parameter for any body as a file, or an empty string."""
        return self.files[0] if self.files else ""

    @property
    def only(self) -> str:
        """The only required parameter, or an empty string."""
        return self.required[0] if self.required and len(self.required) == 1 else ""

    def knows(self, fields: Collection[str]) -> bool:
        """Return whether the fields of a body are arguments, and not the body as a whole."""
        if self.required is None or not self.takes_value:
            return True
        if self.only:
            return self.only in fields
        return self.takes_names or any(name in fields for name in self.names)


def unwrapped(function: Any) -> tuple[Any, bool]:
    """Return the function behind decorators and callable objects, and whether `self` is bound."""
    is_bound = hasattr(function, "__self__")
    while wrapped := getattr(function, "__dict__", {}).get("__wrapped__"):
        function, is_bound = wrapped, is_bound or hasattr(wrapped, "__self__")
    if not hasattr(function, "__code__"):
        function, is_bound = type(function).__call__, True
    return function, is_bound


#: By the id of a handler. The entry keeps the handler alive, so no other object gets the id.
_found: dict[int, tuple[Any, Parameters]] = {}


def parameters_of(handler: Any) -> Parameters:
    """Return the handler's parameters, cached for processes forked later."""
    if (found := _found.get(id(handler))) is None:
        found = _found[id(handler)] = handler, Parameters(handler)
    return found[1]


def argument(call: Mapping[str, Any], body: bytes, takes: Parameters) -> Any:
    """Return the handler's arguments by name, as a dict, or a single argument.

    Arguments by name are the fields of a JSON object, of a form, or of the query of an HTTP request
    without a body. Any other body is a single argument, as text for a parameter annotated so. The
    same goes for forms and JSON-based formats with fields unknown to the handler. A parameter for a
    file gets the field of the same name, or else the whole body.

    Raises `ValueError` if the body contradicts the content type, for HTTP a `BadBody`.
    """
    try:
        return _argument(call, body, takes)
    except ValueError as error:
        if call.get("http"):
            raise BadBody(str(error)) from None
        raise


def _argument(call: Mapping[str, Any], body: bytes, takes: Parameters) -> Any:
    kind = media_type(call["content_type"])
    if takes.files:
        return _as_file(call, body, kind, takes)
    http = call.get("http")
    if not body and http and http["query"]:
        from funker.protocol.arguments import from_form

        return from_form(http["query"], takes.largest)
    if not body and not _is_empty_argument(kind, http, takes):
        return {}
    found = None
    if body and is_json(kind):
        value = from_json(body)
        if kind == JSON or not isinstance(value, dict) or takes.knows(value):
            return value
    elif body and kind == FORM:
        from funker_runtime.codec import forms

        found = forms.read(body, takes)
    elif kind == MULTIPART:
        from funker_runtime.codec import multipart

        found = multipart.read(call["content_type"], body, takes)
    if found is not None:
        return found
    if takes.takes_text and (http or kind != BYTES):  # programs mean bytes when they send bytes
        try:
            return body.decode("utf-8-sig")
        except UnicodeDecodeError:
            raise ValueError("the body isn't UTF-8, but the handler takes text") from None
    return body


def _is_empty_argument(kind: str, http: Mapping[str, Any] | None, takes: Parameters) -> bool:
    """Return whether an empty body is an argument, such as an empty file in a PUT."""
    is_put = http is not None and http["method"] == "PUT"
    if not takes.takes_value:
        return False
    if is_json(kind):
        return is_put and bool(takes.only)
    if kind == FORM:
        return bool(takes.only)
    return is_put or http is None or takes.required is None or bool(takes.only)


def _as_file(call: Mapping[str, Any], body: bytes, kind: str, takes: Parameters) -> Any:
    from funker_runtime.codec import multipart, request_stream

    named: Any = None
    if kind == MULTIPART:
        named = multipart.read(call["content_type"], body, takes)
        if named is None:
            raise ValueError(f"the form has no field {takes.file!r}, which the handler takes")
    elif is_json(kind) and f'"{takes.file}"'.encode() in body:
        with contextlib.suppress(ValueError):  # a file with a wrong content type is still a file
            named = from_json(body)
    if not isinstance(named, dict) or (takes.file not in named and kind != MULTIPART):
        file = request_stream.opened(call, body, for_handler=True)
        return file if takes.file == takes.first else {takes.file: file}
    for name in takes.files:
        if name in named:
            named[name] = multipart.opened(named[name])
    return named


def from_json(body: bytes) -> Any:
    """Parse JSON. Raises `ValueError`."""
    try:
        return fast_json.loads(body)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"the body isn't valid JSON: {error}") from None


def is_form(content_type: str) -> bool:
    """Return whether a body may contain files, which can't be read before the body is complete."""
    return media_type(content_type) == MULTIPART


def is_json(kind: str) -> bool:
    """Return whether a media type is JSON or based on JSON."""
    return kind == JSON or (kind.startswith("application/") and kind.endswith("+json"))
