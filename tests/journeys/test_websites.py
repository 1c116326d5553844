"""Unmodified web apps behave the same behind Funker as they do standalone.

Every test runs against every app. The apps are in `websites/`.
"""

from __future__ import annotations

import hashlib
import ipaddress

import pytest

from tests.backend_cases import local, on_backends, swarm
from tests.journeys.conftest import Platform
from tests.journeys.hosting import CATALOGUE, COMMANDS, deploy, hosting
from tests.journeys.website import STEP_TIMEOUT_S, Website

all_apps = pytest.mark.parametrize("site", COMMANDS, indirect=True)
#: The apps with a program of their own.
shops = pytest.mark.parametrize("site", ["python", "node"], indirect=True)


@pytest.fixture(scope="module")
def site(platform: Platform, request: pytest.FixtureRequest) -> Website:
    return deploy(hosting(platform), request.param, request.param, "-e", "RELEASE=1")


# Pages and files


@shops
def test_the_app_sees_its_host_name_and_the_client_s_address(site: Website) -> None:
    host, client_address = site.request("GET", "/visit").body.decode().split()
    assert host == site.host
    assert ipaddress.ip_address(client_address)


@shops
def test_a_login_keeps_its_session(site: Website) -> None:
    done = site.request("POST", "/login", b"user=ada&password=secret")
    assert (done.status, done.headers["Location"]) == (303, "/me")
    cookies = [cookie.partition(";")[0] for cookie in done.headers.get_all("Set-Cookie", [])]
    assert cookies == ["session=ada-1234", "theme=dark"]
    assert site.request("GET", "/me", Cookie="; ".join(cookies)).body == b"ada"


@all_apps
def test_the_app_checks_passwords_itself(site: Website) -> None:
    refused = site.request("GET", "/me")
    assert refused.status == 401
    assert refused.headers["WWW-Authenticate"].startswith("Basic realm=")
    assert site.request("GET", "/me", Authorization="Basic YWRhOndyb25n").status == 401
    assert site.request("GET", "/me", Authorization="Basic YWRhOnNlY3JldA==").body == b"ada"


@all_apps
def test_the_app_s_redirect_is_passed_on_unchanged(site: Website) -> None:
    moved = site.request("GET", "/old")
    assert (moved.status, moved.headers["Location"]) == (301, "/new?from=old#top")


@shops
@pytest.mark.parametrize("has_length", [True, False])
def test_a_large_upload_arrives_complete(site: Website, has_length: bool) -> None:
    body = CATALOGUE if has_length else iter([CATALOGUE[:1000], CATALOGUE[1000:]])
    assert (
        site.request("PUT", "/upload", body).body.decode() == hashlib.sha256(CATALOGUE).hexdigest()
    )


@shops
def test_expect_100_continue_is_supported(site: Website) -> None:
    """As curl does."""
    with site.socket() as connection:
        head = f"PUT /upload HTTP/1.1\r\nHost: {site.host}\r\nContent-Length: 6\r\n"
        connection.sendall(f"{head}Expect: 100-continue\r\n\r\n".encode())
        assert connection.recv(1000) == b"HTTP/1.1 100 Continue\r\n\r\n"
        connection.sendall(b"apples")
        assert connection.recv(1000).startswith(b"HTTP/1.1 200 OK\r\n")


@shops
def test_an_offered_h2c_upgrade_is_ignored(site: Website) -> None:
    """As Java's does, which would like HTTP/2."""
    offer = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2_Settings": "AAMA"}
    response = site.request("PUT", "/upload", b"apples", **offer)
    assert response.body.decode() == hashlib.sha256(b"apples").hexdigest()


@on_backends(["site"], [*map(local, COMMANDS), swarm("nginx")], indirect=["site"])
def test_a_download_can_be_resumed_with_a_range_request(site: Website) -> None:
    assert site.request("GET", "/catalogue.bin").body == CATALOGUE
    rest = site.request("GET", "/catalogue.bin", Range="bytes=1000000-")
    assert (rest.status, rest.body) == (206, CATALOGUE[1_000_000:])
    assert rest.headers["Content-Range"] == f"bytes 1000000-{len(CATALOGUE) - 1}/{len(CATALOGUE)}"


@all_apps
def test_head_returns_the_content_length(site: Website) -> None:
    response = site.request("HEAD", "/catalogue.bin")
    assert (response.status, response.headers["Content-Length"]) == (200, str(len(CATALOGUE)))


# Connections that stay open


@shops
def test_server_sent_events_are_not_buffered(site: Website) -> None:
    connection = site.connection()
    connection.request("GET", "/events", headers={"Host": site.host})
    stream = connection.getresponse()
    assert stream.getheader("Content-Type", "").startswith("text/event-stream")
    assert stream.readline() == b"data: welcome\n"
    for news in (b"apples", b"pears"):
        assert stream.readline() == b"\n"
        site.request("POST", "/events", news)
        assert stream.readline() == b"data: %s\n" % news
    connection.close()


