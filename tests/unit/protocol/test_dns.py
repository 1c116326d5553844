"""Sending DNS queries and parsing the responses."""

from __future__ import annotations

import socket
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.protocol import dns
from tests.waiting import WAIT_TIMEOUT_S

PTR, A = 12, 1


def encoded(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


QUESTION = encoded("4.3.2.10.in-addr.arpa") + struct.pack(">2H", PTR, 1)
ANSWER_OFFSET = 12 + len(QUESTION)
TO_QUESTION = b"\xc0\x0c"


def header(answers: int) -> bytes:
    return b"id" + struct.pack(">5H", 0x8180, 1, answers, 0, 0)


def record(data: bytes, *, owner: bytes = TO_QUESTION, kind: int = PTR) -> bytes:
    return owner + struct.pack(">2HIH", kind, 1, 600, len(data)) + data


def response_with(data: bytes, **record_fields: object) -> bytes:
    return header(1) + QUESTION + record(data, **record_fields)  # type: ignore[arg-type]


NAME = "shop_add.1.kx3v9.shop_default"


def test_the_name_in_the_first_record_is_found() -> None:
    assert dns._first_name(response_with(encoded(NAME)), ANSWER_OFFSET) == NAME


def test_the_records_owner_may_be_spelled_out() -> None:
    spelled = response_with(encoded(NAME), owner=encoded("4.3.2.10.in-addr.arpa"))
    assert dns._first_name(spelled, ANSWER_OFFSET) == NAME


def test_the_name_may_end_in_a_pointer() -> None:
    at = ANSWER_OFFSET + 2 + 10
    pointing = response_with(encoded("shop_add.1")[:-1] + struct.pack(">H", 0xC000 | (at + 20)))
    pointing += b"\xff" * (at + 20 - len(pointing)) + encoded("kx3v9.net")
    assert dns._first_name(pointing, ANSWER_OFFSET) == "shop_add.1.kx3v9.net"


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(header(0) + QUESTION, id="no answer"),
        pytest.param(header(1) + QUESTION, id="an answer that is promised only"),
        pytest.param(response_with(b"\x0a\x00\x00\x01", kind=A), id="a record of another kind"),
        pytest.param(response_with(b"\0"), id="an empty name"),
        pytest.param(b"", id="nothing"),
        pytest.param(b"id", id="two bytes"),
    ],
)
def test_without_a_record_the_name_is_empty(data: bytes) -> None:
    assert dns._first_name(data, ANSWER_OFFSET) == ""


def test_circular_pointers_end() -> None:
    at = ANSWER_OFFSET + 2 + 10
    assert dns._first_name(response_with(struct.pack(">H", 0xC000 | at)), ANSWER_OFFSET) == ""
    looping = response_with(b"\x01a" + struct.pack(">H", 0xC000 | at))
    assert set(dns._first_name(looping, ANSWER_OFFSET)) <= {"a", "."}


@given(st.binary(max_size=512), st.integers(0, 512))
def test_any_response_gives_a_name_or_none(data: bytes, skip: int) -> None:
    assert isinstance(dns._first_name(data, skip), str)


