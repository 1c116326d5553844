"""Each value arrives equal or is refused, and each usual mistake in a request is refused."""

import dataclasses
import datetime
import enum
import ipaddress
import json
import math
import uuid
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any, BinaryIO
from urllib.parse import urlencode

import numpy as np
import pydantic
import pytest
from pydantic import AliasChoices, AliasPath, Base64Bytes, BaseModel, Field, SecretStr, TypeAdapter
from pydantic.alias_generators import to_camel

import funker
import funker.testing
from funker.protocol.messages import BYTES, JSON, TEXT
from funker.protocol.values import split
from funker.util.json_values import to_json_value
from funker_runtime.codec.arguments import FORM
from funker_runtime.codec.error_report import describe
from funker_runtime.codec.errors import InvalidArguments
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.wrapping import prepare_handler
from tests.unit.runtime.sdk.validation.test_typed_handler import multipart, run


class Level(enum.StrEnum):
    LOW = "low"


class Camel(BaseModel, alias_generator=to_camel):
    user_id: int = 0


class Renamed(BaseModel):
    """Is serialized under other names than it reads."""

    read: int = Field(0, validation_alias="in")
    written: int = Field(0, serialization_alias="out")
    chosen: int = Field(0, validation_alias=AliasChoices("a", "b"))
    nested: int = Field(0, validation_alias=AliasPath("c", "d"))


@pydantic.dataclasses.dataclass
class Aliased:
    sender: str = Field("", alias="from")


class Blob(BaseModel):
    data: bytes
    encoded: Base64Bytes = b""


class Hidden(BaseModel):
    note: str = Field("", exclude=True)


class Login(BaseModel):
    password: SecretStr


class Measure(BaseModel):
    value: float | None = None


@dataclasses.dataclass
class Nested:
    days: dict[datetime.date, list[Camel | None]]


DAY = datetime.date(2030, 1, 2)
MOMENT = datetime.datetime(2030, 1, 2, 3, 4, 5, 6)
RENAMED = Renamed(**{"in": 1, "written": 2, "b": 3, "c": {"d": 4}})
VALUES = [
    (int, 2**70),
    (str, '{"x": 1}'),
    (Level, Level.LOW),
    (Decimal, Decimal("1.10")),
    (uuid.UUID, uuid.UUID(int=5)),
    (PurePosixPath, PurePosixPath("a/b")),
    (datetime.datetime, MOMENT.replace(tzinfo=datetime.UTC)),
    (datetime.timedelta, datetime.timedelta(microseconds=-1)),
    (ipaddress.IPv4Address, ipaddress.ip_address("192.0.2.1")),
    (ipaddress.IPv6Network, ipaddress.ip_network("2001:db8::/32")),
    (ipaddress.IPv4Interface, ipaddress.ip_interface("192.0.2.1/24")),
    (pydantic.HttpUrl, pydantic.HttpUrl("https://example.com/a")),
    (bytes, b"\xff\0"),
    (bytes, b"data:text/plain,a"),
    (tuple[int, frozenset[int]], (1, frozenset({2, 3}))),
    (Camel, Camel(userId=1)),
    (Blob, Blob(data=b"text", encoded="/wA=")),
    (Blob, Blob(data=b"\xff", encoded="/wA=")),
    (Blob, Blob(data=b"data:text/plain,a")),
    (Hidden, Hidden()),
    (Nested, Nested({DAY: [Camel(userId=1), None]})),
]
#: Only Python callers have these in another form than the one that the handler's schema describes.
PYTHON_VALUES = [(Renamed, RENAMED), (Aliased, Aliased(**{"from": "a"}))]
NUMPY_VALUES = [
    (list[list[float]], np.array([[0.5]], dtype="float32"), [[0.5]]),
    (int, np.uint64(2**63), 2**63),
    (bool, np.True_, True),
    (datetime.date, np.datetime64("2030-01-02"), DAY),
    (datetime.datetime, np.datetime64(MOMENT, "ns"), MOMENT),
    (list[datetime.datetime | None], np.array([MOMENT, None], "datetime64[ns]"), [MOMENT, None]),
    (datetime.timedelta, np.timedelta64(10**9, "ns"), datetime.timedelta(seconds=1)),
]
FORMS = {
    "plain": lambda annotation, value: (annotation, value),
    "optional": lambda annotation, value: (annotation | None, value),
    "nested": lambda annotation, value: (dict[str, list[annotation]], {"a": [value]}),
}


