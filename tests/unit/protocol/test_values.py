"""The encoding of Python values in calls."""

import base64
import collections
import dataclasses
import enum
import json
import random
import subprocess
import sys
import zlib
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from funker.client.call_encoding import encode_arguments
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import JSON
from funker.protocol.type_parameter import types_of, with_types
from funker.protocol.values import decode_value
from funker_runtime.codec import results

DAY = date(2030, 1, 2)
HASHABLE = [
    *(None, True, 0, 17, -2.5, 2**80, "", "17", "null", "2030-01-02", "data:;base64,AA==", "é\0"),
    *(b"", b"\xff", Decimal("1.10"), Decimal("-1E+30"), UUID(int=7), DAY, time(9, 30, 0, 1)),
    *(timedelta.min, timedelta.max, timedelta(0), timedelta(microseconds=-1)),
    datetime(2030, 1, 2, 3),
    datetime(2030, 1, 2, tzinfo=UTC),
    datetime(2030, 1, 2, tzinfo=timezone(timedelta(hours=-3), "a|b")),
    datetime(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1),
]


class Size(enum.Enum):
    SMALL = "s"


@dataclasses.dataclass(frozen=True)
class Price:
    amount: Decimal


def sent(value):
    return decode_value(*encode_arguments(value))


def exactly(value):
    """Return a text that differs for values of different types, whatever the order of sets."""
    if isinstance(value, dict):
        return f"dict{[(exactly(key), exactly(item)) for key, item in value.items()]}"
    if isinstance(value, list | tuple | set | frozenset):
        order = sorted if isinstance(value, set | frozenset) else list
        return f"{type(value).__name__}{order(map(exactly, value))}"
    return repr(value)


@pytest.mark.parametrize("seed", range(5))
def test_nested_values_arrive_as_they_were_sent(seed):
    rng = random.Random(seed)

    def key(depth):
        if depth == 0 or rng.random() < 0.7:
            return rng.choice(HASHABLE)
        return rng.choice([tuple, frozenset])(key(depth - 1) for _ in range(rng.randrange(3)))

    def generate(depth):
        if depth == 0:
            return rng.choice([*HASHABLE, bytearray(b"a")])
        length = rng.choice([0, 1, 2, 3, 101 if depth == 1 else 4])
        items = [generate(rng.randrange(depth)) for _ in range(length)]
        record = {f"field {number}": item for number, item in enumerate(items)}
        return rng.choice(
            [items, tuple(items), record, {key(2): item for item in items}, {key(2) for _ in items}]
        )

    for _ in range(200):
        value = [generate(4)]
        head, body = results.encode(value)
        assert (head["content_type"], body) == encode_arguments(value)
        assert exactly(decode_value(head["content_type"], body)) == exactly(value)


def test_the_body_is_the_json_of_release_0_4_0():
    value = {"a": (Decimal("1.10"), b"a", timedelta(1, 1.5)), 17: {2, 1}, None: DAY, DAY: 1.5}
    assert encode_arguments(value)[1] == (
        b'{"a":["1.10","data:application/octet-stream;base64,YQ==","P1DT1.5S"],"17":[1,2],'
        b'"null":"2030-01-02","2030-01-02":1.5}'
    )


def test_the_example_of_the_format_is_read():
    content_type = "application/json; funker-types=eJyLjjbUMdCJVkpJTc7MTcxRio2NBQA3vgX1"
    assert decode_value(content_type, b'{"total":"9.90"}') == {"total": Decimal("9.90")}


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (Size.SMALL, "s"),
        ({Size.SMALL: DAY}, {"s": DAY}),
        ([Price(Decimal(1)), DAY], [{"amount": "1"}, DAY]),
        ({Price(Decimal(1))}, [{"amount": "1"}]),
        (collections.Counter([1]), {1: 1}),
        (collections.namedtuple("Point", "x")(DAY), (DAY,)),
    ],
)
def test_other_classes_travel_as_json_or_as_their_standard_class(value, expected):
    assert exactly(sent(value)) == exactly(expected)


def test_the_types_of_a_table_do_not_grow_with_its_rows():
    rng = random.Random(1)

    def table(length):
        row = {"name": "a", "paid": DAY, "total": Decimal(1), "size": (1, 2)}
        return [{k: rng.choice([v, None]) for k, v in row.items()} for _ in range(length)]

    rows = table(20_000)
    content_type, body = encode_arguments(rows)
    assert len(content_type) < 150
    assert decode_value(content_type, body) == rows


def test_a_value_with_too_many_types_is_refused_but_stays_readable_as_json():
    rng = random.Random(1)
    value = [rng.choice([DAY, "text", Decimal(1), b"a"]) for _ in range(50_000)]
    with pytest.raises(TypeError, match="too many ways"):
        encode_arguments(value)
    head, body = results.encode(value)
    assert len(json.loads(body)) == len(value)
    with pytest.raises(ProtocolError, match="too many ways"):
        decode_value(head["content_type"], body)


@pytest.mark.parametrize(
    "types",
    [5, [5], [[0, 0]], [[0, 0, [5]]], [[0, 0, ["instance"]]], [[1, 0, ["os.system"]]]]
    + [[[1, 0, [tag]]] for tag in ("decimal", "bytes", "datetime|0|../etc|", "timedelta")],
)
def test_types_that_do_not_fit_are_refused(types):
    text = base64.urlsafe_b64encode(zlib.compress(json.dumps(types).encode())).decode()
    with pytest.raises(ProtocolError):
        decode_value(with_types(JSON, text), b'{"a":"2030-01-02"}')


def test_plain_json_has_no_types_and_imports_nothing():
    assert not types_of(encode_arguments({"a": [1, {"b": None}]})[0])
    script = """
import sys
from funker.client.call_encoding import encode_arguments
from funker.protocol.values import decode_value
before = set(sys.modules)
assert decode_value(*encode_arguments({"a": [1]})) == {"a": [1]} and set(sys.modules) == before
"""
    subprocess.run([sys.executable, "-c", script], check=True)
