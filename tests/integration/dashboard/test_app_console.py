"""The dashboard as a console for an app: its URL, replicas and commits, restart and rollback."""

from __future__ import annotations

import contextlib
import http.client
import re
import subprocess
import textwrap

import pytest
from playwright.sync_api import expect

from tests.integration.dashboard import storefront
from tests.integration.dashboard.conftest import ALL_RIGHTS
from tests.integration.dashboard.shop import Shop
from tests.integration.local.conftest import TemporaryMachine
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S

HOST = "shop.localhost"
SUBJECTS = ("Add the shop", "Charge <b>cards</b> directly")


@pytest.fixture(scope="module")
def shop():
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        machine.backend.up({"FUNKER_HTTP": str(shop.port), "FUNKER_REMOTE_DEPLOY": "1"})
        shop.deploy("hook", "def handle(): return 1", "--public-path", "/github", "--min", "0")
        source = machine.write("", "shop", app_py=textwrap.dedent(storefront.SERVER))
        options = ("--public", "--http-host", HOST, "--port", str(free_port()), "--replicas", "2")

        def git(*words):
            command = ["git", "-c", "user.name=Ann", "-c", "user.email=ann@example.com", *words]
            return subprocess.check_output(command, cwd=source, text=True).strip()

        git("init", "--quiet")
        shop.commits = []
        for subject in SUBJECTS:
            (source / "notes.txt").write_text(subject)
            git("add", ".")
            git("commit", "--quiet", "--no-gpg-sign", "--message", subject)
            shop.commits.append(git("rev-parse", "--short=7", "HEAD"))
            machine.funker.ok("deploy", source, *options, "--command", "python3 app.py")
        shop.admin = shop.token("ann", *ALL_RIGHTS)
        yield shop


def pay(shop):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", shop.port)) as client:
        client.request("POST", "/cart/1/pay", headers={"Host": HOST})
        assert client.getresponse().status == 500


def test_the_list_shows_urls_and_what_is_public(shop, open_dashboard, axe):
    page = open_dashboard(shop, shop.admin)
    app, hook = (page.locator(".row", has_text=name) for name in (HOST, "hook"))
    link = app.get_by_role("link", name=HOST)
    expect(link).to_have_attribute("href", f"http://{HOST}:{shop.port}/")
    expect(app.locator(".tag")).to_have_text("public")
    expect(hook.locator(".url")).to_contain_text("/function/hook")
    expect(hook.locator(".tag")).to_have_text("partly public")
    assert axe(page) == []


def test_a_key_for_the_app_alone_sees_no_replicas_and_can_t_restart(shop, open_dashboard):
    page = open_dashboard(shop, shop.token("bob", "shop"), "function/shop")
    expect(page.locator(".address .tag")).to_have_text("public")
    expect(page.locator(".replica-list, .versions, .call-form")).to_have_count(0)


def test_replicas_have_a_node_an_age_and_their_errors(shop, open_dashboard, axe):
    for _ in range(7):
        pay(shop)
    page = open_dashboard(shop, shop.admin, "function/shop")
    rows = page.locator(".replica-list tbody tr")
    expect(rows).to_have_count(2)
    page.wait_for_function(
        """() => [...document.querySelectorAll(".replica-list td:last-child")]
            .reduce((sum, cell) => sum + Number(cell.textContent), 0) === 7"""
    )
    _, node, state, age, _ = rows.first.locator("td").all_inner_texts()
    assert (node, state) == (shop.machine.backend.nodes()[0].name, "running")
    assert re.fullmatch(r"\d+ (s|min)", age)
    expect(page.locator(".problem.bad")).to_contain_text("POST /cart/:id/pay fails most often")
    assert axe(page) == []


def test_a_rollback_is_confirmed_and_has_the_commit_of_the_restored_version(shop, open_dashboard):
    page = open_dashboard(shop, shop.admin, "function/shop")
    versions = page.locator(".versions li")
    first, second = (
        f"{commit} {text}" for commit, text in zip(shop.commits, SUBJECTS, strict=True)
    )
    expect(versions).to_contain_text([second, first])
    for _ in ("ask", "confirm"):
        versions.last.get_by_role("button", name="Roll back").click()
    notice = page.locator(".problem.done")
    expect(notice).to_contain_text("Rolled back to version 1")
    expect(notice).to_contain_text(re.compile(r"By ann at \d\d:\d\d\. 2 replicas are running\."))
    expect(versions.first).to_contain_text(first)
    page.reload()
    expect(notice).to_be_visible()


def test_a_restart_replaces_the_replicas(shop, open_dashboard):
    def replicas():
        return {task["replica"] for task in shop.machine.backend.inspect("shop")["tasks"]}

    page = open_dashboard(shop, shop.admin, "function/shop")
    before = replicas()
    for _ in ("ask", "confirm"):
        page.get_by_role("button", name="Restart").click()
    expect(page.get_by_text("Restarted 2 replicas")).to_be_visible(timeout=WAIT_TIMEOUT_S * 1000)
    for name in before:
        expect(page.locator(f'.replica-list [title="{name}"]')).to_have_count(0)
    assert len(replicas() - before) == 2


def test_a_function_with_an_allow_list_shows_whom_it_refuses(shop, open_dashboard):
    shop.deploy("office", "def handle(): return 1", "--public", "--allow-ip", "192.0.2.7")
    for _ in range(5):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", shop.port)) as client:
            client.request("GET", "/function/office")
            assert client.getresponse().status == 403
    page = open_dashboard(shop, shop.admin, "function/office")
    expect(page.locator(".address .tag")).to_have_text("some addresses")
    expect(page.get_by_text("public, only from 192.0.2.7/32")).to_be_visible()
    expect(
        page.get_by_text("Refused since the router started: 5 address not allowed")
    ).to_be_visible()
    expect(page.get_by_text("office doesn't accept requests from 127.0.0.1")).to_be_visible()
