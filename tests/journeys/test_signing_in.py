"""Colleagues sign in to web apps that aren't public, in a browser."""

from __future__ import annotations

import os
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.integration.dashboard.conftest import axe  # noqa: F401
from tests.journeys.conftest import LocalPlatform
from tests.waiting import until

APP = """
import json

PAGE = '''<!doctype html><title>app</title><p id="who">%s</p>
<form method="post" action="%s"><button>Send</button></form>'''

async def app(scope, receive, send):
    headers = {name.decode(): value.decode() for name, value in scope["headers"]}
    user = headers.get("x-forwarded-user", "nobody")
    if scope["type"] == "websocket":
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "text": user})
        while (await receive())["type"] != "websocket.disconnect":
            pass
        return
    page = PAGE % (user, scope["query_string"].decode().removeprefix("to="))
    own = [(b"content-type", b"text/html"), (b"set-cookie", b"own=1")]
    await send({"type": "http.response.start", "status": 200, "headers": own})
    body = json.dumps(headers) if scope["path"] == "/headers" else page
    await send({"type": "http.response.body", "body": body.encode()})
"""
CONNECT = """(url) => new Promise((tell) => {
    const socket = new WebSocket(url.replace("http", "ws"));
    socket.onmessage = ({data}) => tell(data);
    socket.onclose = () => { document.title = "closed"; tell("refused"); };
})"""
HEADERS = """() => fetch("/headers", {headers: {authorization: "Own 1", "x-forwarded-user": "x"}})
    .then((answer) => answer.ok ? answer.json() : answer.status)"""


@pytest.fixture(scope="module")
def tool(local_platform: LocalPlatform) -> str:
    """The address of a private app. A private `wiki` and a public `blog` share its domain."""
    source = local_platform.write("", "tool", app_py=APP)
    server = f"sh -c 'exec {sys.executable} -m uvicorn app:app --port $PORT --lifespan off'"
    for name, *more in (["tool"], ["wiki", "--idempotent"], ["blog", "--public"]):
        options = ("--port", "3000", "--command", server, "--http-host", f"{name}.apps.localhost")
        local_platform.funker.ok("deploy", "--reset", source, name, *options, *more)
    return local_platform.url.replace("127.0.0.1", "tool.apps.localhost")


def sign_in_by_invitation(platform: LocalPlatform, page: Page, name: str) -> str:
    (link,) = platform.funker.ok("invite", name, "--call", "tool").stdout.split()
    page.goto(link)
    page.get_by_role("button", name="Open").click()
    expect(page.locator("#who")).to_have_text(name)
    return link


def test_an_invitation_opens_one_app_once(local_platform, tool, page: Page):
    link = sign_in_by_invitation(local_platform, page, "ada")
    assert page.url == f"{tool}/"
    got = page.evaluate(HEADERS)
    assert (got["x-forwarded-user"], got["authorization"], got["cookie"]) == (
        "ada",
        "Own 1",
        "own=1",
    )
    assert page.reload().headers["cache-control"] == "private"

    (cookie,) = [item for item in page.context.cookies() if item["name"] == "__Host-funker"]
    for host, headers in (
        ("wiki", {"Cookie": f"__Host-funker={cookie['value']}"}),
        ("tool", {"Cookie": f"__Host-funker={cookie['value'].replace('.', '.9', 1)}"}),
        ("tool", {"Authorization": f"Bearer {cookie['value'].partition('.')[0]}"}),
    ):
        request = urllib.request.Request(local_platform.url, None, headers)
        request.add_header("Host", f"{host}.apps.localhost")
        with pytest.raises(urllib.error.HTTPError, match=r"40[13]") as refused:
            urllib.request.urlopen(request)
        refused.value.close()

    page.goto(f"{tool}/.funker/sign-out")
    expect(page.get_by_text("You are signed out.")).to_be_visible()
    assert page.goto(tool).status == 401
    page.goto(link)
    page.get_by_role("button", name="Open").click()
    expect(page.get_by_role("alert")).to_contain_text("This link has been used")
    sign_in_by_invitation(local_platform, page, "ada")


