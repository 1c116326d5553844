"""`funker.call` and `funker.function`, over a fake transport."""

from __future__ import annotations

import dataclasses
import threading
from typing import Any

import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.client import functions
from funker.client.call_encoding import encode_value
from funker.client.transport import pool
from funker.client.transport.base import invoke
from funker.protocol.errors import FunctionError, PayloadTooLarge, ProtocolError
from funker.protocol.messages import BYTES, JSON, TEXT, Call, Error, Result
from funker.protocol.values import decode_value


class FakeTransport:
    """Records calls, and returns a given outcome."""

    def __init__(self, **outcome_fields) -> None:
        self.calls: list[Call] = []
        self.outcome_fields = outcome_fields
        self.cancel: threading.Event | None = None

    def run(self, call: Call, *, cancel: threading.Event | None = None) -> Result | Error:
        self.cancel = cancel
        self.calls.append(call)
        if "code" in self.outcome_fields:
            return Error(id=call.id, **self.outcome_fields)
        return Result(id=call.id, **self.outcome_fields)

    def begin(self, call: Call, *, cancel: threading.Event | None = None, **_: object):
        return self.run(call, cancel=cancel)


def test_a_call_has_its_limits_in_milliseconds() -> None:
    transport = FakeTransport(body=b"3")
    result = invoke(transport, "add", b"{}", timeout=1.5, deadline=2, idempotent=True)
    assert result.body == b"3"
    (call,) = transport.calls
    assert call == Call(
        id=call.id, function="add", timeout_ms=1500, deadline_ms=2000, idempotent=True, body=b"{}"
    )


@pytest.mark.parametrize(
    ("options", "deadline_ms"),
    [({}, None), ({"timeout": 5}, 65_000), ({"timeout": 5, "deadline": 1}, 1000)],
)
def test_a_call_has_a_deadline_only_by_its_options(
    options: dict[str, float], deadline_ms: int | None
) -> None:
    transport = FakeTransport()
    invoke(transport, "add", b"", **options)  # type: ignore[arg-type]
    assert transport.calls[0].deadline_ms == deadline_ms


def test_every_call_has_its_own_id() -> None:
    transport = FakeTransport()
    for _ in range(100):
        invoke(transport, "add", b"")
    assert len({call.id for call in transport.calls}) == 100
    assert all(len(call.id) == 32 for call in transport.calls)


def test_an_error_is_raised_as_the_class_of_its_code() -> None:
    transport = FakeTransport(
        code="function_error", message="ValueError: no", traceback="Traceback"
    )
    with pytest.raises(FunctionError, match=r"^ValueError: no$") as caught:
        invoke(transport, "add", b"")
    assert caught.value.id == transport.calls[0].id
    assert caught.value.traceback == "Traceback"


