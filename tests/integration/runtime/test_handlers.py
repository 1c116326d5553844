"""Kinds of handlers, their arguments and their results."""

from __future__ import annotations

import sys

import pytest

import funker
from funker.protocol.messages import BYTES, JSON, TEXT, Accept, Ack, Error, Result

LIMIT = 16 * 1024 * 1024


@pytest.fixture(scope="module")
def repeats(start_module_replica):
    """Returns the arguments."""
    return start_module_replica(
        "def handle(*args, **kwargs): return f'{args} {kwargs}'", name="repeats"
    )


@pytest.fixture(scope="module")
def returns(start_module_replica):
    """Returns the value of an expression."""
    code = """
        self_containing = []
        self_containing.append(self_containing)
        nested = []
        for _ in range(100_000):
            nested = [nested]

        def handle(expression):
            return eval(expression)
        """
    return start_module_replica(code, name="returns")


@pytest.mark.parametrize(
    ("argument", "expected"),
    [
        ({"x": 1, "y": [None, True]}, "() {'x': 1, 'y': [None, True]}"),
        ({}, "() {}"),
        ([1, 2], "([1, 2],) {}"),
        ("text", "('text',) {}"),
        (7.5, "(7.5,) {}"),
        (False, "(False,) {}"),
        (b"\x00\xff", "(b'\\x00\\xff',) {}"),
        (b"", "(b'',) {}"),
    ],
)
def test_objects_become_keywords_other_json_one_argument_and_bytes_bytes(
    repeats, argument, expected
):
    assert repeats.function()(argument) == expected


def test_null_is_an_argument_too(repeats):
    assert repeats.function()(None) == "(None,) {}"


def test_keywords_named_like_client_options_reach_the_handler(start_replica):
    replica = start_replica("def handle(**kwargs): return kwargs")
    keywords = {"name": 1, "value": 2, "self": 3, "timeout": 4, "address": 5}
    assert replica.function()(keywords) == keywords
    assert funker.function(replica.name, address=replica.address)(name=1, timeout=4) == {
        "name": 1,
        "timeout": 4,
    }


@pytest.mark.parametrize(
    ("content_type", "body", "expected"),
    [
        ("application/json; charset=utf-8", b'{"x": 1}', "() {'x': 1}"),
        (JSON, b"", "() {}"),
        (JSON, None, "() {}"),
        ("image/jpeg", b"{}", "(b'{}',) {}"),
        (BYTES, None, "(b'',) {}"),
    ],
)
def test_the_content_type_decides_how_the_body_becomes_arguments(
    repeats, connect_peer, content_type, body, expected
):
    caller = connect_peer(repeats)
    call = caller.call(body, content_type=content_type)
    outcome = caller.receive(Result, Error)
    assert (outcome.content_type, outcome.body) == (TEXT, expected.encode())
    caller.send(Ack(id=call.id))


def test_invalid_json_is_the_function_s_error(repeats, connect_peer):
    caller = connect_peer(repeats)
    call = caller.call(b'{"x": ')
    error = caller.receive(Error)
    assert (error.id, error.code, error.exception_type) == (call.id, "function_error", "ValueError")
    caller.send(Ack(id=call.id))
    assert repeats() == "() {}"


@pytest.mark.parametrize(
    ("returned", "expected"),
    [
        ("None", None),
        ("{'a': [1, 2.5, 'ä', None]}", {"a": [1, 2.5, "ä", None]}),
        ("'grüße'", "grüße"),
        ("''", ""),
        ("b'\\x00\\xff'", b"\x00\xff"),
        ("bytearray(b'array')", b"array"),
        ("memoryview(b'view')", b"view"),
        ("b''", b""),
        ("(1, 2)", (1, 2)),
    ],
)
def test_json_values_text_and_bytes_come_back_as_they_are(returns, returned, expected):
    assert returns(expression=returned) == expected


@pytest.mark.parametrize(
    "returned",
    [
        "object()",
        "float('nan')",
        "{1, 2j}",
        "lambda: 0",
        "'\\ud800'",
        "self_containing",
        "{object(): 3}",
        "nested",
    ],
)
def test_a_result_that_can_t_be_sent_is_an_error_and_the_next_call_is_served(returns, returned):
    with pytest.raises(funker.FunctionError, match="can't be sent"):
        returns(expression=returned)
    assert returns(expression="'fine'") == "fine"


