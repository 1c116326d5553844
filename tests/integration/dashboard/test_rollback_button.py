"""What replaces the rollback button if the controller doesn't allow remote deploys."""

from __future__ import annotations

from playwright.sync_api import expect

from tests.integration.dashboard.conftest import ALL_RIGHTS
from tests.integration.dashboard.shop import Shop
from tests.integration.local.conftest import TemporaryMachine


def test_without_remote_deploy_the_command_of_a_rollback_is_shown(open_dashboard):
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        machine.backend.up({"FUNKER_HTTP": str(shop.port)})
        for price in (1, 2):
            shop.deploy("price", f"def handle(): return {price}")
        page = open_dashboard(shop, shop.token("ann", *ALL_RIGHTS), "function/price")
        expect(page.get_by_text("funker rollback price VERSION")).to_be_visible()
        expect(page.get_by_text("funker up --remote-deploy")).to_be_visible()
        expect(page.get_by_role("button", name="Roll back")).to_have_count(0)
        page.goto("about:blank")  # or the page would report that the gateway has stopped
