"""The caller of a typed handler gets what the return annotation declares, and no more."""

import dataclasses
import datetime
import functools
import io
import json
import sqlite3
import types
from collections.abc import AsyncIterator, Iterable, Iterator
from decimal import Decimal
from typing import Annotated, Any, BinaryIO, Literal

import numpy as np
import pytest
from pydantic import (
    AfterValidator,
    Base64Bytes,
    BaseModel,
    Field,
    PlainSerializer,
    field_serializer,
)
from starlette.exceptions import HTTPException
from starlette.responses import JSONResponse, RedirectResponse, StreamingResponse
from typing_extensions import TypedDict

import funker
import funker.testing
from funker.protocol.messages import BYTES, JSON, TEXT
from funker_runtime.codec.error_report import describe
from funker_runtime.codec.errors import InvalidResult, UnsupportedSignature
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.validation.result_type import ResultType
from funker_runtime.sdk.wrapping import prepare_handler


class Member(BaseModel):
    name: str


class Stored(Member):
    secret: str


class Team(BaseModel):
    lead: Member | None = Field(None, alias="teamLead")


class Other(BaseModel):
    code: int


@dataclasses.dataclass
class Plain:
    name: str


@dataclasses.dataclass
class StoredPlain(Plain):
    secret: str


class Keys(TypedDict):
    name: str


class Card(BaseModel):
    number: str
    photo: bytes

    @field_serializer("number", when_used="json")
    def mask(self, _) -> str:
        return "****"


class Signed(BaseModel):
    photo: bytes = b"\xff"
    signature: Base64Bytes = b"hi"


ADA = {"name": "Ada"}
ROW = {"name": "Ada", "secret": "s3cret"}
STORED = Stored(**ROW)


def returning(annotation, value):
    def handle():
        return value() if callable(value) else value

    handle.__annotations__["return"] = annotation
    return handle


def run(handler, arguments=b"{}"):
    return invoke(prepare_handler(handler), {"content_type": JSON}, arguments)


async def later():
    return STORED


async def members():
    yield STORED


#: An annotation, a result with a field too many, and what the annotation declares of it.
LEAKS = [
    (Member, STORED, ADA),
    (Member, ROW, ADA),
    (Member, later, ADA),
    (Other | Member | None, STORED, ADA),
    (list[Member], [STORED, ROW], [ADA, ADA]),
    (dict[str, Member], {"a": STORED}, {"a": ADA}),
    (Team, {"teamLead": STORED}, {"teamLead": ADA}),
    (Plain, StoredPlain(**ROW), ADA),
    (Keys, ROW, ADA),
    (Member | funker.Response, funker.Response(STORED, status=201), ADA),
    (Iterator[Member], lambda: iter([STORED, ROW]), [ADA, ADA]),
    (AsyncIterator[Member], members, [ADA]),
]


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        *LEAKS,
        (Member, types.SimpleNamespace(**ROW), ADA),
        (Team, {"lead": ROW}, {"teamLead": ADA}),
        (Iterable[Member], [STORED], [ADA]),
        (Iterator[datetime.date], lambda: iter(["2030-01-02"]), ["2030-01-02"]),
        (list[float], np.array([0.5], dtype="float32"), [0.5]),
        (dict, {"a": np.arange(2)}, {"a": [0, 1]}),
        (Member, funker.Response({"error": "no"}, status=404), {"error": "no"}),
        (Any, ROW, ROW),
    ],
)
def test_the_result_has_only_the_declared_fields(annotation, value, expected):
    assert json.loads(run(funker.typed(returning(annotation, value)))[1]) == expected


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (Decimal, "1.10", Decimal("1.10")),
        (tuple[int, datetime.date], ["1", "2030-01-02"], (1, datetime.date(2030, 1, 2))),
        (dict[int, Member], {17: STORED}, {17: ADA}),
        (dict[str, set[bytes]], {"a": {b"\xff"}}, {"a": {b"\xff"}}),
        (list[bytes], [b"text"], [b"text"]),
        (set[datetime.timedelta], ["P400DT1H"], {datetime.timedelta(400, 3600)}),
        (list[Annotated[Decimal, PlainSerializer(lambda _: "***")]], [Decimal(1)], ["***"]),
        (Annotated[list[Decimal], PlainSerializer(lambda _: "***")], [Decimal(1)], "***"),
    ],
)
def test_a_result_keeps_its_standard_types_unless_a_serializer_masks_them(
    annotation, value, expected
):
    with funker.testing.functions(f=funker.typed(returning(annotation, value))):
        assert repr(funker.call("f")) == repr(expected)


