"""The session cookie: its attributes, and the requests for which it is valid."""

from __future__ import annotations

import pytest

from funker.gateway.request.sessions import CLEAR_COOKIE, SESSION_TTL_S, Sessions

NOW = 1_800_000_000.0
SECRET = b"shared by all gateways"
HOST = "shop.example.com"
CREDENTIAL = "0f" * 32
ATTRIBUTES = {b"Path=/", b"Secure", b"HttpOnly", b"SameSite=Lax"}
#: A literal, because browsers keep their cookies across upgrades. Issued at `NOW`.
COOKIE = b"__Host-funker=%b.1802592000.%b" % (
    CREDENTIAL.encode(),
    b"402203bd080d28ea238c0a09d74099a5b4fa592c8154a412fc2530944020d588",
)


def signed_in(
    cookie: bytes = COOKIE,
    *,
    host: str = HOST,
    now: float = NOW,
    secret: bytes = SECRET,
    headers: dict[bytes, bytes] | None = None,
) -> str:
    """Return the credential that a gateway finds in a request."""
    sent = {b"host": host.encode(), b"cookie": cookie, **(headers or {})}
    return Sessions(secret).extract([*sent.items()], now)[1]


def test_the_cookie_is_for_https_only_and_hidden_from_scripts():
    name, value = Sessions(SECRET).cookie(CREDENTIAL, HOST, NOW)
    cookie, *attributes = value.split(b"; ")
    assert (name, cookie) == (b"set-cookie", COOKIE)
    assert set(attributes) == ATTRIBUTES | {b"Max-Age=2592000"}


def test_signing_out_replaces_the_cookie_with_an_expired_one():
    name, value = CLEAR_COOKIE
    assert name == b"set-cookie"
    assert set(value.split(b"; ")) == ATTRIBUTES | {b"__Host-funker=", b"Max-Age=0"}


@pytest.mark.parametrize(
    ("host", "credential"),
    [
        (HOST, CREDENTIAL),
        ("SHOP.example.com:8443", CREDENTIAL),
        ("blog.example.com", ""),
        ("example.com", ""),
        ("", ""),
    ],
)
def test_the_cookie_is_valid_for_one_host(host, credential):
    assert signed_in(host=host) == credential


@pytest.mark.parametrize(
    ("age_s", "credential"),
    [(SESSION_TTL_S - 1, CREDENTIAL), (SESSION_TTL_S, ""), (2 * SESSION_TTL_S, "")],
)
def test_the_cookie_expires(age_s, credential):
    assert signed_in(now=NOW + age_s) == credential


@pytest.mark.parametrize(
    "cookie",
    [
        pytest.param(COOKIE.replace(b"=0f", b"=1f"), id="another credential"),
        pytest.param(COOKIE.replace(b".18", b".19"), id="a later expiry"),
        pytest.param(COOKIE[:-1], id="a truncated signature"),
        pytest.param(COOKIE.rpartition(b".")[0], id="no signature"),
        pytest.param(b"__Host-funker=", id="empty"),
        pytest.param(b"__Host-funker=\xff.\xff.\xff", id="not UTF-8"),
        pytest.param(b"other" + COOKIE, id="another name"),
        pytest.param(b"theme=dark", id="absent"),
    ],
)
def test_a_changed_cookie_is_invalid(cookie):
    assert signed_in(cookie) == ""


def test_a_gateway_with_another_secret_rejects_the_cookie():
    assert signed_in(secret=b"another") == ""


def test_a_gateway_without_a_secret_accepts_only_its_own_cookies():
    issuer, other = Sessions(), Sessions()
    cookie = issuer.cookie(CREDENTIAL, HOST, NOW)[1].partition(b";")[0]
    headers = [(b"host", HOST.encode()), (b"cookie", cookie)]
    assert [gateway.extract(headers, NOW)[1] for gateway in (issuer, other)] == [CREDENTIAL, ""]


@pytest.mark.parametrize(
    ("case", "site", "destination", "origin", "is_valid"),
    [
        ("the app's script", "same-origin", "empty", "", True),
        ("the app's form without a referrer", "same-origin", "document", "null", True),
        ("a request that the user starts", "none", "empty", "", True),
        ("a link on another site", "cross-site", "document", "", True),
        ("the app's WebSocket", "", "", f"https://{HOST}", True),
        ("a browser without fetch metadata", "", "", "", True),
        ("a sibling's script", "same-site", "empty", "https://blog.example.com", False),
        ("a sibling's form", "same-site", "document", "https://blog.example.com", False),
        ("a sibling's image", "same-site", "image", "", False),
        ("a sibling's frame", "same-site", "iframe", "", False),
        ("a sibling's WebSocket", "", "", "https://blog.example.com", False),
        ("a WebSocket from another port", "", "", f"https://{HOST}:8443", False),
        ("an opaque origin", "", "", "null", False),
    ],
)
def test_other_sites_can_only_link_to_the_app(case, site, destination, origin, is_valid):
    headers = {b"sec-fetch-site": site, b"sec-fetch-dest": destination, b"origin": origin}
    sent = {name: value.encode() for name, value in headers.items() if value}
    assert signed_in(headers=sent) == (CREDENTIAL if is_valid else "")


@pytest.mark.parametrize(
    ("sent", "passed", "credential"),
    [
        ([COOKIE], [], CREDENTIAL),
        ([b"a=1; " + COOKIE + b";b=2"], [b"a=1; b=2"], CREDENTIAL),
        ([b"a=1", COOKIE, b"b=2"], [b"a=1; b=2"], CREDENTIAL),
        ([COOKIE + b"; __Host-funker=stale"], [], CREDENTIAL),
        ([b"__Host-funker=stale; a=1"], [b"a=1"], ""),
        ([b"a=1;b=2", b"c=3"], [b"a=1;b=2", b"c=3"], ""),
    ],
    ids=["alone", "among others", "several headers", "twice", "invalid", "absent"],
)
def test_the_app_gets_all_cookies_but_this_one(sent, passed, credential):
    def headers(cookies):
        return [(b"host", HOST.encode()), *((b"cookie", cookie) for cookie in cookies)]

    assert Sessions(SECRET).extract(headers(sent), NOW) == (headers(passed), credential)
