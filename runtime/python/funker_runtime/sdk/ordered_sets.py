"""Sets that iterate in the same order in every process, for the results of steps.

A built-in set of strings has another order in each process. These sets have the order in which
their constructor got the items. Items that are added later follow, sorted by their `repr`. Copies
and the results of operators keep the order.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Self


def _keeping_order(method: str) -> Any:
    def derive(self: _Ordered, *others: Any) -> Any:
        result = getattr(self.builtin, method)(self, *others)
        if result is NotImplemented:
            return result
        cls = OrderedFrozenSet if isinstance(result, frozenset) else OrderedSet
        return cls([*_in_order(result, dict.fromkeys(self))])

    return derive


def _in_order(items: Iterable[Any], order: dict[Any, None]) -> Iterator[Any]:
    remaining = {item: item for item in items}  # equal items may differ, as 1 and 1.0 do
    yield from (remaining.pop(item) for item in order if item in remaining)
    yield from sorted(remaining, key=repr)


class _Ordered:
    builtin: Any
    _order: dict[Any, None]

    def __iter__(self) -> Iterator[Any]:
        return _in_order(self.builtin.__iter__(self), self._order)

    def __repr__(self) -> str:
        if not (items := ", ".join(map(repr, self))):
            return repr(self.builtin())
        return f"{{{items}}}" if self.builtin is set else f"frozenset({{{items}}})"

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        return OrderedSet if self.builtin is set else OrderedFrozenSet, ([*self],)

    copy = _keeping_order("copy")
    union = _keeping_order("union")
    intersection = _keeping_order("intersection")
    difference = _keeping_order("difference")
    symmetric_difference = _keeping_order("symmetric_difference")
    __or__ = _keeping_order("__or__")
    __and__ = _keeping_order("__and__")
    __sub__ = _keeping_order("__sub__")
    __xor__ = _keeping_order("__xor__")
    __ror__ = _keeping_order("__ror__")
    __rand__ = _keeping_order("__rand__")
    __rsub__ = _keeping_order("__rsub__")
    __rxor__ = _keeping_order("__rxor__")


class OrderedSet(_Ordered, set[Any]):
    builtin = set

    def __init__(self, items: Iterable[Any] = ()) -> None:
        self._order = dict.fromkeys(items)
        set.__init__(self, self._order)

    def pop(self) -> Any:
        while self:
            self._order = self._order or dict.fromkeys(self)
            item, _ = self._order.popitem()
            if item in self:
                self.remove(item)
                return item
        raise KeyError("pop from an empty set")


class OrderedFrozenSet(_Ordered, frozenset[Any]):
    builtin = frozenset

    def __new__(cls, items: Iterable[Any] = ()) -> Self:
        order = dict.fromkeys(items)
        self = frozenset.__new__(cls, order)
        self._order = order
        return self
