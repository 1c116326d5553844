"""The dashboard doesn't report success while the fact that it claims is false."""

from __future__ import annotations

import contextlib

import pytest
from playwright.sync_api import Page, expect

from funker.backends.local.process import descendants_of
from tests.integration.dashboard.conftest import ALL_RIGHTS
from tests.integration.dashboard.shop import Shop
from tests.integration.local.conftest import TemporaryMachine
from tests.integration.local.test_false_reports import RESPONDS, stalled

WAITS = "import funker\ndef handle(): return funker.wait_for('approved', within='1h') + 1"


@pytest.fixture(scope="module")
def controller():
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        machine.backend.up({"FUNKER_HTTP": str(shop.port), "FUNKER_REMOTE_DEPLOY": "1"})
        shop.admin = shop.token("ann", *ALL_RIGHTS)
        yield shop


@pytest.fixture
def shop(controller):
    yield controller
    controller.machine.clear()


def stop_polling(page: Page) -> None:
    """Keep the page as it is, like a tab in the background."""
    page.evaluate("Object.defineProperty(document, 'hidden', {value: true})")


def confirm(page: Page, button: str) -> None:
    page.get_by_role("button", name=button).first.click()
    page.get_by_role("group").locator("button.main").click()


def test_the_list_is_not_ok_while_a_function_is_stopped_or_the_gateway_is_stalled(
    shop, open_dashboard
):
    shop.deploy("add", "def handle(): return 1")
    page = open_dashboard(shop, shop.admin)
    heading = page.get_by_role("heading", level=1)
    expect(heading).to_have_text("Your function is OK")
    gateway = shop.machine.controller()["gateway"]
    with contextlib.ExitStack() as stack:
        for pid in (gateway, *descendants_of(gateway)):  # any of them may have the connection
            stack.enter_context(stalled(pid))
        expect(page.get_by_role("alert")).to_have_text("Disconnected. The data may be stale")
    expect(page.get_by_role("alert")).to_have_count(0)
    shop.machine.funker.ok("scale", "add=0")
    expect(heading).to_have_text("Your function is stopped")


def test_a_call_with_an_error_status_has_not_succeeded(shop, open_dashboard):
    shop.deploy("add", RESPONDS)
    for status, expected in ((404, "add responded with 404"), (500, "add failed")):
        called = shop.machine.funker("call", "add", f"status={status}", "--verbose")
        page = open_dashboard(shop, shop.admin, f"call/{called.stderr.split()[1]}")
        expect(page.get_by_role("heading", level=1)).to_contain_text(expected)


@pytest.mark.parametrize("button", ["Start", "Restart", "Roll back"])
def test_a_button_fails_for_a_function_that_has_been_removed(shop, open_dashboard, console, button):
    console.expected_statuses = (404, 500)
    for result in (1, 2):
        shop.deploy("add", f"def handle(): return {result}")
    if button == "Start":
        shop.machine.funker.ok("scale", "add=0")
    page = open_dashboard(shop, shop.admin, "function/add")
    page.get_by_role("button", name=button, exact=True).wait_for()
    stop_polling(page)
    shop.machine.backend.remove("add")
    page.get_by_role("button", name=button, exact=True).click()
    page.get_by_role("group").locator("button.main").click()
    expect(page.get_by_role("alert")).to_contain_text("add")


def test_a_signal_or_a_retry_that_comes_second_says_so(shop, open_dashboard):
    funker = shop.machine.funker
    shop.deploy("add", WAITS, "--workflow")
    job = funker.ok("submit", "add").stdout.strip()
    page = open_dashboard(shop, shop.admin, f"job/{job}")
    page.get_by_role("button", name="Signal").wait_for()
    stop_polling(page)
    funker.ok("jobs", "signal", job, "approved", "text")
    confirm(page, "Signal")
    expect(page.get_by_role("alert")).to_contain_text("Ignored, because another value came first")

    assert funker("jobs", "result", job).code == 1
    page = open_dashboard(shop, shop.admin, f"job/{job}")
    page.get_by_role("button", name="Retry").wait_for()
    stop_polling(page)
    funker.ok("scale", "add=0")
    funker.ok("jobs", "retry", job)
    confirm(page, "Retry")
    expect(page.get_by_role("status")).to_have_text("Already retried")


def test_a_job_that_has_ended_meanwhile_is_not_shown_as_cancelled(shop, open_dashboard):
    funker = shop.machine.funker
    shop.deploy("late", "def handle(): return 1", "--replicas", "0")
    job = funker.ok("submit", "late").stdout.strip()
    page = open_dashboard(shop, shop.admin, "jobs?function=late")
    page.get_by_role("button", name="Cancel").click()
    # The next list would replace the message, so only the cancellation gets through.
    page.route(
        "**/funker.jobs", lambda route: '"cancel"' in route.request.post_data and route.continue_()
    )
    funker.ok("scale", "late=1")
    funker.ok("jobs", "result", job)
    page.get_by_role("button", name="Cancel it").click()
    expect(page.get_by_role("status")).to_have_text("It had already ended")


def test_the_run_of_a_stopped_function_is_only_submitted(shop, open_dashboard):
    shop.deploy("report", "def handle(): return 1", "--schedule", "@yearly", "--replicas", "0")
    page = open_dashboard(shop, shop.admin, "jobs")
    confirm(page, "Run now")
    expect(page.get_by_role("status")).to_have_text("Submitted")
    expect(page.locator(".jobs")).to_contain_text("can't run: report is stopped")
