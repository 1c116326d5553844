"""Inspects a handler's parameters."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from funker_runtime.codec.plain_types import COLLECTIONS, PlainType

#: `CO_VARARGS`: the function takes `*args`.
VARARGS = 0x04
#: `CO_VARKEYWORDS`: the function takes `**kwargs`.
VARKEYWORDS = 0x08
#: Prefixes of the query fields that newsletters, search engines and social networks add to links.
_TRACKING_PREFIXES = ("utm_", "mc_", "_ga", "_gl", "fbclid", "gclid", "igshid", "msclkid")


class Parameters:
    """The facts about a handler's signature that determine how a body is decoded.

    The class defaults describe handlers in other languages. `injected` names a parameter that the
    runtime fills in. (`inspect` would be more thorough, but importing it takes longer than many
    calls do.)
    """

    #: The required parameters, or None if the signature is unknown.
    required: list[str] | None = None
    #: All named parameters.
    names: tuple[str, ...] = ()
    #: Whether the handler takes `**kwargs`.
    takes_kwargs = False
    #: Whether the handler can be called with one positional argument.
    takes_positional = True
    #: The name of the first positional parameter, or "".
    first = ""
    #: Whether the first parameter is annotated as text.
    takes_text = False
    #: The parameters that are annotated as `str`.
    texts: Collection[str] = ()
    #: The types to which arguments are converted, by parameter.
    plain_types: Mapping[str, PlainType] = {}
    #: Whether the handler has a decorator, which may take arguments of its own.
    is_decorated = False
    #: The parameters that are annotated as files. The first one receives a raw body.
    files: tuple[str, ...] = ()
    #: The parameters that are annotated as `funker.File`, or as a collection of such files.
    stored_files: Collection[str] = ()
    #: The largest integer that the handler's language represents exactly, or None if unlimited.
    max_safe_integer: int | None = None

    def __init__(self, function: Any, *, injected: str = "") -> None:
        self.is_decorated = "__wrapped__" in getattr(function, "__dict__", ())
        function, is_bound = unwrapped(function)
        if (code := getattr(function, "__code__", None)) is None:
            return
        names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
        last_first = reversed(names[: code.co_argcount]), reversed(function.__defaults__ or ())
        defaults = dict(zip(*last_first, strict=False)) | (function.__kwdefaults__ or {})
        self.names = body_names = tuple(name for name in names[is_bound:] if name != injected)
        self.required = [name for name in body_names if name not in defaults]
        self.takes_kwargs = bool(code.co_flags & VARKEYWORDS)
        positional = [name for name in names[is_bound : code.co_argcount] if name != injected]
        self.first = positional[0] if positional else ""
        has_positional = bool(positional or code.co_flags & VARARGS)
        self.takes_positional = has_positional and {*self.required} <= {self.first}
        if getattr(function, "__annotate__", None) or function.__annotations__:
            from funker_runtime.codec import annotations

            types = annotations.parameter_types(function)
            self.takes_text = annotations.is_text(types.get(self.first))
            self.texts = {name for name in body_names if annotations.is_text(types.get(name))}
            self.plain_types = {
                name: plain._replace(is_optional=True) if defaults.get(name, 0) is None else plain
                for name in body_names
                if (plain := annotations.plain_type(types.get(name)))
            }
            self.stored_files = {name for name, plain in self.plain_types.items() if plain.is_file}
            self.files = tuple(name for name in body_names if annotations.is_file(types.get(name)))

    @property
    def file(self) -> str:
        """The parameter that receives a raw body as a file, or ""."""
        return self.files[0] if self.files else ""

    @property
    def sole_required(self) -> str:
        """The name of the required parameter if there is exactly one, or ""."""
        return self.required[0] if self.required and len(self.required) == 1 else ""

    def accepts_fields(self, fields: Collection[str]) -> bool:
        """Return whether a body's fields are keyword arguments, rather than one whole argument."""
        if self.required is None or not self.takes_positional:
            return True
        if self.sole_required:
            return self.sole_required in fields
        return self.takes_kwargs or any(name in fields for name in self.names)

    def converted(self, value: Any) -> Any:
        """Convert keyword arguments, or the only argument. Raises `InvalidArguments`."""
        if not isinstance(value, dict):
            plain = self.plain_types.get(self.first)
            return value if plain is None else plain.convert(self.first, value)
        for name, plain in self.plain_types.items():
            if name in value:
                value[name] = plain.convert(name, value[name])
        return value

    def from_fields(self, fields: Iterable[tuple[str, Any]]) -> dict[str, Any]:
        """Return a form's arguments, ready to be `converted`. A field is text, or a file."""
        grouped: dict[str, list[Any]] = {}
        for name, text in fields:
            grouped.setdefault(name, []).append(text)
        arguments = {}
        for name, texts in grouped.items():
            plain = self.plain_types.get(name)
            # A browser sends an empty text for each input that the user has left blank.
            is_blank = texts == [""] and name not in (self.required or ())
            if not is_blank or plain is None or (plain.items or plain).cls in (str, bytes, bool):
                arguments[name] = self._from_texts(texts, plain)
        return arguments

    def _from_texts(self, texts: list[Any], plain: PlainType | None) -> Any:
        from funker.protocol.arguments import value

        def parse(text: Any, expected: PlainType | None) -> Any:
            if not isinstance(text, str):
                return text
            if expected is None or expected.cls is dict or expected.cls in COLLECTIONS:
                return value(text, self.max_safe_integer)
            is_null = text == "null" and expected.is_optional and expected.cls is not str
            return None if is_null else text

        if plain is None:
            return [parse(text, None) for text in texts] if texts[1:] else parse(texts[0], None)
        last = parse(texts[-1], plain)
        is_whole = len(texts) == 1 and (
            isinstance(last, list) or (last is None and plain.is_optional)
        )
        # Of a repeated text the last one counts, but several uploads don't fit one parameter.
        has_uploads = len(texts) > 1 and not isinstance(texts[-1], str)
        if is_whole or not (plain.cls in COLLECTIONS or has_uploads):
            return last
        return [parse(text, plain.items) for text in texts]

    def from_command_line(self, fields: Iterable[tuple[str, str, Any]]) -> dict[str, Any]:
        """Like `from_fields`, for fields that each have a name, a text and its value as JSON."""
        arguments = {}
        for name, text, parsed in fields:
            plain = self.plain_types.get(name)
            is_null = parsed is None and (plain is None or plain.is_optional)
            is_parsed = is_null or (plain is None and isinstance(parsed, str))
            arguments[name] = parsed if is_parsed else self._from_texts([text], plain)
        return arguments

    def from_query(self, fields: Iterable[tuple[str, str]]) -> dict[str, Any]:
        """Return the arguments in a query, without the fields that the handler can't take."""
        return self.from_fields(field for field in fields if self._may_take(field[0]))

    def with_query(self, value: Any, query: list[tuple[str, str]]) -> Any:
        """Return a body's arguments, with those that only the query has."""
        takes_any = self.required is None or self.takes_kwargs
        added = self.from_fields(field for field in query if takes_any or field[0] in self.names)
        if isinstance(value, dict):
            return added | value
        return added | {self.first: value} if added and self.first else value

    def _may_take(self, name: str) -> bool:
        if self.required is None or self.takes_kwargs or name in self.names:
            return True
        return self.is_decorated and not name.startswith(_TRACKING_PREFIXES)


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


#: Keyed by `id(handler)`. Each entry keeps its handler alive, so that the id can't be reused.
_cache: dict[int, tuple[Any, Parameters]] = {}


def parameters_of(handler: Any) -> Parameters:
    """Return the handler's parameters. They are cached, so later forks inherit them."""
    if (entry := _cache.get(id(handler))) is None:
        entry = _cache[id(handler)] = handler, Parameters(handler)
    return entry[1]
