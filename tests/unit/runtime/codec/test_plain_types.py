"""Each annotation, text and entrance, compared with FastAPI's recorded results for the query."""

from __future__ import annotations

import json
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import BinaryIO
from urllib.parse import urlencode
from uuid import UUID

import pytest

from funker.cli.call_body import from_arguments
from funker.client.call_encoding import encode_arguments
from funker.protocol.messages import JSON, TEXT
from funker_runtime.codec.arguments import FORM
from funker_runtime.codec.errors import InvalidArguments
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.wrapping import prepare_handler

#: For each annotation, the `repr` of the argument for each list of texts. None stands for 422.
FASTAPI = json.loads(Path(__file__).with_name("fastapi_queries.json").read_text())


def http(content_type, body, query=""):
    request = {"method": "POST", "path": "/", "query": query, "headers": []}
    return {"content_type": content_type, "http": request}, body.encode()


def multipart(texts):
    part = '--b\r\nContent-Disposition: form-data; name="x"\r\n\r\n{}\r\n'
    return http("multipart/form-data; boundary=b", "".join(map(part.format, texts)) + "--b--")


def command_line(texts):
    payload = from_arguments([f"x={text}" for text in texts])
    return {"content_type": payload.content_type}, payload.body


def python(value):
    content_type, body = encode_arguments({"x": value})
    return {"content_type": content_type}, body


def encoded(texts):
    return urlencode({"x": texts}, doseq=True)


ENTRANCES = {
    "query": lambda texts: http(JSON, "", encoded(texts)),
    "form": lambda texts: http(FORM, encoded(texts)),
    "multipart": multipart,
    "command line": command_line,
}


def received(parameters, call, body):
    names = {cls.__name__: cls for cls in (BinaryIO, Decimal, date, timedelta)}
    exec(f"def handle({parameters}): return repr(x)", names)
    try:
        return invoke(prepare_handler(names["handle"]), call, body)[1].decode()
    except InvalidArguments:
        return None


@pytest.mark.parametrize("signature", ["x: {}", "request, x: {} = None"])
@pytest.mark.parametrize("entrance", ENTRANCES)
@pytest.mark.parametrize("annotation", FASTAPI["results"])
def test_text_is_converted_as_in_fastapi(annotation, entrance, signature):
    for texts, in_fastapi in zip(FASTAPI["texts"], FASTAPI["results"][annotation], strict=True):
        if len(texts) > 1 and entrance == "command line":  # it refuses a repeated name
            continue
        expected = in_fastapi
        is_blank = texts == [""] and "bool" not in annotation and "str" not in annotation
        if is_blank and "= None" in signature and entrance != "command line":
            expected = "None"  # as FastAPI reads a form
        elif expected and "float" in annotation and texts[-1].strip() in ("0", "1", "2", "8"):
            expected = expected.replace(".0", "")  # an integer stays as it is
        assert received(signature.format(annotation), *ENTRANCES[entrance](texts)) == expected, (
            texts
        )


@pytest.mark.parametrize("entrance", ENTRANCES)
@pytest.mark.parametrize(
    ("annotation", "text"),
    [
        ("list[int]", "[1,2]"),
        ("list[str]", '["a"]'),
        ("list[bool]", "[false]"),
        ("bool | None", "null"),
        ("list[int] | None", "null"),
        ("int | str", "1"),
    ],
)
def test_json_of_the_annotated_type_stays(annotation, text, entrance):
    assert received(f"x: {annotation}", *ENTRANCES[entrance]([text])) == repr(json.loads(text))


