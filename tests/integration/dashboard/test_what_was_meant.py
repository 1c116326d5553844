"""The dashboard sends what its user has meant, and recovers from outages and sign-outs."""

from __future__ import annotations

import contextlib
import json
import re
import time

import pytest
from playwright.sync_api import Page, expect

from funker.jobs.db.schema import jobs
from funker.jobs.queue.store import NewJob, Store
from tests.integration.dashboard.conftest import ALL_RIGHTS
from tests.integration.dashboard.shop import Shop
from tests.integration.local.conftest import TemporaryMachine
from tests.integration.local.test_false_reports import RESPONDS, stalled
from tests.waiting import until

TYPED = """
import decimal
from typing import Annotated, Literal
from pydantic import Field
import funker

SAFE = True

@funker.typed
def handle(
    days: int = 0,
    dry_run: bool = Field(default=True),
    safe: bool = SAFE,
    zip: Annotated[str, Field(min_length=5)] = "none!",
    size: Literal["S", "1"] = "S",
    price: decimal.Decimal = decimal.Decimal(0),
    sizes: list[int] = [],
):
    return repr((days, dry_run, safe, zip, size, str(price), sizes))
"""
PLAIN = "def handle(id=None, text: str = ''): return repr((id, text))"


@pytest.fixture(scope="module")
def shop():
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        machine.backend.up({"FUNKER_HTTP": str(shop.port)})
        shop.admin = shop.token("ann", *ALL_RIGHTS)
        shop.deploy("plain", PLAIN, "--record")
        yield shop


def result_of_call(page: Page) -> str:
    page.get_by_role("button", name="Call", exact=True).click()
    expect(page.locator(".call-status")).to_contain_text("Succeeded")
    return page.locator(".call-form pre").inner_text()


def call_id(shop, *words):
    return shop.machine.funker("call", *words, "--verbose").stderr.split()[1]


def test_a_form_sends_only_what_was_entered_as_it_was_typed(shop, open_dashboard):
    shop.deploy("typed", TYPED, "--preload")
    page = open_dashboard(shop, shop.admin, "function/typed")
    page.get_by_text("7 optional").click()
    price = "1234567890.123456789012"
    for name, text in {"days": "010", "zip": "10115", "size": "1", "price": price}.items():
        page.locator(f"[name={name}]").fill(text)
    page.locator("[name=sizes]").fill("[1, 2]")
    assert result_of_call(page) == repr((10, True, True, "10115", "1", price, [1, 2]))

    page.reload()
    page.get_by_text("7 optional").click()
    page.locator("[name=dry_run]").select_option("false")
    assert result_of_call(page) == repr((0, False, True, "none!", "S", "0", []))


@pytest.mark.parametrize(
    ("id", "text", "expected"),
    [
        ("12345678901234567890", "0.50", (12345678901234567890, "0.50")),
        ('"1"', '"a"', ("1", '"a"')),
    ],
)
def test_quotes_mark_a_string_only_without_an_annotation(shop, open_dashboard, id, text, expected):
    page = open_dashboard(shop, shop.admin, "function/plain")
    page.locator("[name=id]").fill(id)
    page.locator("[name=text]").fill(text)
    assert result_of_call(page) == repr(expected)
    page.get_by_role("link", name="see the call").click()
    page.get_by_role("link", name="Call it again").click()
    assert result_of_call(page) == repr(expected)


def test_call_it_again_sends_the_same_input_or_is_not_offered(shop, open_dashboard):
    arguments = {"id": None, "text": "two\r\nlines"}
    body = json.dumps(arguments, indent=1).replace("\n", "\r\n")
    page = open_dashboard(shop, shop.admin, f"call/{call_id(shop, 'plain', '--data', body)}")
    page.get_by_role("link", name="Call it again").click()
    assert result_of_call(page) == repr((None, "two\r\nlines"))

    page.goto(f"{shop.url}/#/call/{call_id(shop, 'plain', 'text=' + 6000 * 'x')}")
    expect(page.get_by_text("the first 4 kB").first).to_be_visible()
    expect(page.get_by_role("link", name="Call it again")).to_have_count(0)


