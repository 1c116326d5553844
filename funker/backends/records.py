"""Typed records in a `LabelledStore`, on any backend. Methods may raise `BackendError`.

The label of an item names its kind, and the label's value is the record's key.

A record that is damaged, or from a later release, is never used, and no reader removes it. It reads
as its kind's `unknown`, which is what is safe to assume, or else as missing. `put` replaces it.
`save` does that only for a writer that has read the `unknown`.
"""

from __future__ import annotations

import contextlib
import functools
import json
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from pydantic import TypeAdapter

from funker.backends.labelled_store import Item, LabelledStore, item_name

#: The format of all records in JSON. Increment it for changes that earlier releases would misread.
FORMAT = 1
#: The key of a record of which there is only one.
ONLY = "true"


class Codec[T](NamedTuple):
    encode: Callable[[T], bytes]
    #: Raises `ValueError`, `TypeError`, `KeyError` or `AttributeError`.
    decode: Callable[[bytes], T]


#: For records that their users encode themselves.
BYTES = Codec[bytes](bytes, bytes)
TEXT = Codec[str](str.encode, bytes.decode)


def json_codec[T](
    to_json: Callable[[T], Mapping[str, Any]], from_json: Callable[[dict[str, Any]], T]
) -> Codec[T]:
    def decode(content: bytes) -> T:
        fields = json.loads(content)
        if fields.pop("format", FORMAT) != FORMAT:  # keys have none up to release 0.1.0-2
            raise ValueError("the record is from a later release")
        return from_json(fields)

    return Codec(lambda value: json.dumps({"format": FORMAT, **to_json(value)}).encode(), decode)


def model_codec[T](model: type[T]) -> Codec[T]:
    """Return the codec of a dataclass or a pydantic model."""
    adapter = functools.cache(lambda: TypeAdapter(model))  # most commands never need it
    return json_codec(
        lambda value: adapter().dump_python(value, mode="json"),
        lambda fields: adapter().validate_python(fields),
    )


@dataclass(frozen=True)
class Records[T]:
    """A kind of record whose last writer wins."""

    label: str
    #: Follows the key in the names of its items.
    infix: str
    codec: Codec[T]
    unknown: Callable[[Item], T] | None = None

    def all(self, store: LabelledStore, key: str = "") -> dict[str, T]:
        """Return the records by key: all of them, or the one with this key."""
        newest = {item.labels[self.label]: item for item in self._oldest_first(store, key)}
        values = {key: self.read(item) for key, item in newest.items()}
        return {key: value for key, value in values.items() if value is not None}

    def get(self, store: LabelledStore, key: str = ONLY) -> T | None:
        return self.all(store, key).get(key)

    def read(self, item: Item) -> T | None:
        with contextlib.suppress(ValueError, TypeError, KeyError, AttributeError):
            return self.codec.decode(item.content)
        return self.unknown(item) if self.unknown else None

    def put(self, store: LabelledStore, value: T, key: str = ONLY) -> None:
        name = self.item_name(key, secrets.token_hex(4))
        store.replace("config", name, self.codec.encode(value), self.label, key)

    def add(self, store: LabelledStore, value: T, key: str, suffix: str) -> bool:
        """Store an item beside any others. Return False if its name is taken."""
        name, content = self.item_name(key, suffix), self.codec.encode(value)
        return bool(store.put("config", name, content, {self.label: key}))

    def remove(self, store: LabelledStore, key: str = ONLY) -> None:
        for item in self._oldest_first(store, key):  # or an older one would count for a moment
            store.remove(item)

    def item_name(self, key: str, suffix: str) -> str:
        return item_name("" if key == ONLY else key, self.infix + suffix)

    def _oldest_first(self, store: LabelledStore, key: str) -> list[Item]:
        return [*reversed(store.items("config", self.label, key))]


class Revisions[T](Records[T]):
    """A kind of record that writers replace by compare-and-swap.

    Items are immutable, and a name can be taken only once. So each revision is an item of its own,
    and of two writers that start from the same revision, only one succeeds.
    """

    def save(self, store: LabelledStore, value: T, key: str, revision: int) -> bool:
        """Store a revision, of which the first is 1. Return False unless it follows the newest."""
        newest = max(map(revision_of, self._oldest_first(store, key)), default=0)
        if newest != revision - 1 or not self.add(store, value, key, str(revision)):
            return False
        # The name may have been free because later revisions have replaced it meanwhile.
        items = self._oldest_first(store, key)
        for older in items[:-1]:
            store.remove(older)
        stored = [(revision_of(item), item.content) for item in items[-1:]]
        return stored == [(revision, self.codec.encode(value))]

    def remove_up_to(self, store: LabelledStore, key: str, revision: int) -> None:
        for item in self._oldest_first(store, key):
            if revision_of(item) <= revision:
                store.remove(item)

    def _oldest_first(self, store: LabelledStore, key: str) -> list[Item]:
        items = store.items("config", self.label, key)
        own = (item for item in items if item.name.rpartition(self.infix)[2].isdecimal())
        return sorted(own, key=revision_of)


def revision_of(item: Item) -> int:
    return int(item.name.rpartition("-")[2])
