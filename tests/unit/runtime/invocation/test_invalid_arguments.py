"""Without `@funker.typed`: who is at fault for a `TypeError`, and what text fields become."""

import functools
import json
from typing import Annotated, BinaryIO

import pytest

from funker.protocol.messages import JSON
from funker_runtime.codec.arguments import FORM
from funker_runtime.codec.error_report import describe
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.wrapping import prepare_handler


def run(handler, body=b"", content_type=JSON, query=None):
    call = {"content_type": content_type}
    if query is not None:
        call["http"] = {"method": "POST", "path": "", "query": query, "headers": []}
    return json.loads(invoke(prepare_handler(handler), call, body)[1])


def report_of(handler, body):
    with pytest.raises((TypeError, ValueError)) as caught:
        run(handler, body)
    return describe(caught.value)


def decorated(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        kwargs.pop("token", None)
        return function(*args, **kwargs)

    return wrapper


def decorated_async(function):
    @functools.wraps(function)
    async def wrapper(**kwargs):
        return await function(**kwargs)

    return wrapper


def plain(x, y): ...
async def coroutine(x, y): ...
def with_request(request, x, y): ...
def with_file(x: BinaryIO, y): ...


def generator(x, y):
    yield x


class Service:
    def __call__(self, x, y): ...


@pytest.mark.parametrize(
    "handler",
    [
        *(plain, coroutine, with_request, with_file, generator, Service(), Service().__call__),
        *(decorated(plain), decorated_async(coroutine)),
    ],
)
def test_a_missing_argument_is_the_callers_fault_and_stays_a_type_error(handler):
    report = report_of(handler, b'{"x": 1}')
    assert report["invalid_arguments"]
    assert (report["exception_type"], "code" in report) == ("TypeError", False)
    assert report["message"].endswith("missing 1 required positional argument: 'y'")


@pytest.mark.parametrize("body", [b'{"x": 1, "y": 2, "z": 3}', b"[1, 2]", b"{"])
def test_other_wrong_arguments_are_the_callers_fault(body):
    assert report_of(plain, body)["invalid_arguments"]


def recursive(x):
    return recursive()


def calls_another(x):
    return plain(x)


def adds(x):
    return x + "1"


@pytest.mark.parametrize("handler", [recursive, decorated(recursive), calls_another, adds])
def test_a_type_error_within_the_handler_is_its_own_fault(handler):
    assert "invalid_arguments" not in report_of(handler, b'{"x": 1}')


def echo(a: str, b: str | None, c: Annotated[str, "code"], d: list[str], e: int, f):
    return [a, b, c, d, e, f]


@pytest.mark.parametrize("text", ["1.10", "123e45", "null", "true", '"x"', "007"])
@pytest.mark.parametrize("way", ["query", "form", "multipart"])
def test_a_text_parameter_gets_the_text_as_it_was_sent(way, text):
    fields = [*((name, text) for name in "abcdd"), ("e", "1"), ("f", "1.10")]
    form = "&".join(map("=".join, fields))
    if way == "multipart":
        part = "--b\r\ncontent-disposition: form-data; name={}\r\n\r\n{}\r\n"
        body = "".join(part.format(*field) for field in fields) + "--b--"
        result = run(echo, body.encode(), "multipart/form-data; boundary=b", query="")
    else:
        result = run(echo, query=form) if way == "query" else run(echo, form.encode(), FORM, "")
    assert result == [text, text, text, [text, text], 1, "1.10"]


def test_a_query_may_have_fields_that_the_handler_does_not_take():
    assert run(lambda name: [name], query="name=Ada&utm_source=mail&page=2") == ["Ada"]
    assert run(lambda **all: all, query="utm_source=mail") == {"utm_source": "mail"}


def test_a_decorator_still_gets_the_query_fields_that_it_takes_itself():
    def handle(name): ...

    @functools.wraps(handle)
    def wrapper(**arguments):
        return arguments

    query = "name=Ada&token=t&utm_source=mail&fbclid=1"
    assert run(wrapper, query=query) == {"name": "Ada", "token": "t"}
