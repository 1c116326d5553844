"""Each annotation, text and entrance, compared with FastAPI's recorded results for the query."""

from __future__ import annotations

import json
from pathlib import Path
from urllib.parse import urlencode

import pytest

from funker.cli.call_body import from_arguments
from funker.protocol.arguments import from_form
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


def encoded(texts):
    return urlencode({"x": texts}, doseq=True)


ENTRANCES = {
    "query": lambda texts: http(JSON, "", encoded(texts)),
    "form": lambda texts: http(FORM, encoded(texts)),
    "multipart": multipart,
    "command line": command_line,
}


def received(parameters, call, body):
    names = {}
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
        if expected is None and "bool" not in annotation:
            expected = repr(from_form(encoded(texts))["x"])
        elif "float" in annotation and texts[-1].strip() in ("0", "1", "2", "8"):
            expected = expected.replace(".0", "")  # a JSON number stays as it is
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
        ("bool", http(JSON, '{"x": "False"}'), "'False'"),
        ("int", ({"content_type": JSON}, b'{"x": "08"}'), "'08'"),
        ("int", ({"content_type": TEXT}, b"08"), "b'08'"),
        ("bool", http(TEXT, "False\n"), "False"),
        ("int", http(FORM, "08"), "8"),
        ("int", http(TEXT, "many"), "b'many'"),
        ("str", command_line(['"1"']), "'1'"),
    ],
)
def test_a_text_body_is_converted_but_json_and_python_callers_are_not(annotation, call, expected):
    assert received(f"x: {annotation}", *call) == expected


def test_a_handler_sees_the_arguments_of_the_command_line_as_json():
    handler = prepare_handler(lambda request: request.content_type)
    assert invoke(handler, *command_line(["1"]))[1] == JSON.encode()
