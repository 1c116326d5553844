"""A typed handler gets the values that it declares, however the call carries them."""

import dataclasses
import datetime
import enum
import functools
import json
import sqlite3
import subprocess
import sys
import types
import uuid
from decimal import Decimal
from typing import Annotated, Any, BinaryIO, Literal
from urllib.parse import urlencode

import pytest
from pydantic import Base64Bytes, BaseModel, Field

import funker
import funker.testing
from funker.protocol.messages import BYTES, JSON, TEXT
from funker_runtime.codec.arguments import FORM
from funker_runtime.codec.error_report import describe
from funker_runtime.codec.errors import InvalidArguments, UnsupportedSignature
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.validation.typed_parameters import TypedParameters
from funker_runtime.sdk.wrapping import prepare_handler

DAY = datetime.date(2030, 1, 2)
ID = uuid.UUID(int=5)


class Level(enum.Enum):
    LOW = "low"
    HIGH = "high"


class Rank(enum.Enum):
    FIRST = 1


@dataclasses.dataclass
class Place:
    city: str
    zip: str = ""


class Attachment(BaseModel):
    name: str
    data: bytes


class Item(BaseModel):
    item: str
    count: int = 1


def run(handler, body=b"", content_type=JSON, *, query=None):
    """Return the handler's result. With a `query`, the call is an HTTP request."""
    call = {"content_type": content_type}
    if query is not None:
        call["http"] = {"method": "POST", "path": "", "query": query, "headers": []}
    body = body if isinstance(body, bytes) else json.dumps(body).encode()
    return invoke(prepare_handler(funker.typed(handler)), call, body)[1].decode()


def taking(annotation):
    def handle(x, other: int = 0):
        return repr(x)

    handle.__annotations__["x"] = annotation
    return handle


def multipart(*fields):
    parts = [
        b"--b\r\ncontent-disposition: form-data; name=%s%s\r\n\r\n%s\r\n"
        % (name.encode(), b'; filename="a.bin"' * isinstance(data, bytes), _bytes(data))
        for name, data in fields
    ]
    return b"".join(parts) + b"--b--\r\n", "multipart/form-data; boundary=b"


def _bytes(data):
    return data if isinstance(data, bytes) else data.encode()


#: An annotation, the texts of its field in a query or form, and the value.
TEXTS = [
    (str, ["1.10"], "1.10"),
    (str, ['"a"'], '"a"'),
    (str, [""], ""),
    (str | None, ["null"], "null"),
    (int, ["007"], 7),
    (float, ["1"], 1.0),
    (bool, ["on"], True),
    (int | None, ["null"], None),
    (int | str, ["7"], "7"),
    (Any, ["[1]"], [1]),
    (Level, ["high"], Level.HIGH),
    (Rank, ["1"], Rank.FIRST),
    (Literal[1, "2"], ["1"], 1),
    (Literal[1, "2"], ["2"], "2"),
    (datetime.date, ["2030-01-02"], DAY),
    (datetime.timedelta, ["P1DT0.5S"], datetime.timedelta(days=1, seconds=0.5)),
    (Decimal, ["1.10"], Decimal("1.10")),
    (uuid.UUID, [str(ID)], ID),
    (bytes, ["data:image/png;base64,/wA="], b"\xff\0"),
    (bytes, ["data:image/png;base64,/wA"], b"\xff\0"),
    (bytes, ["data:text/plain,a%20b"], b"a b"),
    (bytes, ["data: a, b"], b"data: a, b"),
    (list[str], ["1.10"], ["1.10"]),
    (list[str], ["1.10", "true"], ["1.10", "true"]),
    (list[int], ["[1,2]"], [1, 2]),
    (set[Level] | None, ["low"], {Level.LOW}),
    (tuple[str, int], ["1", "2"], ("1", 2)),
    (dict[datetime.date, int] | None, ['{"2030-01-02":1}'], {DAY: 1}),
    (Place, ['{"city":"Oslo"}'], Place("Oslo")),
    (list[Attachment], ['[{"name":"a","data":"hi"}]'], [Attachment(name="a", data=b"hi")]),
]


@pytest.mark.parametrize(("annotation", "texts", "value"), TEXTS, ids=repr)
@pytest.mark.parametrize("way", ["query", "form", "multipart", "python"])
def test_an_argument_has_its_declared_type(way, annotation, texts, value):
    handler = taking(annotation)
    fields = [("x", text) for text in texts]
    if way == "query":
        result = run(handler, query=urlencode([*fields, ("utm_source", "mail")]))
    elif way == "form":
        result = run(handler, urlencode([*fields, ("csrf", "1")]).encode(), FORM, query="")
    elif way == "multipart":
        result = run(handler, *multipart(*fields), query="")
    else:
        with funker.testing.functions(f=funker.typed(handler)):
            result = funker.call("f", x=value)
    assert result == repr(value)


@pytest.mark.parametrize("annotation", [int, datetime.date | None, Level, list[int], bool | None])
def test_a_blank_input_of_a_form_means_the_default(annotation):
    def handle(x=5):
        return repr(x)

    handle.__annotations__["x"] = annotation
    assert run(handle, b"x=", FORM, query="") == "5"


