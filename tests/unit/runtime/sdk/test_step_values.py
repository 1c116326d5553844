"""The encoding of workflow step results."""

from __future__ import annotations

import collections
import dataclasses
import enum
import json
import random
import subprocess
import sys
import threading
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest
from pydantic import BaseModel, ConfigDict, Field, HttpUrl, PrivateAttr, RootModel, SecretStr

from funker.client.call_encoding import encode_value
from funker.protocol.values import decode_value
from funker_runtime.sdk import step_values
from funker_runtime.sdk.step_values import STEP_VALUE, ValueCodecError, decode, encode

DAY = date(2026, 1, 2)


class Color(enum.Enum):
    RED = (255, 0, 0)


class Size(enum.StrEnum):
    SMALL = "s"


class Access(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass(frozen=True, slots=True)
class Point:
    x: Any
    y: int = 0


@dataclass
class Price:
    cents: int
    tax: int = field(init=False)
    unset: int = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        self.cents *= 100
        self.tax = self.cents // 5
        self.label = f"{self.cents} cents"


@dataclass
class Box[T]:
    content: T

    @dataclass
    class Lid:
        labels: list[str] = field(default_factory=list)


@dataclass
class Failure(Exception):
    code: int


@pydantic.dataclasses.dataclass
class Validated:
    day: date


class Pet(BaseModel):
    name: str = Field("", alias="petName")


class Dog(Pet):
    tricks: set[str] = Field(default_factory=set)


class Owner(BaseModel):
    model_config = ConfigDict(extra="allow")

    pet: Pet | None = None
    site: HttpUrl | None = None
    seen: datetime | None = None
    token: SecretStr | None = None
    note: str = Field("", exclude=True)
    greeting: str = ""
    _visits: int = PrivateAttr(0)

    @pydantic.field_validator("greeting")
    @classmethod
    def exclaim(cls, greeting: str) -> str:
        return f"{greeting}!"

    def model_post_init(self, _context: Any) -> None:
        self._visits += 1


class Page[T](BaseModel):
    items: list[T]


class Days(RootModel[list[date]]):
    _source: str = PrivateAttr("calendar")


class UnprintableError(Exception):
    def __str__(self) -> str:
        raise RuntimeError


class BrokenZone(tzinfo):
    def utcoffset(self, _moment: datetime | None) -> timedelta:
        raise UnprintableError


class BrokenDict(dict[str, int]):
    def items(self) -> Any:
        raise SystemExit


def local_instance() -> object:
    @dataclass
    class Local:
        pass

    return Local()


def cycle() -> list[Any]:
    items: list[Any] = []
    items.append({"self": items})
    return items


def nested(depth: int) -> Any:
    value: Any = DAY
    for _ in range(depth):
        value = [value]
    return value


def stored(kind: str, name: str, **contents: Any) -> bytes:
    node = {"$type": kind, "class": name if ":" in name else f"{__name__}:{name}", **contents}
    return json.dumps({"version": 1, "value": node}).encode()


@pytest.mark.parametrize("value", [None, {"$type": "date"}, [1, 2.5], b"\xff"])
def test_json_values_and_bytes_keep_their_released_encoding(value) -> None:
    assert encode(value) == encode_value(value)
    assert decode(*encode(value)) == decode_value(*encode_value(value))


TYPED_VALUES = [
    datetime(2026, 1, 2, 3, 4, 5, 6),
    datetime(2026, 1, 2, tzinfo=UTC),
    datetime(2026, 1, 2, tzinfo=timezone(timedelta(hours=-3, minutes=-30), "NST")),
    datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1),
    time(1, 2, tzinfo=ZoneInfo("Asia/Tokyo")),
    DAY,
    timedelta.max,
    timedelta(microseconds=-1),
    Decimal("1.10000000000000000000000000000000000"),
    UUID(int=7),
    [b"\xff", bytearray(b"a"), Size.SMALL, (1, -0.0, True, "é\ud800")],
    {frozenset({1})},
    {(1, 2): DAY, None: 1, 3: 2, "3": 3, Point(1): 4},
    [DAY, {"$type": "date", "value": "2026-01-02"}, {"class": "os:system"}],
    Color.RED,
    Access.READ | Access.WRITE,
    Access(0),
    Point(Point((1, 2))),
    Price(3),
    Box[int](1),
    Box.Lid(["a"]),
    Validated(DAY),
    Owner(pet=Dog(petName="Rex", tricks={"sit"}), note="excluded", greeting="hi", since=DAY),
    Owner(site="https://example.com/a?b=1"),
    Page[Pet](items=[Dog()]),
    Page[list[int | None]](items=[[1, None]]),
    RootModel[dict[int, date]]({1: DAY}),
    Days([DAY]),
]


#: Up to release 0.4.0, these were stored as plain JSON or bytes.
NEWLY_TYPED_VALUES = [(1, 2.5), {1: "a"}, bytearray(b"a"), Size.SMALL]


def test_the_results_of_release_0_4_0_are_restored() -> None:
    documents = json.loads(Path(__file__).with_name("step_values_0.4.0.json").read_text())
    for value, document in zip(TYPED_VALUES, documents, strict=True):
        restored = decode(STEP_VALUE, json.dumps(document).replace("MODULE", __name__).encode())
        assert (restored, repr(restored)) == (value, repr(value))


def test_a_subclass_is_restored_as_its_standard_class() -> None:
    assert repr(decode(*encode(collections.OrderedDict(day=DAY)))) == repr({"day": DAY})