def test_signing_in_with_a_token_redirects_to_the_requested_url(
    local_platform,
    tool,
    page: Page,
    axe,  # noqa: F811
):
    other, right = (
        local_platform.funker.ok("keys", "create", f"of-{app}", "--call", app, "--json").json[
            "token"
        ]
        for app in ("tool", "wiki")
    )
    wanted = tool.replace("tool", "wiki") + "/a?b=c#d"
    page.goto(wanted)
    assert axe(page) == []
    for token, message in (("secret", "begins with funker_"), (other, "doesn't open this app")):
        page.get_by_label("Token").fill(token)
        page.get_by_role("button", name="Sign in").click()
        expect(page.get_by_role("alert")).to_contain_text(message)
    for scheme in ("light", "dark") if (pictures := os.environ.get("FUNKER_PICTURES")) else ():
        for width in (390, 1280):
            page.emulate_media(color_scheme=scheme)
            page.set_viewport_size({"width": width, "height": 600})
            page.screenshot(path=Path(pictures, f"sign-in-{scheme}-{width}.png"))
    page.get_by_label("Token").fill(right)
    page.get_by_role("button", name="Sign in").click()
    expect(page.locator("#who")).to_have_text("of-wiki")
    assert page.url == wanted


def test_funker_open_signs_in_without_a_click(local_platform, tool, page: Page):
    page.goto(local_platform.funker.ok("open", "tool", "--no-browser").stdout)
    expect(page.locator("#who")).to_contain_text("page-")


def test_a_session_ends_with_its_key_while_a_page_is_open(local_platform, tool, page: Page):
    sign_in_by_invitation(local_platform, page, "bob")
    assert page.evaluate(CONNECT, tool) == "bob"
    local_platform.funker.ok("keys", "rm", "bob")
    expect(page).to_have_title("closed")
    assert page.evaluate(HEADERS) == 401
    page.get_by_role("button", name="Send").click()
    expect(page.get_by_text("the form wasn't sent")).to_be_visible()


def test_another_app_on_the_domain_cannot_use_a_user_s_session(local_platform, tool, page: Page):
    sign_in_by_invitation(local_platform, page, "eve")
    page.goto(f"{tool.replace('tool', 'blog')}/?to={tool}")
    expect(page.locator("#who")).to_have_text("nobody")
    assert page.evaluate(CONNECT, tool) == "refused"
    page.get_by_role("button", name="Send").click()
    expect(page.get_by_text("the form wasn't sent")).to_be_visible()
    page.goto(tool.replace("tool", "blog"))
    page.evaluate("(url) => { location = url; }", tool)  # like a link
    expect(page.locator("#who")).to_have_text("eve")


def test_an_api_key_cannot_create_invitations(local_platform, tool):
    key = local_platform.funker.ok("keys", "create", "any", "--call", "blog", "--json").json
    for body in (
        f'{{"do": "invite_to_app", "lasts": 60, "credential": "{"a" * 64}"}}',
        f'{{"do": "invite", "token": "app:{"a" * 64}"}}',
    ):
        response = local_platform.request(
            "/function/funker.page", body, "application/json", token=key["token"]
        )
        assert response[0] == 403, response


def test_an_installed_app_can_sign_out_and_be_invited_again(local_platform, page: Page):
    source = local_platform.write(
        "",
        "pwa",
        index_html='<h1>the app</h1><script>navigator.serviceWorker.register("/sw.js")</script>',
        sw_js="""
            addEventListener("install", (event) => event.waitUntil(
                caches.open("app").then((cache) => cache.add("/")).then(() => skipWaiting())));
            addEventListener("fetch", (event) =>
                event.request.mode === "navigate" && event.respondWith(caches.match("/")));
        """,
    )
    server = "sh -c 'exec python3 -m http.server -b 127.0.0.1 $PORT'"
    local_platform.funker.ok("deploy", source, "--port", "3000", "--command", server)
    url = local_platform.url.replace("127.0.0.1", "pwa.localhost")

    def accept_invitation() -> None:
        page.goto(local_platform.funker.ok("invite", "guest", "--call", "pwa").stdout.strip())
        page.get_by_role("button", name="Open").click()
        expect(page.get_by_role("heading")).to_have_text("the app")
        page.evaluate("navigator.serviceWorker.ready")

    def shows_sign_in() -> bool:
        page.goto(f"{url}/")
        return page.get_by_label("Token").is_visible()

    accept_invitation()
    assert page.goto(f"{url}/").from_service_worker
    page.goto(f"{url}/.funker/sign-out")
    expect(page.get_by_text("You are signed out.")).to_be_visible()
    until(shows_sign_in, "the worker to be unregistered")
    accept_invitation()