def test_the_error_names_each_field_but_no_value():
    def handle(place: Place, levels: list[Level], code: str, count: int):
        raise AssertionError("has run")

    with pytest.raises(InvalidArguments) as caught:
        run(handle, {"place": {}, "levels": ["low", "s3cret"], "code": 7, "more": 1})
    report = describe(caught.value)
    assert (report["code"], report["invalid_arguments"]) == ("bad_request", True)
    assert report["message"].removeprefix("invalid arguments: ").split("; ") == [
        "place.city is missing",
        "levels[1]: Input should be 'low' or 'high'",
        "code: Input should be a valid string (in JSON, text needs double quotes)",
        "count is missing",
        "more is unknown (the function takes place, levels, code, count)",
    ]


def test_the_error_for_a_long_list_is_short():
    with pytest.raises(InvalidArguments, match=r"x\[9\]: [^;]*; and 990 more$"):
        run(taking(list[int]), {"x": ["a"] * 1000})


def test_a_validation_error_within_the_handler_is_its_own_failure():
    def handle(x: int):
        Item(item=x)

    with pytest.raises(ValueError, match="Item") as caught:
        run(handle, {"x": 1})
    assert describe(caught.value).keys().isdisjoint({"code", "invalid_arguments"})


@pytest.mark.parametrize(
    ("body", "content_type", "query"),
    [
        ({"x": {"city": "Oslo", "zip": "0150"}}, JSON, None),
        ({"city": "Oslo", "zip": "0150"}, JSON, None),
        (b"city=Oslo&zip=0150&submit=Send", FORM, ""),
        (b'{"city": "Oslo", "zip": "0150"}', FORM, ""),
        (b"", FORM, "city=Oslo&zip=0150&fbclid=1"),
        (*multipart(("city", "Oslo"), ("zip", "0150")), ""),
    ],
)
def test_the_fields_of_the_only_required_model_may_be_at_the_top_level(body, content_type, query):
    assert run(taking(Place), body, content_type, query=query) == repr(Place("Oslo", "0150"))


@pytest.mark.parametrize("query", [None, "city=Oslo&other=2"])
def test_other_parameters_may_stand_beside_the_fields_of_the_model(query):
    def handle(place: Place, other: int = 0):
        return f"{place.city} {other}"

    assert run(handle, b"" if query else {"city": "Oslo", "other": 2}, query=query) == "Oslo 2"


@pytest.mark.parametrize("body", [{"item": "tea"}, {"item": {"item": "tea"}}])
def test_a_model_may_have_a_field_with_the_name_of_its_parameter(body):
    def handle(item: Item):
        return item.item

    assert run(handle, body) == "tea"


def test_the_query_adds_to_the_body():
    def handle(place: Place, dry: bool = False, note: str = ""):
        return repr((place.city, dry, note))

    body = {"place": {"city": "Oslo"}, "note": "body"}
    assert run(handle, body, query="dry=1&note=query&utm_source=a") == "('Oslo', True, 'body')"


@pytest.mark.parametrize(
    ("annotation", "body", "content_type", "value"),
    [
        (str, "grüß".encode(), TEXT, "grüß"),
        (bytes, b"\xff", BYTES, b"\xff"),
        (list[Level], b'["low"]', JSON, [Level.LOW]),
        (datetime.date, b'"2030-01-02"', JSON, DAY),
        (dict, b'{"a": 1}', JSON, {"a": 1}),
    ],
)
def test_a_body_without_names_goes_to_the_first_parameter(annotation, body, content_type, value):
    assert run(taking(annotation), body, content_type, query="") == repr(value)


def test_uploads_keep_their_names():
    def handle(title: str, photos: list[bytes], cover: bytes | None = None):
        return repr((title, [(photo.name, len(photo)) for photo in photos], cover))

    form = multipart(("title", "1.0"), ("photos", b"\xff\0"))
    assert run(handle, *form, query="") == "('1.0', [('a.bin', 2)], None)"


@pytest.mark.parametrize(
    ("body", "content_type", "query"),
    [
        (b"\xff\0", BYTES, "level=high"),
        (*multipart(("file", b"\xff\0"), ("level", "high")), ""),
        ({"file": "data:;base64,/wA=", "level": "high"}, JSON, None),
    ],
)
def test_a_file_parameter_gets_an_open_file(body, content_type, query):
    def handle(file: BinaryIO, level: Level):
        return repr((file.read(), level.value))

    assert run(handle, body, content_type, query=query) == repr((b"\xff\0", "high"))


def test_all_kinds_of_parameters_are_passed():
    async def handle(request, day: datetime.date, /, *, to: Annotated[int, Field(alias="to-do")]):
        return repr((request.method, day, to))

    def rest(**levels: Level):
        return repr(levels)

    assert run(handle, query="day=2030-01-02&to-do=1") == repr(("POST", DAY, 1))
    assert run(rest, query="a=low") == repr({"a": Level.LOW})