@pytest.mark.parametrize(
    "value", TYPED_VALUES + NEWLY_TYPED_VALUES, ids=lambda value: type(value).__name__
)
def test_a_typed_value_is_restored_exactly(value) -> None:
    content_type, body = encode(value)
    restored = decode(content_type, body)
    assert content_type == STEP_VALUE
    restored_type = getattr(type(restored), "builtin", type(restored))  # a set gets a subclass
    assert (restored, restored_type, repr(restored)) == (value, type(value), repr(value))
    if isinstance(value, BaseModel):
        assert restored.model_dump_json(exclude_unset=True) == value.model_dump_json(
            exclude_unset=True
        )


def test_attributes_that_are_not_fields_are_restored() -> None:
    price = decode(*encode(Price(3)))
    assert vars(price) == {"cents": 300, "tax": 60, "label": "300 cents"}


def test_a_time_that_pydantic_parsed_keeps_its_offset() -> None:
    owner = decode(*encode(Owner(seen="2026-01-02T03:04:05+02:00")))
    assert owner.seen.isoformat() == "2026-01-02T03:04:05+02:00"


def test_the_format_is_stable() -> None:
    body = b'{"version":2,"value":{"total":"9.90"},"types":[[1,0,["decimal"]]]}'
    assert encode({"total": Decimal("9.90")}) == (STEP_VALUE, body)


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({"items": [1, 2, threading.Event()]}, 'result["items"][2] is a threading.Event'),
        (Point({object()}), "result.x[0] is an object"),
        ([float("nan")], "result[0] is a float that isn't finite (nan)"),
        (cycle(), "nested too deeply, or contains itself"),
        (nested(5000), "result is a list that is nested too deeply"),
        (local_instance(), "Local is defined inside a function"),
        (dataclasses.make_dataclass("Made", [])(), "Made can't be imported"),
        (Failure(1), "Failure that inherits from a built-in type"),
        (Owner(token="hunter2"), "result.token is a pydantic.types.SecretStr, which would be"),
        ([datetime(2026, 1, 2, tzinfo=BrokenZone())], "result is a list that raised"),
        (BrokenDict(a=1), "BrokenDict"),
        ([10**5000], "Exceeds the limit"),
        (Point, "result is a type"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_the_error_names_the_path_of_the_unsupported_value(value, message: str) -> None:
    with pytest.raises(ValueCodecError) as raised:
        encode(value)
    assert message in raised.value.message


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (stored("dataclass", "Point", fields={"x": 1}), Point(1)),
        (
            stored("dataclass", "Box.Lid", fields={"old": {"$type": "enum", "class": "a:B"}}),
            Box.Lid(),
        ),
        (stored("model", "Dog", fields={"old": 1}, fields_set=["old"]), Dog()),
        (stored("model", "Dog", extra={"name": "a"}, fields_set=["name"]), Dog(petName="a")),
        (stored("model", "Days", fields={"root": []}, fields_set=["root"]), Days([])),
    ],
)
def test_new_fields_get_defaults_and_removed_ones_are_dropped(body: bytes, expected) -> None:
    assert decode(STEP_VALUE, body) == expected


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (stored("dataclass", "Point"), "new field 'x'. Give the field a default"),
        (stored("model", "Page"), "new field 'items'. Give the field a default"),
        (stored("dataclass", "Gone"), "Gone can't be imported .* Restore it"),
        (stored("model", "no_such_module:Pet"), "No module named"),
        (stored("enum", "Color", value="BLUE"), "no member 'BLUE'. Restore it"),
        (stored("model", "Point"), "isn't the stored kind of class"),
        (stored("url", "builtins:str", value="a"), "isn't the stored kind of class"),
        (stored("", "builtins:object"), "isn't the stored kind of class"),
        (stored("enum", "builtins:len", value=1), "isn't a class"),
        (b'{"version":3}', "format version 3.* Upgrade Funker"),
        (b'{"version":1,"value":{"$type":"unknown"}}', "invalid"),
        (b"[", "invalid"),
    ],
)
def test_a_result_that_cannot_be_restored_is_explained(body: bytes, message: str) -> None:
    with pytest.raises(ValueCodecError, match=message):
        decode(STEP_VALUE, body)


def test_random_values_are_restored_exactly() -> None:
    rng = random.Random(1)
    keys = ["$type", "value", "class", "", 1, None, (1, "a"), DAY, Color.RED, b"a"]

    def generate(depth: int) -> Any:
        if depth == 0:
            return rng.choice([*TYPED_VALUES, *keys, rng.random(), rng.getrandbits(80)])
        items = [generate(rng.randrange(depth)) for _ in range(rng.randrange(4))]
        mapping = {rng.choice(keys): item for item in items}
        return rng.choice([items, tuple(items), mapping, Point(items), Page(items=items)])

    for _ in range(300):
        value = Box(generate(4))
        restored = decode(*encode(value))
        assert (restored, repr(restored)) == (value, repr(value))


def test_another_process_restores_a_result_and_imports_only_what_it_needs(tmp_path: Path) -> None:
    (tmp_path / "handler.py").write_text(
        "import dataclasses\n@dataclasses.dataclass\nclass Order:\n    id: int\n"
    )
    script = f"""
import sys
sys.path.insert(0, {str(Path(step_values.__file__).parents[2])!r})
from funker_runtime.sdk.step_values import STEP_VALUE, decode, encode
before = set(sys.modules)
decode(*encode([1]))
assert set(sys.modules) == before and not before & {{"datetime", "decimal", "uuid"}}
order = decode(STEP_VALUE, {stored("dataclass", "handler:Order", fields={"id": 7})!r})
assert decode(*encode({{order.id}})) == {{7}} and decode(*encode(order)) == order
assert "pydantic" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, check=True)