@pytest.mark.parametrize(
    ("annotation", "call", "expected"),
    [
        ("bool", http(JSON, '{"x": "False"}'), "False"),
        ("int", ({"content_type": JSON}, b'{"x": "08"}'), "8"),
        ("int", ({"content_type": JSON}, b"2.0"), "2"),
        ("int", ({"content_type": TEXT}, b"08"), "8"),
        ("bool", http(TEXT, "False\n"), "False"),
        ("int", http(FORM, "08"), "8"),
        ("str", command_line(['"1"']), "'1'"),
        ("str", http(FORM, "[1]"), "'[1]'"),
        ("bytes", http(FORM, "[1]"), "b'[1]'"),
        ("float", python(1), "1"),
        ("float", python(Decimal("1.5")), "1.5"),
        ("str", python(7), "'7'"),
        ("str", python(UUID(int=1)), repr(str(UUID(int=1)))),
        ("list[int]", python(("1", 2)), "[1, 2]"),
        ("tuple[int, ...]", http(JSON, '{"x": ["1"]}'), "(1,)"),
        ("tuple[int, str]", python(("1", 2)), "(1, '2')"),
        ("set[str]", http(JSON, "", "x=a"), "{'a'}"),
        ("dict[int, Decimal]", http(JSON, '{"x": {"17": "9.90"}}'), "{17: Decimal('9.90')}"),
        ("Decimal", http(JSON, "", "x=1.10"), "Decimal('1.10')"),
        ("Decimal", command_line(["1.10"]), "Decimal('1.10')"),
        ("date", http(FORM, "x=2030-01-02"), "datetime.date(2030, 1, 2)"),
        ("timedelta", http(FORM, "x=PT1M"), "datetime.timedelta(seconds=60)"),
        ("bytes", http(JSON, '{"x": "data:image/png;base64,/w=="}'), "b'\\xff'"),
        ("int = None", python(None), "None"),
        ("int", http(TEXT, "many"), None),
        ("int", http(JSON, "", "x=1,5"), None),
        ("int", python(1.5), None),
        ("int", http(JSON, '{"x": 9007199254740993.0}'), None),
        ("tuple[int, str]", python(["x", "2"]), None),
        ("tuple[int, str]", python((1, "2", 3)), None),
        ("int", python(True), None),
        ("int", python(None), None),
        ("int", python([1]), None),
        ("bool", python(2), None),
        ("str", python(1.1), None),
        ("str", python(b"\xff"), None),
        ("list[str]", python("ab"), None),
        ("list", python({"a": 1}), None),
        ("dict", python([1]), None),
        ("dict[int, int]", python({"1": 1, "01": 2}), None),
        ("Decimal", python("NaN"), None),
        ("date", python("2030-01-02T10:00"), None),
    ],
)
def test_an_argument_from_any_source_is_converted_or_refused(annotation, call, expected):
    assert received(f"x: {annotation}", *call) == expected


@pytest.mark.parametrize("entrance", ENTRANCES)
@pytest.mark.parametrize("text", ["1.10", "12e3", "-0", "007", "1.", "True"])
def test_without_an_annotation_text_that_would_not_print_back_stays_text(text, entrance):
    assert received("x", *ENTRANCES[entrance]([text])) == repr(text)


@pytest.mark.parametrize(
    ("parameters", "call", "expected"),
    [
        ("y, x: bool = False", http(JSON, '{"y": 1}', "x=true&utm_source=a"), "True"),
        ("y, x: bool = False", http(FORM, "y=1", "x=true"), "True"),
        ("image: bytes, x: int", http("image/png", "PNG", "x=200"), "200"),
        ("file: BinaryIO, x: int = 0", http("image/png", "PNG", "x=200"), "200"),
        ("request, x: int = 0", http(TEXT, "a note", "x=2"), "2"),
        ("x: int", http(JSON, '{"x": 1}', "x=2"), "1"),
        ("y, x: int = 0", http(JSON, '{"y": 1}', "x=many"), None),
    ],
)
def test_query_and_body_are_merged(parameters, call, expected):
    assert received(parameters, *call) == expected


def test_a_handler_sees_the_arguments_of_the_command_line_as_json():
    handler = prepare_handler(lambda request: request.content_type)
    assert invoke(handler, *command_line(["1"]))[1] == JSON.encode()