def receive(annotation, value, way):
    """Return what a handler gets for its parameter `x`."""
    received = []

    def handle(x):
        received.append(x)

    handle.__annotations__["x"] = annotation
    if way in ("call", "job", "whole"):
        with funker.testing.functions(f=funker.typed(handle)):
            if way == "job":
                funker.submit("f", x=value).result()
            else:
                funker.function("f")(value) if way == "whole" else funker.call("f", x=value)
    elif way == "tool":
        call = {"content_type": JSON, "is_tool": True}
        invoke(prepare_handler(funker.typed(handle)), call, split({"x": value})[0])
    elif way == "json":
        run(handle, split({"x": value})[0], query="")
    else:
        text = to_json_value(value)
        text = text if isinstance(text, str) else json.dumps(text)
        form = urlencode({"x": text})
        bodies = {"query": (b"", JSON), "form": (form.encode(), FORM)}
        body = bodies.get(way) or multipart(("x", text))
        run(handle, *body, query=form if way == "query" else "")
    return received[0]


@pytest.mark.parametrize(("annotation", "value"), VALUES + PYTHON_VALUES, ids=repr)
@pytest.mark.parametrize("form", FORMS)
def test_an_argument_arrives_equal(annotation, value, form):
    ways = ["call", "job"] + ["whole"] * (form == "plain")
    if (annotation, value) not in PYTHON_VALUES:
        ways += ["json", "tool", "query", "form", "multipart"]
    annotation, value = FORMS[form](annotation, value)
    assert {way: receive(annotation, value, way) for way in ways} == dict.fromkeys(ways, value)


def result_of(annotation, value, *, is_typed):
    def handle():
        return value

    handle.__annotations__["return"] = annotation
    with funker.testing.functions(f=funker.typed(handle) if is_typed else handle):
        return funker.call("f")


@pytest.mark.parametrize(("annotation", "value"), VALUES, ids=repr)
@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("is_typed", [True, False])
def test_a_result_is_an_equal_argument_of_the_next_call(annotation, value, form, is_typed):
    annotation, value = FORMS[form](annotation, value)
    assert receive(annotation, result_of(annotation, value, is_typed=is_typed), "call") == value


@pytest.mark.parametrize(("annotation", "value", "expected"), NUMPY_VALUES, ids=repr)
def test_a_numpy_value_arrives_as_its_python_value(annotation, value, expected):
    assert receive(annotation, value, "call") == expected
    for is_typed in (True, False):
        result = result_of(annotation, value, is_typed=is_typed)
        assert TypeAdapter(annotation).validate_python(result) == expected


def test_nanoseconds_stay_in_a_result():
    moment = "2030-01-02T00:00:00.000000001"
    assert result_of(Any, np.datetime64(moment), is_typed=False) == moment


UNSENDABLE = [
    (float, math.nan),
    (dict, {"a": math.nan}),
    (Measure, Measure(value=math.inf)),
    (list[float], np.array([math.nan])),
    (datetime.timedelta, np.timedelta64(1, "ns")),
]


@pytest.mark.parametrize(
    ("annotation", "value"),
    [*UNSENDABLE, (Login, Login(password="a"))],
    ids=repr,
)
def test_an_argument_that_would_change_is_refused(annotation, value):
    with pytest.raises(TypeError, match="the arguments can't be sent"):
        receive(annotation, value, "call")


def test_an_excluded_field_with_a_value_is_refused():
    with pytest.raises(TypeError, match=r"Hidden.note has `exclude=True`.*model_dump\(\)"):
        receive(list[Hidden], [Hidden(note="a")], "call")


@pytest.mark.parametrize(("annotation", "value"), UNSENDABLE, ids=repr)
@pytest.mark.parametrize("is_typed", [True, False])
def test_a_result_that_would_change_is_refused(annotation, value, is_typed):
    with pytest.raises(funker.FunctionError, match="result"):
        result_of(annotation, value, is_typed=is_typed)


@pytest.mark.parametrize(
    ("sent", "expected"),
    [("/wA=", b"\xff\0"), ("data:image/png;base64,/wA=", b"\xff\0"), (b"\xff\0", b"\xff\0")],
)
def test_base64_bytes_are_decoded_once(sent, expected):
    assert receive(Base64Bytes, sent, "call") == expected


# Mistakes


def text(name: str, count: int = 1):
    return name