@pytest.mark.parametrize(
    ("handler", "code"),
    [
        ("handler:handle", "async def handle(x):\n    await asyncio.sleep(0)\n    return x + 1"),
        ("handler:api.add", "class api:\n    @staticmethod\n    def add(x): return x + 1"),
        ("handler:Callable()", ""),
        ("handler:instance", "class C:\n    def __call__(self, x): return x + 1\ninstance = C()"),
        ("package.deep:run", ""),
        (
            "handler:handle",
            "class L: __await__ = asyncio.sleep(0, 42).__await__\n\ndef handle(x): return L()",
        ),
    ],
)
def test_any_sync_or_async_callable_can_be_named_as_the_handler(
    start_replica, tmp_path, handler, code
):
    package = tmp_path / "path" / "package"
    package.mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "deep.py").write_text("def run(x): return x + 1")
    # The handler is in another directory than the replica, so the interpreter has to find the
    # module.
    path = f"import sys; sys.path.append({str(tmp_path / 'path')!r})"
    replica = start_replica(
        f"import asyncio, sys\n{code}",
        FUNKER_HANDLER=handler,
        command=[sys.executable, "-c", f"{path}; import funker_runtime; funker_runtime.main()"],
    )
    if handler.endswith("()"):
        with pytest.raises(funker.InitFailed, match="has no 'Callable\\(\\)'"):
            replica(x=41)
    else:
        assert replica(x=41) == 42


def test_a_handler_may_start_threads_and_event_loops(start_replica):
    replica = start_replica(
        """
        import asyncio, concurrent.futures, threading

        background = []

        async def count(n):
            return await asyncio.to_thread(lambda: n)

        def handle(n):
            thread = threading.Thread(target=threading.Event().wait)
            thread.start()  # and never joined: it ends with the process
            with concurrent.futures.ThreadPoolExecutor() as pool:
                squares = list(pool.map(lambda i: i * i, range(n)))
            return [asyncio.run(count(n)), sum(squares)]
        """
    )
    assert replica(n=10) == [10, 285]
    assert replica(n=3) == [3, 5]
    assert replica.next_exit().status == 0


def test_a_function_may_call_functions(start_replica):
    add = start_replica("def handle(x, y): return x + y", name="add")
    total = start_replica(
        """
        import funker, os

        async def handle(numbers):
            add = funker.function("add", address=os.environ["ADD"])
            total = 0
            for number in numbers:
                total = await add.aio(x=total, y=number)
            return total
        """,
        name="total",
        ADD=add.address,
    )
    assert total(numbers=[1, 2, 3]) == 6
    assert total.next_exit().status == 0


def test_a_body_at_the_limit_goes_both_ways(start_replica):
    replica = start_replica("def handle(body): return body[::-1]")
    body = b"a" + b"\0" * (LIMIT - 1)
    assert replica(body) == body[::-1]


def test_a_body_over_the_limit_is_refused_before_it_is_sent(start_replica):
    replica = start_replica("def handle(body): return len(body)")
    with pytest.raises(funker.PayloadTooLarge, match="16777217 bytes, the limit is 16777216") as e:
        replica(b"\0" * (LIMIT + 1))
    assert e.value.retry_safe
    assert replica(b"\0" * LIMIT) == LIMIT


def test_a_replica_refuses_a_body_over_its_limit_and_stays_free(start_replica, connect_peer):
    replica = start_replica("def handle(body): return len(body)", FUNKER_MAX_BODY="1000")
    caller = connect_peer(replica)
    session = caller.wait_for_state("idle").session
    call = caller.call(b"\0" * 1001, content_type=BYTES)
    error = caller.receive(Error)
    assert (error.id, error.code, error.retry_safe) == (call.id, "payload_too_large", True)
    assert caller.wait_for_state("idle").session == session
    caller.call(b"\0" * 1000, content_type=BYTES)
    assert caller.receive(Result).body == b"1000"


def test_a_message_far_over_the_limit_only_disconnects_its_sender(start_replica, connect_peer):
    replica = start_replica("def handle(body): return len(body)", FUNKER_MAX_BODY="1000")
    caller, flooder = connect_peer(replica), connect_peer(replica)
    session = caller.wait_for_state("idle").session
    flooder.call(b"\0" * (3 * 1024 * 1024), content_type=BYTES)
    assert flooder.receives_nothing(0.2)
    assert caller.wait_for_state("idle").session == session
    caller.call(b"\0" * 10, content_type=BYTES)
    caller.receive(Accept)
    assert caller.receive(Result).body == b"10"


def test_a_body_far_over_the_replica_s_limit_fails_immediately(start_replica):
    replica = start_replica("def handle(body): return len(body)", FUNKER_MAX_BODY="1000")
    with pytest.raises(funker.PayloadTooLarge, match="3145728 bytes, the limit is 1000"):
        replica(b"\0" * (3 * 1024 * 1024))
    assert replica(b"\0" * 1000) == 1000


def test_a_result_far_over_the_callers_limit_is_not_sent(start_replica, monkeypatch):
    replica = start_replica("def handle(n): return b'0' * n")
    monkeypatch.setenv("FUNKER_MAX_BODY", "1000")
    with pytest.raises(funker.PayloadTooLarge, match="3145728 bytes, the limit is 1000"):
        replica(n=3 * 1024 * 1024)


def test_a_result_over_the_limit_is_payload_too_large(start_replica):
    replica = start_replica("def handle(n): return b'0' * n", FUNKER_MAX_BODY="1000")
    with pytest.raises(funker.PayloadTooLarge, match="result has 1001 bytes, the limit is 1000"):
        replica(n=1001)
    assert replica(n=1000) == b"0" * 1000
    assert [replica.next_exit().status for _ in range(2)] == [0, 0]