@pytest.mark.parametrize("is_outermost", [True, False])
def test_other_decorators_see_the_converted_values(is_outermost):
    def logged(function):
        @functools.wraps(function)
        def wrapper(**arguments):
            return f"{arguments} {function(**arguments)}"

        return wrapper

    inner = taking(Rank)
    handler = funker.typed(logged(inner)) if is_outermost else logged(funker.typed(inner))
    _, body = invoke(prepare_handler(handler), {"content_type": JSON}, b'{"x": 1}')
    assert body == b"{'x': <Rank.FIRST: 1>, 'other': 0} <Rank.FIRST: 1>"


@pytest.mark.parametrize(
    ("annotation", "message"),
    [(sqlite3.Connection, "can't validate the parameter x: "), ("Missing", "annotation of x")],
)
def test_an_unusable_annotation_fails_when_the_handler_is_loaded(annotation, message):
    with pytest.raises(UnsupportedSignature, match=message):
        prepare_handler(funker.typed(taking(annotation)))


def test_a_job_in_a_test_gets_converted_arguments():
    @funker.typed
    def handle(day: datetime.date):
        return {"next": funker.step("add", lambda: day + datetime.timedelta(1))}

    assert funker.testing.job(handle, day=DAY).value == {"next": DAY + datetime.timedelta(1)}
    with pytest.raises(funker.BadRequest, match="day: Input should be a valid date"):
        funker.testing.job(handle, day="soon")


def test_an_untyped_handler_loads_no_pydantic():
    code = (
        "import sys, funker; from funker_runtime.sdk.wrapping import prepare_handler\n"
        "def handle(x: int): ...\n"
        "prepare_handler(handle); print([name for name in sys.modules if 'pydantic' in name])"
    )
    assert subprocess.check_output([sys.executable, "-c", code]) == b"[]\n"


@pytest.mark.parametrize(
    ("body", "content_type", "query", "expected"),
    [
        ({"title": "Hi"}, JSON, None, ("Hi", None)),
        ({}, JSON, None, ("", None)),
        (b"title=Hi", FORM, "", ("Hi", None)),
        (b"", FORM, "title=Hi", ("Hi", None)),
        (*multipart(("title", "Hi")), "", ("Hi", None)),
        ({"title": "Hi", "file": None}, JSON, None, ("Hi", None)),
        (b"a=b", FORM, "title=Hi", ("Hi", b"a=b")),
        (b'{"a": 1}', JSON, "", ("", b'{"a": 1}')),
    ],
)
def test_an_optional_file_does_not_take_the_other_arguments(body, content_type, query, expected):
    def handle(title: str = "", file: BinaryIO | None = None):
        return repr((title, file and file.read()))

    assert run(handle, body, content_type, query=query) == repr(expected)


def test_the_query_adds_to_the_fields_of_a_model():
    result = run(taking(Place), {"city": "Oslo"}, query="zip=0150&city=Rome&utm_source=a")
    assert result == repr(Place("Oslo", "0150"))


@pytest.mark.parametrize("query", [None, ""])
def test_a_model_with_only_defaults_needs_no_arguments(query):
    class Page(BaseModel):
        limit: int = 10

    assert run(taking(Page), query=query) == "Page(limit=10)"


@pytest.mark.parametrize(
    ("annotation", "body", "content_type", "query", "message"),
    [
        (Place, {"city": "Oslo", "ohter": 1}, JSON, None, "ohter is unknown"),
        (bool, b"", FORM, "x", "x: Input should be a valid boolean"),
        (bytes, *multipart(("other", "1")), "", "x is missing"),
        (bytes, {"x": "data:image/png;base64,a!"}, JSON, None, "x: a data URL isn't valid base64"),
    ],
)
def test_input_that_would_be_lost_is_refused(annotation, body, content_type, query, message):
    with pytest.raises(InvalidArguments, match=message):
        run(taking(annotation), body, content_type, query=query)


def test_base64_bytes_from_python_are_decoded_once():
    with funker.testing.functions(f=funker.typed(taking(Base64Bytes))):
        assert funker.call("f", x=b"aGk=") == "b'hi'"


def test_a_request_with_another_annotation_is_an_ordinary_argument():
    def model(request: Place):
        return request.city

    def optional(request: funker.Request | None = None):
        return request.method

    assert run(model, {"city": "Oslo"}, query="") == "Oslo"
    assert run(optional, query="") == "POST"


@pytest.mark.parametrize("name", ["Header", "Depends"])
def test_a_marker_that_only_fastapi_can_fill_in_is_refused(name):
    marker = types.new_class(name, exec_body=lambda body: body.update(__module__="fastapi.params"))
    with pytest.raises(UnsupportedSignature, match=f"x uses FastAPI's {name}"):
        prepare_handler(funker.typed(taking(Annotated[str, marker()] | None)))


def test_a_text_in_annotated_describes_the_parameter():
    schema = TypedParameters(taking(Annotated[int, "A count", Field(ge=1)])).schema
    assert schema["properties"]["x"] == {"description": "A count", "minimum": 1, "type": "integer"}
