"""The errors that users see are classified as the symptoms that the manual names."""

import errno
import http.client
import json
import urllib.error

import pytest
from websockets import Headers, InvalidStatus, Response

from funker.gateway.response.from_outcome import _HINTS, SHUTDOWN_ERROR, hint_for
from funker.gateway.response.html_pages import error_section
from funker.mcp.messages import INTERNAL_ERROR, Message, Refused
from funker.mcp.tool_calls import tool_result
from funker.protocol.messages import Error
from funker.router.core.functions.catalogue import _OVERDUE_HINT
from tests.faults import symptoms
from tests.faults.symptoms import CALLEE_LOST, DISCONNECTED, REPLICA_LOST, TIMEOUT, WRONG

DEADLOCK_MESSAGE = "a and b wait for each other: deadlock, all replicas are held by waiting calls"


@pytest.mark.parametrize(
    ("error", "symptom"),
    [
        (AssertionError("a failing release serves"), WRONG),
        (KeyError("id"), WRONG),
        (FileNotFoundError(errno.ENOENT, "no source"), WRONG),
        (ConnectionResetError(), DISCONNECTED),
        (http.client.IncompleteRead(b""), DISCONNECTED),
        (OSError(errno.EHOSTUNREACH, "No route to host"), DISCONNECTED),
        (urllib.error.URLError(ConnectionRefusedError()), DISCONNECTED),
        (TimeoutError(), TIMEOUT),
        (symptoms.Failure("queue_full", "", 0.0), "queue_full"),
        (
            InvalidStatus(
                Response(503, "", Headers(), b'{"error": "router_unavailable", "message": ""}')
            ),
            symptoms.NO_ROUTER,
        ),
        (InvalidStatus(Response(200, "", Headers())), WRONG),
    ],
)
def test_the_symptom_of_an_exception(error, symptom) -> None:
    assert symptoms.of_exception(error) == symptom


def error_body(code, message=""):
    return json.dumps({"error": code, "message": message})


def mcp_error_body(code):
    refused = Refused(INTERNAL_ERROR, "no router at x", funker_code=code)
    return json.dumps(Message(1).response(error=refused.error))


@pytest.mark.parametrize(
    ("status", "body", "symptom"),
    [
        (200, error_body("replica_lost"), WRONG),
        (502, error_body("replica_lost"), REPLICA_LOST),
        (502, f"<p>{hint_for(Error(code='replica_lost', message=''), 'shop')}</p>", REPLICA_LOST),
        (500, error_body("function_error", "KeyError: 'soup'"), "function_error"),
        (500, error_body("function_error", "ReplicaLost: the replica is gone"), CALLEE_LOST),
        (503, error_body("router_unavailable", "the gateway is shutting down"), DISCONNECTED),
        (503, error_body("router_unavailable", "no router answers"), "router_unavailable"),
        (500, error_body("function_error", f"QueueFull: {DEADLOCK_MESSAGE}"), symptoms.DEADLOCK),
        (503, error_body("queue_full", "1000 calls wait"), "queue_full"),
        (503, mcp_error_body("router_unavailable"), symptoms.NO_ROUTER),
        (504, mcp_error_body("deadline_exceeded"), "deadline_exceeded"),
        (404, error_body("function_not_found", "no function 'shop'"), "function_not_found"),
        (404, error_body("function_not_found", _OVERDUE_HINT), symptoms.NOT_YET_KNOWN),
        (502, "Bad Gateway", "HTTP 502"),
        (500, "[]", "HTTP 500"),
    ],
)
def test_the_symptom_of_an_unexpected_response(status, body, symptom) -> None:
    assert symptoms.of_response(status, body) == symptom


@pytest.mark.parametrize(
    ("exit_code", "output", "symptom"),
    [
        (0, "", WRONG),
        (125, "warning: slow\nerror: replica_lost: the replica is gone", REPLICA_LOST),
        (125, "error: router_unavailable: no answer", "router_unavailable"),
        (125, "error: the swarm has no leader", symptoms.UNAVAILABLE),
        (1, "error: till: can't be loaded", "exit 1"),
        (1, "error: till runs, but doesn't reply to pings after 15s", symptoms.UNVERIFIED),
    ],
)
def test_the_symptom_of_an_unexpected_exit_code(exit_code, output, symptom) -> None:
    assert symptoms.of_command(exit_code, output) == symptom


@pytest.mark.parametrize("code", [REPLICA_LOST, "function_error", "deadline_exceeded"])
def test_the_symptom_of_a_failed_tool_is_its_code_whatever_its_text(code) -> None:
    result = tool_result(Error(code=code, message="the replica is gone"))
    assert symptoms.of_mcp_error(Message(1).result(result)) == code


@pytest.mark.parametrize("code", [*_HINTS, "queue_full"])
def test_only_its_own_error_page_counts_as_an_unavailable_router(code) -> None:
    page = error_section("shop", code, hint_for(Error(code=code, message=""), "shop"))
    assert (symptoms.of_response(503, page) == symptoms.NO_ROUTER) == (code == "router_unavailable")


def test_a_browser_s_error_page_shows_that_the_gateway_is_stopping():
    page = error_section("app", SHUTDOWN_ERROR.code, SHUTDOWN_ERROR.hint)
    assert symptoms.of_response(503, page) == DISCONNECTED
