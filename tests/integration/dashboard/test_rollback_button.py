"""The button that rolls a slow function back. The test changes its shop, so it has its own."""

from __future__ import annotations

from playwright.sync_api import expect

from tests.integration.dashboard.conftest import ALL_RIGHTS


def test_a_rollback_needs_remote_deploy_and_otherwise_its_command_is_shown(shop, open_dashboard):
    page = open_dashboard(shop, shop.token("ann", *ALL_RIGHTS), "function/price")
    page.get_by_role("button", name="Roll back to version 2").click()
    page.get_by_text("Roll back to version 2? Calls wait until it is ready.").wait_for()
    page.get_by_role("button", name="Roll back", exact=True).first.click()
    expect(page.get_by_text("Rollback to 2")).to_be_visible()
    expect(page.get_by_text("Slow since version 3")).to_have_count(0)
    (newest, *_) = shop.machine.backend.versions("price")
    assert (newest.number, newest.repeats, newest.about.by) == (4, 2, "ann")
    # Without the right to deploy, the dashboard shows the command.
    page.goto("about:blank")
    shop.machine.funker.ok("up", "--no-remote-deploy")
    shop.deploy("price", "def handle(cart, items=1): return 1")
    page.goto(f"{shop.url}/#/function/price")
    expect(page.get_by_text("funker rollback price VERSION")).to_be_visible()
    expect(page.get_by_role("button", name="Roll back")).to_have_count(0)
