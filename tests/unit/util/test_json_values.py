"""Values beyond JSON get the form from which pydantic restores them."""

import dataclasses
import datetime as dt
import enum
import json
import uuid
from decimal import Decimal
from pathlib import Path

import numpy as np
import pytest
from pydantic import BaseModel, Field, HttpUrl, SecretStr, TypeAdapter

from funker.protocol.values import split
from funker_runtime.codec.results import encode

DAY = dt.date(2030, 1, 2)


def dumps(value):
    return split(value)[0]


class Level(enum.Enum):
    HIGH = "high"


@dataclasses.dataclass(slots=True)
class Visit:
    day: dt.date
    level: Level


class Mail(BaseModel):
    sender: str = Field(alias="from")
    visits: list[Visit] = []


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (Level, Level.HIGH, "high"),
        (dt.date, DAY, "2030-01-02"),
        (dt.datetime, dt.datetime(2030, 1, 2, 3, tzinfo=dt.UTC), "2030-01-02T03:00:00+00:00"),
        (dt.time, dt.time(8, 30), "08:30:00"),
        (dt.timedelta, dt.timedelta(0), "PT0S"),
        (dt.timedelta, dt.timedelta(seconds=100), "PT100S"),
        (dt.timedelta, -dt.timedelta(days=2, seconds=0.5), "-P2DT0.5S"),
        (Decimal, Decimal("1.10"), "1.10"),
        (uuid.UUID, uuid.UUID(int=1), "00000000-0000-0000-0000-000000000001"),
        (Path, Path("a/b"), "a/b"),
        (HttpUrl, HttpUrl("https://example.com/"), "https://example.com/"),
        (set[int], {10, 9}, [9, 10]),
        (set[int | str], {1, "a"}, ["a", 1]),
        (dict[dt.date, tuple[Level]], {DAY: (Level.HIGH,)}, {"2030-01-02": ["high"]}),
        (Visit, Visit(DAY, Level.HIGH), {"day": "2030-01-02", "level": "high"}),
        (list[Mail], [Mail(**{"from": "a"})], [{"from": "a", "visits": []}]),
    ],
)
def test_a_result_becomes_json_that_restores_it(annotation, value, expected):
    head, body = encode(value)
    assert (head["content_type"].partition(";")[0], json.loads(body)) == (
        "application/json",
        expected,
    )
    assert TypeAdapter(annotation).validate_json(body) == value


def test_bytes_within_a_value_become_a_data_url():
    class Picture(BaseModel):
        data: bytes

    for value in ({"data": b"\xff\0"}, Picture(data=b"\xff\0")):
        assert dumps(value) == b'{"data":"data:application/octet-stream;base64,/wA="}'


def test_numpy_values_become_numbers():
    assert dumps({"n": np.int64(1), "all": np.array([[0.5]])}) == b'{"n":1,"all":[[0.5]]}'


def test_a_secret_stays_hidden():
    class Login(BaseModel):
        password: SecretStr

    assert b"s3cret" not in dumps(Login(password="s3cret"))


@pytest.mark.parametrize("value", [object(), Visit, {object(): 1}, [DAY, 1j]])
def test_other_values_are_refused(value):
    with pytest.raises(TypeError):
        dumps(value)