def test_a_body_over_the_limit_is_refused_before_sending(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FUNKER_MAX_BODY", "10")
    transport = FakeTransport()
    invoke(transport, "add", b"x" * 10)
    with pytest.raises(PayloadTooLarge, match="the body has 11 bytes, the limit is 10") as caught:
        invoke(transport, "add", b"x" * 11)
    assert caught.value.retry_safe
    assert len(transport.calls) == 1


@pytest.mark.parametrize(
    ("value", "content_type", "body"),
    [
        ({"x": 1}, JSON, b'{"x":1}'),
        (None, JSON, b"null"),
        ("text", JSON, b'"text"'),
        (b"\xff", BYTES, b"\xff"),
        (bytearray(b"x"), BYTES, b"x"),
        (memoryview(b"x"), BYTES, b"x"),
    ],
)
def test_arguments_become_bytes(value, content_type: str, body: bytes) -> None:
    assert encode_value(value) == (content_type, body)


def nested(depth: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(depth):
        value = [value]
    return value


@pytest.mark.parametrize(
    "value", [{1, 2}, object(), float("nan"), {"x": float("inf")}, {(1,): 2}, nested(100_000)]
)
def test_arguments_that_cant_be_sent_raise_a_type_error_with_advice(value) -> None:
    with pytest.raises(
        TypeError, match=r"^the arguments can't be sent .*: use JSON values or bytes, or one file: "
    ):
        encode_value(value)


@pytest.mark.parametrize(
    ("content_type", "body", "value"),
    [
        (JSON, b'{"x":[1]}', {"x": [1]}),
        ("application/json; charset=utf-8", b"3", 3),
        (TEXT, "Grüße".encode(), "Grüße"),
        ("text/html", b"<p>", "<p>"),
        (BYTES, b"\xff", b"\xff"),
        ("image/png", b"\x89PNG", b"\x89PNG"),
    ],
)
def test_a_result_is_decoded_by_its_content_type(content_type: str, body: bytes, value) -> None:
    assert decode_value(content_type, body) == value


@pytest.mark.parametrize(
    ("content_type", "body"), [(JSON, b""), (JSON, b"{"), (JSON, b"[" * 100_000), (TEXT, b"\xff")]
)
def test_a_result_that_contradicts_its_content_type_is_a_protocol_error(
    content_type: str, body: bytes
) -> None:
    with pytest.raises(ProtocolError, match="the result isn't valid "):
        decode_value(content_type, body)


@given(st.recursive(st.none() | st.booleans() | st.integers() | st.text(), st.lists, max_leaves=5))
def test_json_values_survive_encoding_and_decoding(value) -> None:
    assert decode_value(*encode_value(value)) == value


class EchoTransport(FakeTransport):
    """Returns each call's body as its result."""

    def run(self, call: Call, *, cancel: threading.Event | None = None) -> Result | Error:
        self.calls.append(call)
        self.cancel = cancel
        return Result(id=call.id, content_type=call.content_type, body=call.body)


@pytest.fixture
def direct(monkeypatch: pytest.MonkeyPatch) -> EchoTransport:
    transport = EchoTransport()
    monkeypatch.setattr(pool, "transport", lambda _: transport)
    monkeypatch.setattr(pool, "direct", lambda _: transport)  # used by coroutines
    return transport


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class RevealingLogin(Login):
    @pydantic.field_serializer("password", when_used="json")
    def reveal(self, password: pydantic.SecretStr) -> str:
        return password.get_secret_value()


@dataclasses.dataclass
class Account:
    logins: list[Login]


@pytest.mark.parametrize(
    "wrap", [lambda login: login, lambda login: {"a": (login,)}, lambda login: Account([login])]
)
def test_a_secret_is_never_sent_as_asterisks(direct: EchoTransport, wrap) -> None:
    with pytest.raises(TypeError, match="get_secret_value"):
        functions.call("add", value=wrap(Login(password="hunter2")))
    assert direct.calls == []
    assert "hunter2" in str(functions.call("add", value=wrap(RevealingLogin(password="hunter2"))))


def test_every_keyword_of_call_goes_to_the_handler(direct: EchoTransport) -> None:
    arguments = {"name": "x", "timeout": 1, "self": 2, "value": 3}
    assert functions.call("add", **arguments) == arguments
    assert direct.calls[0].function == "add"
    assert direct.calls[0].timeout_ms is None


def test_a_function_takes_keywords_or_one_value(direct: EchoTransport) -> None:
    echo = functions.Function("echo", timeout=5, idempotent=True)
    assert echo(x=1) == {"x": 1}
    assert echo() == {}
    assert echo(None) is None
    assert echo(b"bytes") == b"bytes"
    with pytest.raises(TypeError, match="echo takes keyword arguments or one value, not both"):
        echo(1, x=2)
    assert {(call.timeout_ms, call.idempotent) for call in direct.calls} == {(5000, True)}


async def test_a_function_can_be_awaited(direct: EchoTransport) -> None:
    assert await functions.Function("echo").aio(x=1) == {"x": 1}
    assert await functions.Function("echo").aio(b"x") == b"x"


def test_map_yields_results_in_the_order_of_the_values(direct: EchoTransport) -> None:
    values = [{"x": 1}, 2, b"3", [4]]
    assert list(functions.Function("echo").map(values, concurrency=2)) == values
    assert list(functions.Function("echo").map([])) == []


def test_closing_a_map_cancels_its_running_calls(direct: EchoTransport) -> None:
    results = functions.Function("echo").map([1, 2, 3], concurrency=2)
    assert next(results) == 1
    assert direct.cancel is not None
    assert not direct.cancel.is_set()
    results.close()  # type: ignore[attr-defined]
    assert direct.cancel.is_set()
