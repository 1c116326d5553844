"""Ids, cursors and trace context in JSON-RPC messages."""

import pytest

from funker.mcp import messages

TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01"


@pytest.mark.parametrize("id", [None, True, [], {}, float("nan")])
def test_a_request_with_an_invalid_id_is_refused(id):
    with pytest.raises(messages.Refused) as refused:
        messages.read({"jsonrpc": "2.0", "id": id, "method": "tools/list"})
    assert (refused.value.status, refused.value.error["code"]) == (400, messages.INVALID_REQUEST)


@pytest.mark.parametrize(
    "fields",
    [
        {"method": "tools/call", "params": {"name": "count", "arguments": "{}"}},
        {"method": "tools/call", "params": [1]},
        {"method": "ping", "params": {"_meta": 1}},
        {},
    ],
)
def test_a_malformed_request_is_refused_and_the_error_has_its_id(fields):
    request = {"jsonrpc": "2.0", "id": 7, **fields}
    with pytest.raises(messages.Refused) as refused:
        messages.read(request)
    response = messages.envelope(request).response(error=refused.value.error)
    assert (refused.value.status, response["id"]) == (400, 7)


@pytest.mark.parametrize("fields", [{"method": "notifications/initialized"}, {"error": {}}])
def test_a_notification_or_a_response_may_have_the_id_null(fields):
    assert not messages.read({"jsonrpc": "2.0", "id": None, **fields}).is_request


@pytest.mark.parametrize("value", [TRACEPARENT, f"{TRACEPARENT}\n", "\0", "\ud800", 7, {}, None])
def test_only_a_valid_trace_context_counts(value):
    message = messages.read({"id": 1, "method": "a", "params": {"_meta": {"traceparent": value}}})
    assert message.traceparent == (TRACEPARENT if value == TRACEPARENT else "")