def test_other_callers_get_the_text_of_pydantic_for_standard_types():
    annotation = tuple[datetime.datetime, datetime.timedelta, bytes]
    _, body = run(funker.typed(returning(annotation, ["2030-01-02T03:04Z", 3600, b"text"])))
    assert json.loads(body) == ["2030-01-02T03:04:00Z", "PT1H", "text"]


@pytest.mark.parametrize("annotation", [sqlite3.Connection, "Missing", np.ndarray])
def test_an_annotation_that_cannot_be_applied_is_refused(annotation):
    with pytest.raises(UnsupportedSignature, match=r"validate the result|annotation of return"):
        prepare_handler(funker.typed(returning(annotation, 1)))


@pytest.mark.parametrize(
    ("annotation", "value", "problem"),
    [
        (Member, {"secret": "s3cret"}, "name is missing"),
        (Member, None, "Input should be"),
        (None, ROW, "Input should be None"),
        (list[int], ["s3cret"], r"\[0\]: Input should be a valid integer"),
        (Other, Other.model_construct(code=ROW), "wrong type"),
        (dict[str, int], {"s3cret": "x"}, r"\*: Input should be a valid integer"),
        (Annotated[str, AfterValidator(int)], "s3cret", "the value is refused"),
        (Card, Card(number="s3cret", photo=b"\xff"), "Declare binary fields as `Base64Bytes`"),
        (Member, lambda: StreamingResponse(iter(())), "Return a `funker.Response`"),
        (Iterator[Member], ROW, "declares a stream"),
        (Iterator[Other], lambda: iter([ROW]), "code is missing"),
    ],
)
def test_an_invalid_result_is_the_functions_failure(annotation, value, problem):
    with pytest.raises(InvalidResult, match=problem) as caught:
        run(funker.typed(returning(annotation, value)))
    report = describe(caught.value)
    assert (report["permanent"], "code" in report, "s3cret" in str(report)) == (True, False, False)


@pytest.mark.parametrize(
    ("annotation", "value", "kind", "content_type", "body"),
    [
        (str, "a", "text", TEXT, b"a"),
        (str, "<h1>a</h1>", "text", TEXT, b"<h1>a</h1>"),
        (bytes, b"\xff", "bytes", BYTES, b"\xff"),
        (str | None, "a", "json", JSON, b'"a"'),
        (Literal["a"], "a", "json", JSON, b'"a"'),
        (None, None, "json", JSON, b"null"),
        (bytes | None, b"\xff", "", BYTES, b"\xff"),
        (Iterator[str], lambda: iter("ab"), "text", TEXT, b"ab"),
        (Iterator[int], lambda: iter([1]), "items", JSON, b"[1]"),
        (BinaryIO, lambda: io.BytesIO(b"a"), "bytes", BYTES, b"a"),
        (funker.Response, funker.Response("a"), "", TEXT, b"a"),
    ],
)
def test_the_content_type_is_the_described_one(annotation, value, kind, content_type, body):
    handler = funker.typed(returning(annotation, value))
    head, sent = run(handler)
    assert (ResultType(handler).kind, head["content_type"], sent) == (kind, content_type, body)


