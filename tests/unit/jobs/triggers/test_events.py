"""Reading events, and passing them to functions."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.gateway.api.events import read_events
from funker.jobs.triggers.events import (
    MAX_ATTRIBUTE_CHARS,
    MAX_KEY_BYTES,
    Event,
    read_event,
    subscribers,
)
from funker.spec import SpecError, Triggers


def read(fields: dict[str, Any]) -> Event:
    return read_event(fields, id="1", source="shop", now=0)


@given(
    attributes=st.dictionaries(
        st.from_regex(r"x[a-z0-9]{1,9}", fullmatch=True),
        st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=50),
        max_size=5,
    ),
    data=st.binary(),
)
def test_an_event_survives_the_conversion_to_headers(
    attributes: dict[str, str], data: bytes
) -> None:
    event = Event(read({"type": "made", **attributes}).attributes, "image/png", data)
    assert all(value.isascii() and value.isprintable() for _, value in event.headers())
    headers = {**dict(event.headers()), "content-type": "image/png"}
    (fields,) = read_events(headers, data)
    again = read(fields)
    assert again.attributes == event.attributes
    assert again.data == data


def test_all_modes_of_cloudevents_give_the_same_event() -> None:
    fields = {"specversion": "1.0", "id": "7", "source": "/shop", "type": "orders.created"}
    body = json.dumps({**fields, "data": {"order": 1}}).encode()
    headers = {f"ce-{name}": value for name, value in fields.items()}
    binary = read_events({**headers, "content-type": "application/json"}, b'{"order":1}')
    structured = read_events({"content-type": "application/cloudevents+json"}, body)
    batch = read_events(
        {"content-type": "application/cloudevents-batch+json; charset=utf-8"}, b"[%s]" % body
    )
    expected = read(structured[0])
    assert expected.data == b'{"order":1}'
    assert expected.key == "/shop#7"
    assert [read(parsed) for parsed in (*binary, *batch)] == [expected, expected]


@pytest.mark.parametrize(
    ("header", "text"),
    [
        ("0017", "0017"),
        ("true", "true"),
        ("J%C3%BCrgen%20%22x%22", 'Jürgen "x"'),
        ("Jürgen".encode().decode("latin-1"), "Jürgen"),
        (r'"say \"hi\""', 'say "hi"'),
        ('5"', '5"'),
    ],
)
def test_escaped_headers_become_attributes(header: str, text: str) -> None:
    (fields,) = read_events({"ce-type": "a", "ce-subject": header}, b"")
    assert read(fields).attributes["subject"] == text


def test_missing_attributes_get_defaults() -> None:
    (fields,) = read_events({"content-type": "text/plain"}, b"hi", type="said")
    event = read(fields)
    assert event.attributes == {
        "specversion": "1.0",
        "id": "1",
        "source": "shop",
        "time": "1970-01-01T00:00:00Z",
        "type": "said",
    }
    assert (event.content_type, event.data) == ("text/plain", b"hi")


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({}, "type"),
        ({"type": 1.5}, "type"),
        ({"type": "a", "specversion": "0.3"}, "specversion"),
        ({"type": "a", "data_base64": "?"}, "data_base64"),
        ({"type": "a", "Subject": "b"}, "Subject"),
        ({"type": "a", "subject": "b" * MAX_ATTRIBUTE_CHARS}, "event"),
        ({"type": "a", "id": "b" * MAX_KEY_BYTES}, "id"),
    ],
)
def test_invalid_events_are_refused(fields: dict[str, Any], field: str) -> None:
    with pytest.raises(SpecError) as caught:
        read(fields)
    assert caught.value.field == field


@pytest.mark.parametrize(
    ("content_type", "body"),
    [
        ("text/plain", b"hi"),
        ("application/cloudevents+avro", b""),
        ("application/cloudevents+json", b"{"),
        ("application/cloudevents+json", b"[]"),
        ("application/cloudevents-batch+json", b"{}"),
    ],
)
def test_a_request_without_an_event_is_refused(content_type: str, body: bytes) -> None:
    with pytest.raises(ValueError, match=r"event|JSON|Expecting"):
        read_events({"content-type": content_type}, body)


def test_functions_receive_only_events_of_subscribed_types() -> None:
    functions = {
        "mail": Triggers(subscribe="orders.created,users.*"),
        "bill": Triggers(subscribe="orders.*"),
        "add": Triggers(),
    }
    assert subscribers("orders.created", functions) == ["bill", "mail"]
    assert subscribers("orders.created.eu", functions) == ["bill"]
    assert subscribers("orders", functions) == []


@pytest.mark.parametrize(
    "headers", [{"content-type": "application/cloudevents+json"}, {"ce-type": "orders.paid"}]
)
def test_no_header_overrides_the_type_in_the_path(headers: dict[str, str]) -> None:
    body = b'{"type": "orders.paid"}'
    (fields,) = read_events(headers, body, type="said")
    assert (read(fields).attributes["type"], read(fields).data) == ("said", body)