@given(st.data(), st.integers(1, 8))
def test_a_response_with_flipped_bits_or_cut_short_gives_a_name_or_none(
    data: st.DataObject, flips: int
) -> None:
    broken = bytearray(response_with(encoded(NAME)))
    for _ in range(flips):
        bit = data.draw(st.integers(0, 8 * len(broken) - 1))
        broken[bit // 8] ^= 1 << bit % 8
    end = data.draw(st.integers(0, len(broken)))
    assert isinstance(dns._first_name(bytes(broken[:end]), ANSWER_OFFSET), str)


# With a server


@contextmanager
def dns_server(respond: Callable[[bytes], bytes | None]) -> Iterator[int]:
    """Start a DNS server for one query on this machine. Yields the port."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(WAIT_TIMEOUT_S)
        sock.bind(("127.0.0.1", 0))

        def serve() -> None:
            query, caller = sock.recvfrom(512)
            if (response := respond(query)) is not None:
                sock.sendto(response, caller)

        thread = threading.Thread(target=serve)
        thread.start()
        yield sock.getsockname()[1]
        thread.join()


def test_a_reverse_lookup_sends_a_ptr_query_and_returns_the_name() -> None:
    queries = []

    def respond(query: bytes) -> bytes:
        queries.append(query[2:])
        return query[:2] + response_with(encoded(NAME))[2:]

    with dns_server(respond) as port:
        assert dns.reverse_lookup("10.2.3.4", server="127.0.0.1", port=port) == NAME
    assert queries == [struct.pack(">5H", 0x0100, 1, 0, 0, 0) + QUESTION]


def test_a_response_with_another_query_id_is_ignored() -> None:
    def respond(query: bytes) -> bytes:
        return bytes([query[0] ^ 1]) + query[1:2] + response_with(encoded(NAME))[2:]

    with dns_server(respond) as port:
        assert dns.reverse_lookup("10.2.3.4", server="127.0.0.1", port=port) == ""


def test_a_reverse_lookup_times_out_without_a_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns, "REVERSE_LOOKUP_TIMEOUT_S", 0.01)
    with dns_server(lambda _: None) as port, pytest.raises(TimeoutError):
        dns.reverse_lookup("10.2.3.4", server="127.0.0.1", port=port)


def test_without_a_server_there_is_an_os_error() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
    with pytest.raises(OSError, match="refused"):
        dns.reverse_lookup("10.2.3.4", server="127.0.0.1", port=port)


@pytest.mark.parametrize("known", [[], ["10.2.3.4"], ["10.2.3.4", "10.2.9.9"]])
def test_a_name_is_known_if_there_is_an_address(
    known: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    queries = []

    def respond(query: bytes) -> bytes:
        queries.append(query[12:])
        record = b"\xc0\x0c" + struct.pack(">2HIH", A, 1, 600, 4)
        records = b"".join(record + socket.inet_aton(address) for address in known)
        return query[:2] + header(len(known))[2:] + query[12:] + records

    monkeypatch.setattr(dns, "SERVER", "")  # in every resolv.conf
    with dns_server(respond) as port:
        assert dns.addresses("shop_add", server="127.0.0.1", port=port) == known
    assert queries[:1] == [encoded("shop_add") + struct.pack(">2H", A, 1)]


def test_a_name_without_a_quick_response_counts_as_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns, "SERVER", "")
    monkeypatch.setattr(dns, "LOOKUP_TIMEOUT_S", 0.01)
    with dns_server(lambda _: None) as port:
        assert not dns.addresses("shop_add", server="127.0.0.1", port=port)
        assert dns.look_up("shop_add", server="127.0.0.1", port=port) is None, (
            "a timeout is inconclusive"
        )
        assert not any(dns.addresses(name, port=port) for name in ("", "a..b", "ä", "a" * 64))


@pytest.mark.parametrize(
    ("name", "service"),
    [("shop_add.1.kx3v9.shop_default", "shop_add"), ("add.bridge-of-mine", ""), ("", "")],
)
def test_a_container_without_a_service_has_no_service_name(
    name: str, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns, "container_name", lambda: name)
    assert dns.container_service() == service


@pytest.mark.parametrize(
    "error", [socket.gaierror("no"), TimeoutError("no"), UnicodeError("label too long")]
)
def test_a_container_without_a_name_has_no_service_name(
    error: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: str) -> str:
        raise error

    monkeypatch.setattr(dns, "SERVER", "")  # in every resolv.conf
    monkeypatch.setattr(socket, "gethostbyname", fail)
    assert dns.container_name() == ""


def test_without_dockers_dns_there_is_no_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns, "SERVER", "no such server")
    assert dns.container_name() == ""
