"""Frozen records for events and actions: a lightweight alternative to `dataclass` or `NamedTuple`.

Each dataclass or named tuple adds 0.3 ms to replica startup. Defining a `Record` is nearly free.
"""

from __future__ import annotations

from typing import Any, ClassVar, NoReturn, dataclass_transform


@dataclass_transform(frozen_default=True)
class Record:
    """Subclasses declare fields as annotations. Values are passed by position or by keyword."""

    __match_args__: ClassVar[tuple[str, ...]] = ()
    _fields: ClassVar[frozenset[str]] = frozenset()
    _defaults: ClassVar[dict[str, Any]] = {}

    def __init_subclass__(cls) -> None:
        names = tuple(cls.__annotations__)
        cls.__match_args__ = names  # type: ignore[misc]
        cls._fields = frozenset(names)
        cls._defaults = {name: vars(cls)[name] for name in names if name in vars(cls)}

    def __init__(self, *values: Any, **named: Any) -> None:
        if not named and len(values) == len(self.__match_args__):  # fast path
            self.__dict__.update(zip(self.__match_args__, values))  # noqa: B905 - 40 % faster
            return
        arguments = dict(zip(self.__match_args__, values, strict=False), **named)
        fields = self._defaults | arguments
        if fields.keys() != self._fields or len(arguments) != len(values) + len(named):
            raise TypeError(f"{type(self).__name__} takes {self.__match_args__}")
        self.__dict__.update(fields)

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise AttributeError(f"{type(self).__name__} is frozen")

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and self.__dict__ == other.__dict__

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={value!r}" for name, value in self.__dict__.items())
        return f"{type(self).__name__}({fields})"
