"""`funker.from_lambda` in users' tests. tests/integration/local/test_lambda.py covers HTTP."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

import funker
import funker.testing
from funker_runtime.invocation.handler import invoke
from funker_runtime.sdk.wrapping import prepare_handler


def halve(event, context):
    return {"width": event["width"] // 2, "has_time": context.get_remaining_time_in_millis() > 0}


async def halve_async(event, context):
    return halve(event, context)


@pytest.mark.parametrize("handler", [halve, halve_async])
@pytest.mark.parametrize("adapt", [funker.from_lambda, funker.from_lambda(payload="1.0")])
def test_an_adapted_handler_works_with_the_test_doubles(handler, adapt):
    expected = {"width": 400, "has_time": True}
    with funker.testing.functions(resize=adapt(handler)):
        assert funker.call("resize", width=800) == expected
    assert funker.testing.job(adapt(handler), width=800).value == expected


def test_a_direct_call_still_takes_an_event_and_a_context():
    assert funker.from_lambda(lambda event, context: [event, context])(1, 2) == [1, 2]


def test_a_handler_finds_an_event_loop_in_any_thread():
    @funker.from_lambda
    def handle(_event, _context):
        loop = asyncio.get_event_loop()
        try:
            return loop.run_until_complete(asyncio.sleep(0, "done"))
        finally:
            loop.close()

    with funker.testing.functions(app=handle), ThreadPoolExecutor(1) as thread:
        assert thread.submit(funker.call, "app").result() == "done"


def test_the_error_of_a_rest_api_handler_suggests_payload_format_1():
    handler = prepare_handler(funker.from_lambda(lambda event, _: event["httpMethod"]))
    http = {"method": "GET", "path": "", "query": "", "headers": [["x-start-time", "0"]]}
    with pytest.raises(KeyError, match=r'payload="1\.0"'):
        invoke(handler, {"id": "1", "function": "f", "content_type": "", "http": http}, b"")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"payload": 1}, "write '1.0' for a REST API"),
        ({"routes": ["orders"]}, "'orders' isn't a route"),
        ({"routes": ["GET "]}, "isn't a route"),
        ({"routes": ["/{path+}/edit"]}, "isn't a route"),
        ({"routes": ["/orders/{id"]}, "isn't a route"),
    ],
)
def test_invalid_options_are_refused(options, message):
    with pytest.raises(ValueError, match=message):
        funker.from_lambda(halve, **options)


def test_a_logger_needs_only_a_level_as_on_lambda():
    script = """if True:
        import logging, funker
        from funker_runtime.sdk.wrapping import prepare_handler
        logger = logging.getLogger("orders")
        logger.setLevel(logging.INFO)
        prepare_handler(funker.from_lambda(lambda event, context: None))
        logger.info("paid")
    """
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, check=True)
    assert done.stderr == b"[INFO] paid\n"
