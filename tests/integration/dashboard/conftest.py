"""Debian's Chromium, driven by Playwright, on the dashboard of a live controller."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.browser import print_problems
from tests.integration.dashboard.shop import Shop
from tests.integration.local.conftest import TemporaryMachine
from tests.waiting import until

#: The rules for accessible pages that axe checks.
AXE = "axe-core@4.14.1"
#: Everything that a key can have.
ALL_RIGHTS = ("*", "funker.jobs", "funker.fleet")


@pytest.fixture(scope="module")
def shop() -> Iterator[Shop]:
    """The sample shop. Tests that need its problems also use `current_problems`."""
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        shop.open()
        shop.make_traffic()
        failed_jobs = ("jobs", "ls", "--state", "dead", "--json")
        until(lambda: len(machine.funker.ok(*failed_jobs).json) == 2, "the failed jobs")
        yield shop


@pytest.fixture
def current_problems(shop: Shop) -> None:
    """Continue the shop's metrics up to now, because only the last minutes show a problem."""
    shop.backfill()
    until(lambda: "Slow because of price" in shop.machine.funker.ok("ls").stdout, "the diagnosis")


OpenUrl = Callable[..., Page]


class Console(list[str]):
    """The messages in the browser's console."""

    #: Statuses that the test expects. The dashboard keeps polling, even after the test's last line.
    expected_statuses: tuple[int, ...] = ()


@pytest.fixture
def console() -> Iterator[Console]:
    """The console, which must have only expected lines in the end."""
    messages = Console()
    yield messages
    expected = [
        f"Failed to load resource: .* status of {pattern}" for pattern in messages.expected_statuses
    ]
    others = [line for line in messages if not any(re.match(pattern, line) for pattern in expected)]
    assert others == []


@pytest.fixture
def open_url(chromium: Browser, console: Console) -> Iterator[OpenUrl]:
    """Opens an address in a new profile."""
    contexts = []

    def open_page(address: str, **context_options) -> Page:
        context = chromium.new_context(**context_options)
        contexts.append(context)
        page = context.new_page()
        print_problems(page)
        page.on("console", lambda message: console.append(message.text))
        page.on("pageerror", lambda error: console.append(str(error)))
        page.goto(address)
        return page

    yield open_page
    for context in contexts:
        context.close()


@pytest.fixture
def open_dashboard(open_url: OpenUrl) -> Callable[..., Page]:
    """Opens the dashboard of a shop, and signs in with a token."""

    def sign_in(shop: Shop, token: str, route: str = "", **context_options) -> Page:
        page = open_url(f"{shop.url}/#/{route}", **context_options)
        page.get_by_label("Or enter a token").fill(token)
        page.get_by_role("button", name="Sign in").click()
        page.get_by_role("banner").wait_for()
        return page

    return sign_in


@pytest.fixture(scope="session")
def axe(tmp_path_factory: pytest.TempPathFactory) -> Callable[[Page], list[str]]:
    """Returns a function that lists a page's accessibility violations."""
    directory = tmp_path_factory.mktemp("axe")
    command = ["npm", "pack", "--json", AXE]
    packed = subprocess.run(command, cwd=directory, check=True, capture_output=True, text=True)
    subprocess.run(
        ["tar", "xzf", json.loads(packed.stdout)[0]["filename"]], cwd=directory, check=True
    )
    source = Path(directory / "package" / "axe.min.js").read_text()

    def check(page: Page) -> list[str]:
        page.evaluate(source)
        results = page.evaluate("axe.run({resultTypes: ['violations']})")
        return [
            f"{violation['id']}: {re.sub(' +', ' ', node['html'])[:200]} {node['failureSummary']}"
            for violation in results["violations"]
            for node in violation["nodes"]
        ]

    return check
