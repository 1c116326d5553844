"""Inspects a handler's parameters."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

#: Code flags: the function takes `*args`; `**kwargs`.
VARARGS, VARKEYWORDS = 0x04, 0x08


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
        function = wrapped
        is_bound = is_bound or hasattr(wrapped, "__self__")
    if not hasattr(function, "__code__"):
        function = type(function).__call__
        is_bound = True
    return function, is_bound


#: By the id of a handler. The entry keeps the handler alive, so no other object gets the id.
_found: dict[int, tuple[Any, Parameters]] = {}


def parameters_of(handler: Any) -> Parameters:
    """Return the handler's parameters, cached for processes forked later."""
    if (found := _found.get(id(handler))) is None:
        found = _found[id(handler)] = handler, Parameters(handler)
    return found[1]