def test_a_signal_shows_the_value_that_it_will_send(shop, open_dashboard):
    shop.deploy("order", "import funker\ndef handle(): return funker.wait_for('ok', within='1h')")
    job = shop.machine.funker.ok("submit", "order").stdout.strip()
    page = open_dashboard(shop, shop.admin, f"job/{job}")
    page.get_by_label("Signal value").fill("False")
    page.get_by_role("button", name="Signal").click()
    expect(page.get_by_role("group")).to_contain_text('Send the text "False"?')
    page.get_by_label("Signal value").fill("false")
    expect(page.get_by_role("group")).to_contain_text("Send false?")


def test_a_job_says_when_it_is_due_and_that_it_was_cancelled(shop, open_dashboard):
    job = shop.machine.funker.ok("submit", "plain", "--delay", "1h").stdout.strip()
    page = open_dashboard(shop, shop.admin, f"job/{job}")
    expect(page.locator(".head")).to_contain_text("due ")
    shop.machine.funker.ok("jobs", "cancel", job)
    expect(page.get_by_text("the job was cancelled")).to_be_visible()


def test_a_group_is_one_row_and_has_a_page(shop, open_dashboard):
    shop.machine.funker.ok("map", "plain", "--detach", stdin=b"{}\n{}\n{}\n")
    page = open_dashboard(shop, shop.admin, "jobs")
    page.get_by_role("link", name="a group of 3 jobs").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("A group of plain: 3 of 3 done")


def test_failed_jobs_are_grouped_by_their_status(shop, open_dashboard):
    shop.deploy("responds", RESPONDS)
    for status in (404, 500, 500, 501):
        shop.machine.funker.ok("submit", "responds", f"status={status}")
    page = open_dashboard(shop, shop.admin, "jobs")
    expect(page.get_by_role("heading", level=1)).to_contain_text("4 jobs failed")
    expect(page.locator(".failures li")).to_have_count(3)
    page.locator(".failures li", has_text="500").get_by_role("link", name="2 jobs").click()
    expect(page.locator(".jobs li")).to_have_count(2)


def test_a_failed_job_shows_the_body_of_its_response(shop, open_dashboard):
    shop.deploy(
        "busy", "import funker\ndef handle(): return funker.Response('no disk', status=503)"
    )
    job = shop.machine.funker.ok("submit", "busy", "--retries", "0").stdout.strip()
    page = open_dashboard(shop, shop.admin, f"job/{job}")
    response = page.locator("section", has=page.get_by_role("heading", name="Response"))
    expect(response).to_contain_text("no disk")
    shop.machine.funker.ok("jobs", "rm", job)


def test_groups_of_failed_jobs_say_what_they_omit(open_dashboard):
    with TemporaryMachine() as machine:
        shop = Shop(machine)
        machine.backend.up({"FUNKER_HTTP": str(shop.port)})
        machine.funker.ok("jobs", "ls")  # SQLite doesn't wait for a store that is being created
        now = time.time()
        with contextlib.closing(Store(str(machine.state.jobs))) as store:
            for ago, (function, number) in enumerate({"mail": 1100, "pay": 4, "ship": 2}.items()):
                at = now - ago
                ids = store.add([NewJob(function) for _ in range(number)], at + 3600)
                failed = jobs.update().where(jobs.c.id.in_(ids))
                with store.transaction() as connection:
                    connection.execute(failed.values(state="dead", created_at=at, ended_at=at))
        page = open_dashboard(shop, shop.token("ann", *ALL_RIGHTS), "jobs")
        expect(page.get_by_role("heading", level=1)).to_have_text("1,106 jobs failed permanently")
        expect(page.locator(".failures li")).to_contain_text(["At least 1,000 jobs"])
        expect(page.get_by_role("button", name="Retry these 1,000")).to_be_visible()
        expect(page.get_by_text("omit 106 earlier jobs")).to_be_visible()
        page.goto("about:blank")  # or the page would report that the gateway has stopped


