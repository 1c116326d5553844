"""What the dashboard shows about rollouts, and before a rollback that widens access."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.integration.dashboard.conftest import ALL_RIGHTS
from tests.integration.dashboard.shop import Shop
from tests.integration.local.conftest import TemporaryMachine


@pytest.fixture(scope="module")
def shop():
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        machine.backend.up({"FUNKER_HTTP": str(shop.port), "FUNKER_REMOTE_DEPLOY": "1"})
        shop.deploy("wiki", "def handle(): return 1", "--public")
        shop.deploy("wiki", "def handle(): return 2")
        shop.deploy("wiki", "def handle(): return 3")
        yield shop


def test_the_confirmation_of_a_rollback_says_that_the_function_stays_private(
    shop, open_dashboard, axe
):
    page = open_dashboard(shop, shop.token("ann", *ALL_RIGHTS), "function/wiki")
    expect(page.locator(".rollout")).to_have_text(re.compile(r"^Version 3 is being watched until "))
    private, public = (page.locator(".versions li").nth(index) for index in (1, 2))
    for version in (private, public):
        version.get_by_role("button", name="Roll back").click()

    expect(private).to_contain_text("Roll back to version 2? Calls wait")
    expect(public).to_contain_text("Note: the narrower access stays, without `--public`")
    assert axe(page) == []