def anything(name, count: int = 1):
    return name


def data(name: bytes, count: int = 1):
    return name


def file(name: BinaryIO, count: int = 1):
    return name.read()


def with_request(request, name: str, count: int = 1):
    return name


class Person(BaseModel):
    name: str


def model(person: Person, count: int = 1):
    return person.name


def two(name: str, age: int, count: int = 1):
    return name


MISTAKES = {
    "missing in JSON": b'{"count": 2}',
    "misspelt in JSON": b'{"nmae": "Ada"}',
    "missing in a form": b"count=2",
    "misspelt in a form": b"nmae=Ada&count=2",
    "truncated JSON": b'{"name": "Ada"',
    "trailing comma": b'\xef\xbb\xbf {"name": "Ada",}',
    "single quotes": b"{'name': 'Ada'}",
    "quotes eaten by a shell": b"'{name:Ada}'",
}


@pytest.mark.parametrize("handler", [text, anything, data, file, with_request, model, two])
@pytest.mark.parametrize("content_type", [JSON, FORM, TEXT, BYTES, "multipart/form-data"])
def test_a_mistake_gets_status_400(handler, content_type):
    mistakes = dict(MISTAKES)
    if content_type not in (JSON, FORM):
        mistakes |= {"JSON": b'{"name": "Ada"}', "form": b"name=Ada"}
    for mistake, body in mistakes.items():
        if content_type == BYTES and handler in (data, file):  # declared as the file's content
            assert run(handler, body, content_type, query="") == body.decode()
            continue
        with pytest.raises(Exception) as caught:  # noqa: PT011 - any error with this code
            pytest.fail(f"{mistake}: ran with {run(handler, body, content_type, query='')}")
        assert describe(caught.value).get("code") == "bad_request", mistake


@pytest.mark.parametrize("handler", [text, data, file, model])
@pytest.mark.parametrize("fields", [{}, {"count": 2}, {"nmae": "Ada"}])
def test_a_missing_field_is_refused_in_uploads_and_from_python(handler, fields):
    with funker.testing.functions(f=funker.typed(handler)), pytest.raises(funker.BadRequest):
        funker.call("f", **fields)
    with pytest.raises(InvalidArguments, match="is missing"):
        run(handler, *multipart(*((name, str(value)) for name, value in fields.items())), query="")


@pytest.mark.parametrize("handler", [text, data, file])
@pytest.mark.parametrize(
    ("body", "content_type"),
    [
        (b"hello world", FORM),
        (b"a=b", FORM),
        (b'{"a": "b"}', FORM),
        (b'{"name": "Ada", "born": 1815}', TEXT),
        (b'{"name": "Ada"}\n{"name": "Bob"}\n', "application/x-ndjson"),
        (b'{"name": "Ada"}\r\n{"name": "Bob"}\r\n', TEXT),
        (b"name=Ada\nborn=1815\n", TEXT),
    ],
)
def test_a_document_is_still_the_value_of_the_parameter(handler, body, content_type):
    assert run(handler, body, content_type, query="") == body.decode()


class Filter(BaseModel):
    folder: str = "all"


def delete(filter: Filter):
    return filter.folder


def refund(request, cents: int, dry_run: bool = False, tags: list[str] | None = None):
    return repr(tags)


def call_tool(handler, arguments):
    call = {"content_type": JSON, "is_tool": True}
    return invoke(prepare_handler(funker.typed(handler)), call, split(arguments)[0])[1].decode()


@pytest.mark.parametrize(
    ("handler", "arguments", "name"),
    [
        (delete, {"filters": {"folder": "spam"}}, "filters"),
        (delete, {"filter": {"foldr": "spam"}}, "filter.foldr"),
        (delete, {"filter": '{"foldr": "spam"}'}, "filter.foldr"),
        (refund, {"cents": 900, "dryrun": True}, "dryrun"),
    ],
)
def test_a_tool_call_with_an_unknown_field_is_refused(handler, arguments, name):
    with pytest.raises(InvalidArguments, match=f": {name} is unknown"):
        call_tool(handler, arguments)


def test_a_tool_call_may_have_a_model_at_the_top_level_or_as_text():
    assert call_tool(delete, {"folder": "spam"}) == "spam"
    assert call_tool(delete, {"filter": '{"folder": "spam"}'}) == "spam"
    assert call_tool(refund, {"cents": 1, "tags": '["a"]'}) == "['a']"
