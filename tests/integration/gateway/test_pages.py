"""Functions' web pages in a real browser."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256

import pytest
from playwright.sync_api import Page

from funker.protocol.key_permissions import Key
from tests.browser import TIMEOUT_MS
from tests.integration.client.conftest import RouterProcess
from tests.integration.conftest import SupervisedReplica
from tests.integration.gateway.conftest import Gateway, send_catalogue
from tests.waiting import until

PAGE = """
    import funker

    def handle():
        page = "<!doctype html><title>page</title>"
        return funker.Response(page, headers={"Content-Type": "text/html"})
"""
#: Responds with the cookies of the request, and tries to set one.
ECHO_COOKIES = """
    import funker

    def handle(request):
        headers = {"Set-Cookie": "theirs=1; Path=/", "Content-Type": "text/html"}
        return funker.Response(request.headers.get("cookie") or "none", headers=headers)
"""
#: Stores a value, and returns the value or the name of the error.
STORE = """() => {
    try { localStorage.seen = 'yes'; return localStorage.seen } catch (error) { return error.name }
}"""
FETCH = """async ([path, headers, timeout]) => {
    const response = await fetch(path, {headers, signal: AbortSignal.timeout(timeout)})
    return [response.status, await response.text()]
}"""


def fetch(page: Page, path: str, **headers: str):
    """Have the page send a request, and return the status and the text."""
    return page.evaluate(FETCH, [path, headers, TIMEOUT_MS])


@pytest.fixture
def port(
    router: RouterProcess,
    start_gateway: Callable[..., Gateway],
    start_function: Callable[..., SupervisedReplica],
) -> str:
    """The gateway's port, with the functions `page` and `cookies`."""
    start_function(PAGE, name="page", FUNKER_ISOLATION="none")
    start_function(ECHO_COOKIES, name="cookies", FUNKER_ISOLATION="none")
    send_catalogue(router, page={"http": {"host": "mine.localhost"}}, cookies={})
    gateway = (
        start_gateway()
    )  # now, since a running gateway refreshes its cache only every few seconds
    until(lambda: gateway("/healthz", host="mine.localhost").body != b"ok\n", within=30)
    return str(gateway.port)


def test_only_pages_at_their_own_host_name_have_storage(page: Page, port: str) -> None:
    stored = {}
    for address in (
        "page.localhost:{}/",
        "page.localhost:{}/function/page",
        "mine.localhost:{}/",
        "localhost:{}/function/page",
        "cookies.localhost:{}/function/page",
    ):
        page.goto("http://" + address.format(port))
        assert page.title() == "page"
        stored[address] = page.evaluate(STORE)
    assert [*stored.values()] == ["yes"] * 3 + ["SecurityError"] * 2


def test_a_page_calls_other_functions_and_keeps_its_cookies(page: Page, port: str) -> None:
    page.goto(f"http://page.localhost:{port}/")
    page.evaluate("document.cookie = 'mine=1'")
    assert fetch(page, "/function/cookies") == [200, "none"]
    page.goto(f"http://page.localhost:{port}/function/cookies")
    assert "none" in page.content()
    page.goto(f"http://page.localhost:{port}/")
    assert page.evaluate("document.cookie") == "mine=1"
    page.goto(f"http://cookies.localhost:{port}/")
    assert fetch(page, "/") == [200, "theirs=1"]


def test_a_token_typed_for_a_page_doesn_t_let_the_page_call_other_functions(
    page: Page,
    router: RouterProcess,
    start_gateway: Callable[..., Gateway],
    start_function: Callable[..., SupervisedReplica],
    gateway_key: tuple[str, Key],
) -> None:
    start_function(PAGE, name="page", FUNKER_ISOLATION="none")
    start_function(ECHO_COOKIES, name="cookies", FUNKER_ISOLATION="none")
    file, own = gateway_key
    token = Key("ann", "", call=["page", "cookies"], token=sha256(b"secret").hexdigest())
    send_catalogue(router, [own, token], page={}, cookies={})
    gateway = start_gateway(FUNKER_KEY_FILE=file)
    until(lambda: gateway("/healthz", host="page.localhost").status == 401, within=30)
    page.goto(f"http://ann:secret@page.localhost:{gateway.port}/")
    page.goto(f"http://page.localhost:{gateway.port}/")
    assert page.title() == "page"
    assert fetch(page, "/")[0] == 200, "the browser sends the token again"
    assert fetch(page, "/function/cookies")[0] == 401
    assert fetch(page, "/function/cookies", Authorization="Bearer secret") == [200, "none"]