def test_no_content_of_a_bytes_field_turns_a_mask_off():
    def sent(photo):
        card = Card(number="s3cret", photo=photo)
        return json.loads(run(funker.typed(returning(Card, card)))[1])

    assert sent(b"text")["number"] == sent(b"data:,a")["number"] == "****"
    assert sent(b"data:,a")["photo"].endswith(";base64,ZGF0YTosYQ==")
    with pytest.raises(TypeError, match="Base64Bytes"):
        sent(b"\xff")


def test_base64_beside_binary_data_is_encoded_once():
    _, body = run(funker.typed(returning(Signed, Signed())))
    assert json.loads(body)["signature"] == "aGk="


@pytest.mark.parametrize("annotation", [Team, JSONResponse, Any])
def test_a_response_of_starlette_keeps_its_status_headers_and_body(annotation):
    def sent(response):
        return run(funker.typed(returning(annotation, lambda: response)))

    head, body = sent(JSONResponse({"a": 1}, status_code=402))
    assert (head["http"]["status"], head["content_type"], body) == (402, JSON, b'{"a":1}')
    head, _ = sent(RedirectResponse("/login"))
    assert head["http"] == {"status": 307, "headers": [("location", "/login")]}


def raising(error, handler_kind):
    def fail():
        raise error

    async def in_coroutine():
        fail()

    def in_generator():
        yield fail()

    def in_step():
        funker.step("check", fail)

    return {"plain": fail, "async": in_coroutine, "stream": in_generator, "step": in_step}[
        handler_kind
    ]


@pytest.mark.parametrize("handler_kind", ["plain", "async", "stream", "step"])
def test_an_http_exception_is_a_caller_error_only_in_a_typed_handler(handler_kind):
    error = HTTPException(409, "taken", headers={"X-Id": "7"})
    typed = funker.typed(raising(error, handler_kind))
    with funker.testing.functions(new=typed, old=raising(error, handler_kind)):
        with pytest.raises(funker.CallerError, match=r"^taken$") as caught:
            funker.call("new")
        assert (caught.value.status, [*map(tuple, caught.value.headers)]) == (409, [("X-Id", "7")])
        with pytest.raises(funker.FunctionError) as caught:
            funker.call("old")
        assert caught.value.status == 500


def test_an_http_exception_of_the_server_stays_a_failure():
    with pytest.raises(HTTPException):
        run(funker.typed(raising(HTTPException(503), "plain")))


def careless(function):
    def wrapper(*args, **kwargs):
        kwargs.pop("token", None)
        return function(*args, database="db", **kwargs)

    return wrapper


def plan(database: sqlite3.Connection, day: datetime.date) -> Member:
    return {"name": f"{database} {day.year}", "secret": "s3cret"}


def copy_of(function):
    copy = types.FunctionType(function.__code__, {**globals()})
    copy.__annotations__ = function.__annotations__
    return copy


@pytest.mark.parametrize("is_outermost", [True, False])
@pytest.mark.parametrize(
    "wrap",
    [careless, lambda f: functools.partial(f, "db"), lambda f: functools.partial(f, database="db")],
)
def test_a_wrapper_without_wraps_leaves_conversion_and_filtering_on(wrap, is_outermost):
    typed = funker.typed
    function = copy_of(plan)
    handler = typed(wrap(function)) if is_outermost else wrap(typed(function))
    function.__globals__["plan"] = handler
    token = {"token": "t"} if wrap is careless else {}
    with funker.testing.functions(f=handler):
        assert funker.call("f", day="2030-01-02", **token) == {"name": "db 2030"}
        with pytest.raises(funker.BadRequest, match="day: "):
            funker.call("f", day="soon")


def test_a_wrapper_that_would_hide_the_decorator_is_refused():
    function = funker.typed(copy_of(plan))

    def wrapper(day):
        return function("db", day)

    function.__globals__["plan"] = wrapper
    with pytest.raises(UnsupportedSignature, match=r"Add `@functools\.wraps`"):
        prepare_handler(wrapper)