@shops
def test_a_websocket_echoes_messages(site: Website) -> None:
    with site.chat() as chat:
        for text in ("apples", "pears"):
            chat.send(text)
            assert chat.recv(STEP_TIMEOUT_S) == text


@all_apps
def test_pipelined_requests_get_their_responses_in_order(site: Website) -> None:
    paths = ("/old", "/", "/me", "/old")
    with site.socket() as connection:
        for path in paths[:-1]:
            connection.sendall(f"GET {path} HTTP/1.1\r\nHost: {site.host}\r\n\r\n".encode())
        last = f"GET {paths[-1]} HTTP/1.1\r\nHost: {site.host}\r\nConnection: close\r\n\r\n"
        connection.sendall(last.encode())
        responses = b"".join(iter(lambda: connection.recv(1 << 16), b""))
    statuses = [part[:3] for part in responses.split(b"HTTP/1.1 ")[1:]]
    assert statuses == [b"301", b"200", b"401", b"301"]


# Request smuggling

#: A second request, which only a lenient parser finds in the body of the first.
HIDDEN = b"POST /orders?id=hidden HTTP/1.1\r\nHost: HOST\r\nContent-Length: 0\r\n\r\n"
CHUNKED = b"0\r\n\r\n" + HIDDEN
#: Header lines, and the body behind them. LENGTH stands for the body's length, and SIZE for the
#: second request's in hexadecimal.
AMBIGUOUS = {
    "the connection's own length": (
        b"Connection: content-length\r\nContent-Length: LENGTH",
        HIDDEN,
    ),
    "the connection's own coding": (
        b"Connection: transfer-encoding\r\nTransfer-Encoding: chunked",
        b"SIZE\r\n%s\r\n0\r\n\r\n" % HIDDEN,
    ),
    "length and chunks": (b"Content-Length: LENGTH\r\nTransfer-Encoding: chunked", CHUNKED),
    "chunks and length": (b"Transfer-Encoding: chunked\r\nContent-Length: LENGTH", CHUNKED),
    "two lengths": (b"Content-Length: LENGTH\r\nContent-Length: 0", HIDDEN),
    "a list of lengths": (b"Content-Length: LENGTH, 0", HIDDEN),
    "a length with a sign": (b"Content-Length: +LENGTH", HIDDEN),
    "a folded length": (b"Content-Length:\r\n LENGTH", HIDDEN),
    "a folded coding": (b"Content-Length: LENGTH\r\nTransfer-Encoding:\r\n chunked", CHUNKED),
    "a length in a folded line": (b"X-A: b\r\n Content-Length: LENGTH", HIDDEN),
    "a space before the length's colon": (b"Content-Length : LENGTH", HIDDEN),
    "a space before the coding's colon": (
        b"Content-Length: LENGTH\r\nTransfer-Encoding : chunked",
        CHUNKED,
    ),
    "a length after a bare line feed": (b"X-A: b\nContent-Length: LENGTH", HIDDEN),
    "a coding after a bare line feed": (
        b"Content-Length: LENGTH\r\nX-A: b\nTransfer-Encoding: chunked",
        CHUNKED,
    ),
    "a coding after a bare return": (
        b"Content-Length: LENGTH\r\nX-A: b\rTransfer-Encoding: chunked",
        CHUNKED,
    ),
    **{
        f"the coding {coding!r}": (
            b"Content-Length: LENGTH\r\nTransfer-Encoding: %s" % coding.encode("latin-1"),
            CHUNKED,
        )
        for coding in (
            *("xchunked", "chunkedx", "CHUNKED", "\tchunked", "\x0bchunked", '"chunked"'),
            *("chunked, identity", "identity, chunked", "chunked;a=b", "chunked\r\nA: b", ""),
        )
    },
    "a chunk's length with a sign": (b"Transfer-Encoding: chunked", b"+0\r\n\r\n" + HIDDEN),
    "chunks with bare line feeds": (b"Transfer-Encoding: chunked", b"0\n\n" + HIDDEN),
}


@shops
@pytest.mark.parametrize("framing", AMBIGUOUS)
def test_ambiguous_framing_cannot_smuggle_a_request(site: Website, framing: str) -> None:
    lines, body = AMBIGUOUS[framing]
    hidden = HIDDEN.replace(b"HOST", site.host.encode())
    body = body.replace(HIDDEN, hidden).replace(b"SIZE", b"%x" % len(hidden))
    lines = lines.replace(b"LENGTH", b"%d" % len(body))
    with site.socket() as connection:
        head = b"PUT /upload HTTP/1.1\r\nHost: %s\r\n%s\r\n\r\n" % (site.host.encode(), lines)
        connection.sendall(head + body)
        assert connection.recv(1 << 16).startswith(b"HTTP/1.1 ")
        # A hidden request would come before these, or get one of their responses.
        for _ in range(3):
            assert site.request("GET", "/").body == b"release 1"
    assert "hidden" not in site.orders()