def test_the_link_to_all_jobs_empties_the_search_box(shop, open_dashboard):
    page = open_dashboard(shop, shop.admin, "jobs?search=word")
    expect(page.get_by_label("Search jobs")).to_have_value("word")
    page.get_by_role("link", name="Jobs", exact=True).click()
    expect(page.get_by_label("Search jobs")).to_have_value("")


def test_a_new_tab_is_signed_in_by_one_that_has_long_been_in_the_background(shop, open_dashboard):
    page = open_dashboard(shop, shop.admin)
    page.evaluate("Object.defineProperty(document, 'hidden', {value: true})")
    page.wait_for_timeout(12_000)
    tab = page.context.new_page()
    tab.goto(shop.url)
    expect(tab.get_by_role("button", name="Sign out")).to_be_visible()


def test_a_new_address_signs_a_tab_in_again(shop, open_dashboard):
    page = open_dashboard(shop, shop.admin)
    page.get_by_role("button", name="Sign out").click()
    page.goto(re.findall(r"http\S+", shop.machine.funker.ok("open", "--no-browser").stdout)[0])
    expect(page.get_by_role("button", name="Sign out")).to_be_visible()


def test_a_token_with_a_curly_quote_is_wrong(shop, open_url, console):
    console.expected_statuses = (403,)
    page = open_url(shop.url)
    page.get_by_label("Or enter a token").fill(f"\u201c{shop.admin}")
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_role("alert")).to_contain_text("this key is unknown")


def test_a_call_s_page_reports_an_outage_and_recovers(shop, open_dashboard, console):
    console.expected_statuses = (502, 503, 504)
    page = open_dashboard(shop, shop.admin, f"call/{call_id(shop, 'plain')}")
    heading = page.get_by_role("heading", level=1)
    expect(heading).to_contain_text("plain succeeded")
    with stalled(until(lambda: shop.machine.controller().get("jobs"), "the job service")):
        expect(page.get_by_text("Disconnected")).to_be_visible()
        page.reload()
        expect(page.get_by_role("alert")).to_contain_text("responding")
    expect(heading).to_contain_text("plain succeeded")


def test_no_function_is_ok_while_the_job_service_is_silent(shop, open_dashboard, console):
    console.expected_statuses = (502, 503, 504)
    page = open_dashboard(shop, shop.admin)
    states = page.locator(".row .state")
    expect(states.first).to_be_visible()
    with stalled(until(lambda: shop.machine.controller().get("jobs"), "the job service")):
        expect(page.get_by_role("heading", level=1)).to_contain_text("in an unknown state")
        assert {*states.all_inner_texts()} == {"Unknown"}
    expect(states.first).not_to_have_text("Unknown")


def test_a_call_that_was_opened_during_an_outage_appears_after_it(shop, open_dashboard, console):
    console.expected_statuses = (502, 503, 504)
    id = call_id(shop, "plain")
    page = open_dashboard(shop, shop.admin, f"call/{id}")
    heading = page.get_by_role("heading", level=1)
    expect(heading).to_contain_text("plain succeeded")
    page.get_by_role("link", name="Functions").click()
    shop.machine.down()
    try:
        page.go_back()
        expect(page.locator("main").get_by_role("alert")).to_contain_text("isn\u2019t responding")
    finally:
        shop.machine.backend.up({})
    expect(heading).to_contain_text("plain succeeded")
    console[:] = [line for line in console if "net::ERR_" not in line]


def test_a_page_that_loads_during_an_outage_stays_signed_in(shop, open_dashboard, console):
    console.expected_statuses = (503,)
    page = open_dashboard(shop, shop.admin, "jobs")
    page.route("**/function/funker.page", lambda route: route.fulfill(status=503))  # as a proxy
    page.reload()
    expect(page.get_by_role("alert")).to_contain_text("responding")
    page.unroute_all()
    expect(page.get_by_role("button", name="Sign out")).to_be_visible()
