"""An on-call engineer goes from "the shop returns errors" to the failing path and its log lines."""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import time

import pytest
from playwright.sync_api import expect

from funker.telemetry.rollups import MINUTE_S
from tests.integration.dashboard import storefront
from tests.integration.dashboard.conftest import ALL_RIGHTS
from tests.integration.dashboard.shop import Shop
from tests.integration.local.conftest import TemporaryMachine
from tests.waiting import until

MARKUP = "/<img/src=x/onerror=alert(1)>/pay"


def status_of(shop, method, path, host="localhost"):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", shop.port)) as client:
        client.request(method, path, headers={"Host": host})
        return client.getresponse().status


@pytest.fixture(scope="module")
def shop():
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        machine.backend.up({"FUNKER_HTTP": str(shop.port), "FUNKER_ACCESS_LOG": "1"})
        storefront.deploy(shop)
        machine.funker.ok("scale", f"{storefront.NAME}=3")
        machine.funker.ok("scale", f"{storefront.NAME}=1")
        for method, path, status in [
            *(("POST", f"/cart/{cart}/pay?card=4111", 500) for cart in range(5)),
            ("POST", MARKUP, 500),
            ("GET", "/search", 200),
            *[("GET", "/", 200)] * 5,
        ]:
            assert status_of(shop, method, path, f"{storefront.NAME}.localhost") == status
        listing = ("calls", storefront.NAME, "--json", "-n", "99")
        until(lambda: len(machine.funker.ok(*listing).json) == 12, "a record of each request")
        shop.access_log = machine.state.agent_log.read_text()
        shop.deploy("limited", "def handle(): return 1", "--public", "--rate-limit", "1/h")
        statuses = [status_of(shop, "GET", "/function/limited") for _ in range(5)]
        assert statuses == [200, 429, 429, 429, 429]
        for version, calls in ((1, 3), (2, 5)):
            shop.deploy("broken", f"def handle(): raise ValueError({version})", "--public")
            assert {status_of(shop, "GET", "/function/broken") for _ in range(calls)} == {500}
        until(lambda: "Refused 4" in machine.funker.ok("ls").stdout, "the report of the refusals")
        time.sleep(MINUTE_S - time.time() % MINUTE_S)  # the statistics have whole minutes
        yield shop


def test_the_failing_path_leads_to_its_requests_and_their_log_lines(shop, open_dashboard, axe):
    page = open_dashboard(
        shop, shop.token("ann", *ALL_RIGHTS), f"function/{storefront.NAME}?last=15m"
    )
    failing = page.locator("section", has=page.get_by_role("heading", name="Most failing paths"))
    expect(failing.get_by_role("button")).to_have_text(
        [re.compile(r"POST /cart/:id/pay\s*5 errors"), re.compile(re.escape(MARKUP))]
    )
    slowest = page.locator("section", has=page.get_by_role("heading", name="Slowest paths"))
    expect(slowest.get_by_role("button").first).to_contain_text("GET /search")
    assert axe(page) == []

    failing.get_by_role("button").first.click()
    expect(page.locator(".calls a")).to_have_count(5)
    page.get_by_role("link", name="500 POST /cart/4/pay").click()
    logs = page.locator("pre")
    expect(logs).to_contain_text("ERROR <b>card declined</b> for /cart/4/pay")
    expect(logs.locator(".ansi-red").first).to_have_text("ERROR")
    assert "\x1b" not in page.content()
    assert page.locator("main img, pre b").count() == 0
    assert axe(page) == []


def test_the_graphs_show_replicas_and_status_classes(shop, open_dashboard):
    page = open_dashboard(
        shop, shop.token("bob", *ALL_RIGHTS), f"function/{storefront.NAME}?last=15m"
    )
    for label, term, value in (
        ("Replicas", "Peak", "3"),
        ("Responses by status class", "5xx", "6"),
    ):
        section = page.locator("section", has=page.get_by_role("img", name=label))
        statistic = section.locator("dl > div", has_text=term).locator("dd")
        expect(statistic).to_have_text(value)
        expect(section.locator("canvas")).to_be_visible()


def test_the_banner_names_the_failing_path_and_counts_like_the_graph(shop, open_dashboard):
    page = open_dashboard(
        shop, shop.token("eve", *ALL_RIGHTS), f"function/{storefront.NAME}?last=15m"
    )
    banner = page.locator(".problem.bad")
    expect(banner).to_contain_text("6 calls failed between")
    expect(page.locator("dl > div", has_text="Failed in this").locator("dd")).to_have_text("6")
    banner.get_by_role("button", name="POST /cart/:id/pay").click()
    expect(page.locator(".calls a")).to_have_count(5)


def test_the_chart_of_statuses_has_the_refusals_of_a_rate_limit(shop, open_dashboard):
    page = open_dashboard(shop, shop.token("joe", *ALL_RIGHTS), "function/limited?last=15m")
    expect(page.locator("dl > div", has_text="2xx").locator("dd")).to_have_text("1")
    expect(page.locator("dl > div", has_text="4xx").locator("dd")).to_have_text("4")
    expect(page.get_by_text("Refused since the router started: 4 rate limited")).to_be_visible()
    expect(page.locator("dl.settings")).to_contain_text("1/h for each client")


def test_a_version_is_not_blamed_for_the_failures_of_earlier_ones(shop, open_dashboard):
    page = open_dashboard(shop, shop.token("sue", *ALL_RIGHTS), "function/broken?last=15m")
    expect(page.locator("dl > div", has_text="Failed in this").locator("dd")).to_have_text("8")
    expect(page.locator(".problem.bad")).to_contain_text("5 calls of the current version failed")


def test_the_access_log_has_a_line_of_json_for_each_request(shop):
    lines = [json.loads(line) for line in shop.access_log.splitlines() if line.startswith("{")]
    assert len(lines) == 12
    expected = {"method": "POST", "path": "/cart/0/pay", "status": 500, "client": "127.0.0.1"}
    assert lines[0] == lines[0] | expected | {"function": storefront.NAME}
