"""Functions' web pages in a real browser."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import sha256
from typing import TYPE_CHECKING, Any

import pytest

from funker.rpc.key_permissions import Key
from tests.integration.conftest import Served
from tests.integration.gateway.conftest import Gateway, report
from tests.integration.rpc.conftest import Hub
from tests.waiting import until

if TYPE_CHECKING:
    from selenium.webdriver import Chrome

PAGE = "def handle(): return '<!doctype html><title>page</title>'"
#: Answers with the cookies of the request, and tries to set one.
TELL = """
    import funker

    def handle(request):
        headers = {"Set-Cookie": "theirs=1; Path=/", "Content-Type": "text/html"}
        return funker.Response(request.headers.get("cookie") or "none", headers=headers)
"""
#: Stores a value, and returns the value or the name of the error.
STORE = """
    try { localStorage.seen = 'yes'; return localStorage.seen } catch (error) { return error.name }
"""
FETCH = """
    const [path, headers, done] = arguments
    fetch(path, {headers})
        .then(async (answer) => done([answer.status, await answer.text()]))
        .catch((error) => done([0, String(error)]))
"""


def fetch(browser: Chrome, path: str, **headers: str) -> Any:
    """Have the browser's page send a request, and return the status and the text."""
    return browser.execute_async_script(FETCH, path, headers)


@pytest.fixture
def page(hub: Hub, start: Callable[..., Gateway], function: Callable[..., Served]) -> str:
    """The gateway's port, with the functions `page` and `tell`."""
    function(PAGE, name="page", FUNKER_ISOLATION="none")
    function(TELL, name="tell", FUNKER_ISOLATION="none")
    report(hub, page={"http": {"host": "mine.localhost"}}, tell={})
    gateway = start()  # now, since a running gateway asks for functions every few seconds
    until(lambda: gateway("/healthz", host="mine.localhost").body != b"ok\n", within=30)
    return str(gateway.port)


def test_only_pages_at_their_own_host_name_have_storage(browser: Chrome, page: str) -> None:
    stored = {}
    for address in (
        "page.localhost:{}/",
        "page.localhost:{}/function/page",
        "mine.localhost:{}/",
        "localhost:{}/function/page",
        "tell.localhost:{}/function/page",
    ):
        browser.get("http://" + address.format(page))
        assert browser.title == "page"
        stored[address] = browser.execute_script(STORE)
    assert [*stored.values()] == ["yes"] * 3 + ["SecurityError"] * 2


def test_a_page_calls_other_functions_and_keeps_its_cookies(browser: Chrome, page: str) -> None:
    browser.get(f"http://page.localhost:{page}/")
    browser.execute_script("document.cookie = 'mine=1'")
    assert fetch(browser, "/function/tell") == [200, "none"]
    browser.get(f"http://page.localhost:{page}/function/tell")
    assert "none" in browser.page_source
    browser.get(f"http://page.localhost:{page}/")
    assert browser.execute_script("return document.cookie") == "mine=1"
    browser.get(f"http://tell.localhost:{page}/")
    assert fetch(browser, "/") == [200, "theirs=1"]


def test_a_token_typed_for_a_page_doesn_t_let_the_page_call_other_functions(
    browser: Chrome,
    hub: Hub,
    start: Callable[..., Gateway],
    function: Callable[..., Served],
    gateway_key: tuple[str, Key],
) -> None:
    function(PAGE, name="page", FUNKER_ISOLATION="none")
    function(TELL, name="tell", FUNKER_ISOLATION="none")
    file, own = gateway_key
    token = Key("ann", "", call=["page", "tell"], token=sha256(b"secret").hexdigest())
    report(hub, [own, token], page={}, tell={})
    gateway = start(FUNKER_KEY_FILE=file)
    until(lambda: gateway("/healthz", host="page.localhost").status == 401, within=30)
    browser.get(f"http://ann:secret@page.localhost:{gateway.port}/")
    browser.get(f"http://page.localhost:{gateway.port}/")
    assert browser.title == "page"
    assert fetch(browser, "/")[0] == 200, "the browser sends the token again"
    assert fetch(browser, "/function/tell")[0] == 401
    assert fetch(browser, "/function/tell", Authorization="Bearer secret") == [200, "none"]
