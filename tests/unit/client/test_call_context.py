"""Propagating the trace context and the parent call to nested calls."""

from __future__ import annotations

import pytest

from funker.client.call_context import traceparent
from funker.client.call_encoding import request

TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"


def test_a_call_belongs_to_the_trace_of_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TRACEPARENT", raising=False)
    assert request("add", b"").traceparent == ""
    monkeypatch.setenv("TRACEPARENT", TRACEPARENT)
    assert request("add", b"").traceparent == TRACEPARENT


def test_a_current_span_goes_before_the_environment() -> None:
    trace = pytest.importorskip("opentelemetry.trace")
    context = trace.SpanContext(trace_id=0x4BF9, span_id=0xF067, is_remote=False, trace_flags=1)
    with trace.use_span(trace.NonRecordingSpan(context)):
        assert traceparent() == f"00-{0x4BF9:032x}-{0xF067:016x}-01"
    assert traceparent() == ""


def test_a_call_names_the_running_call_as_its_parent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FUNKER_CALL_ID", raising=False)
    assert request("add", b"").parent is None
    monkeypatch.setenv("FUNKER_CALL_ID", "0e" * 16)
    assert request("add", b"").parent == "0e" * 16
    monkeypatch.setenv("FUNKER_CALL_ID", "not an id")
    assert request("add", b"").parent is None
