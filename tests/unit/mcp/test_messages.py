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


def test_the_server_s_metadata_is_added_to_that_of_a_result():
    message = messages.Message(1, meta={"io.modelcontextprotocol/protocolVersion": "2026-07-28"})
    meta = message.result({"_meta": {"io.funker/error": {}}})["result"]["_meta"]
    assert {*meta} == {"io.funker/error", "io.modelcontextprotocol/serverInfo"}


def test_the_error_for_an_unsupported_version_has_mcp_s_data_beside_funker_s_code():
    with pytest.raises(messages.Refused) as refused:
        messages.check_version(messages.Message(1, "ping"), {b"mcp-protocol-version": b"1999"})
    data = refused.value.error["data"]
    assert (data["requested"], "2025-11-25" in data["supported"]) == ("1999", True)
    assert data["io.funker/error"] == {"code": "bad_request", "retry_safe": True}
