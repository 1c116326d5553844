"""End-to-end tests of the dashboard in a browser."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest
import requests
from playwright.sync_api import Page, expect

from tests.integration.dashboard.conftest import ALL_RIGHTS, Console, OpenUrl
from tests.integration.dashboard.shop import INVOICE, Shop
from tests.integration.jobs.test_store_faults import full_disk

OpenDashboard = Callable[..., Page]


@pytest.fixture(scope="module")
def token(shop: Shop) -> str:
    return shop.token("ann", *ALL_RIGHTS)


def row(page: Page, name: str) -> str:
    return page.get_by_role("row").filter(has=page.get_by_role("link", name=name)).inner_text()


@pytest.mark.usefixtures("current_problems")
def test_the_cause_of_a_slow_function_is_found_in_two_clicks(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token)
    expect(page.get_by_role("heading")).to_contain_text(" need attention")
    # On a busy machine, the functions are compared one after another.
    expect(page.get_by_role("row").filter(has_text="Slow because of price")).to_be_visible()
    page.get_by_role("link", name="checkout").click()
    expect(page.get_by_text("Slow because of price", exact=True)).to_be_visible()
    expect(page.get_by_text("of the time is spent waiting for price")).to_be_visible()
    page.get_by_role("link", name="View price").click()
    expect(page.get_by_text("Slow since version 3", exact=True)).to_be_visible()
    expect(page.get_by_text("“ask the tax office for each item”")).to_be_visible()
    expect(page.get_by_text("This also slows down checkout.")).to_be_visible()
    # The command line shows the same.
    listed = {item["name"]: item for item in shop.machine.funker.ok("ls", "--json").json}
    assert [item["says"] for item in listed["price"]["troubles"]] == ["Slow since version 3"]
    (checkout,) = shop.machine.funker.ok("inspect", "checkout").json
    assert [item["says"] for item in checkout["troubles"]] == ["Slow because of price"]


def test_a_call_s_page_shows_its_nested_calls_input_and_error(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token, "function/checkout")
    page.get_by_role("button", name="Failed").click()
    page.get_by_role("link", name=re.compile("cart x3")).click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("checkout failed after")
    expect(page.get_by_text("the error originated in stock")).to_be_visible()
    expect(page.get_by_text('"cart": "x3"')).to_be_visible()
    expect(page.get_by_text("warehouse 'berlin'").first).to_be_visible()
    page.get_by_role("link", name="Call it again").click()
    expect(page.get_by_label("Input")).to_have_value(re.compile('"cart": ?"x3"'))
    page.get_by_label("Input").fill('{"cart": "c9"}')
    page.get_by_role("button", name="Call", exact=True).click()
    expect(page.get_by_text('"order": "o-c9"')).to_be_visible()
    page.get_by_role("link", name="see the call").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("checkout succeeded in")
    assert page.locator(".timeline li .name").all_inner_texts() == ["checkout", "stock", "price"]


def test_a_failing_job_store_is_shown_as_an_alert_above_the_list(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token)
    expect(page.get_by_role("alert")).to_have_count(0)
    with full_disk(shop.machine):
        # A disk counts as full after half a minute.
        expect(page.get_by_role("alert")).to_contain_text("jobs aren't stored", timeout=90_000)
        expect(page.get_by_role("link", name="checkout")).to_be_visible()
        page.get_by_role("link", name="View nodes").click()
        expect(page.get_by_role("heading", level=1)).to_have_text("The only node is ready")
    expect(page.get_by_role("alert")).to_have_count(0, timeout=90_000)


def test_a_backlog_is_shown_with_its_size(shop, open_dashboard, token):
    machine = shop.machine
    machine.deploy("def handle(): pass", "import", isolation="none", replicas=0)
    jobs = [{"function": "import"}] * 3 + [{"function": "import", "delay": 3600}]
    machine.call("funker.jobs", do="submit_many", jobs=jobs)
    try:
        page = open_dashboard(shop, token, "function/import")
        expect(page.get_by_text("Waiting jobs: 3 due, 1 delayed")).to_be_visible()
        expect(page.locator(".problem")).to_contain_text("3 jobs wait (oldest: ")
    finally:
        machine.call("funker.jobs", do="cancel_all", function="import")
        machine.backend.remove("import")


def test_failed_jobs_can_be_retried_and_a_schedule_run_now(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token, "jobs")
    expect(page.get_by_role("heading", level=1)).to_have_text("2 jobs failed permanently")
    shop.deploy("invoice", INVOICE % "'me'")
    page.get_by_role("button", name="Retry all 2").click()
    page.get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name="Retry all 2").click()
    page.get_by_text("Run 2 jobs again?").wait_for()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text("No job has failed")
    page.get_by_role("button", name="Done").click()
    expect(page.locator(".jobs").get_by_role("link", name="invoice")).to_have_count(2)
    page.get_by_role("button", name="Run now").click()
    page.get_by_role("button", name="Run now").click()
    expect(page.locator(".jobs").get_by_role("link", name="report")).to_have_count(1)
    page.locator(".schedules").get_by_role("link", name="last run").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("A job of report: done")


@pytest.mark.usefixtures("current_problems")
def test_a_restricted_key_sees_only_its_functions_and_permitted_actions(
    shop: Shop, open_dashboard: OpenDashboard, console: Console
) -> None:
    token = shop.token("joe", "checkout")
    url = f"{shop.url}/function/checkout?cart=joe&items=2"  # a key sees only its own calls
    requests.get(url, headers={"authorization": f"Bearer {token}"}, timeout=60).raise_for_status()
    page = open_dashboard(shop, token)
    expect(page.get_by_role("link", name="checkout")).to_be_visible()
    assert "Slow because of another function" in row(page, "checkout")
    assert page.get_by_role("navigation").get_by_role("link").all_inner_texts() == ["Functions"]
    page.get_by_role("link", name="checkout").click()
    page.get_by_role("heading", name="Call this function").wait_for()
    assert "price" not in page.inner_text("body")
    for missing in ("Versions", "Logs"):
        expect(page.get_by_role("heading", name=missing)).to_have_count(0)
    page.get_by_role("link", name=re.compile("ms$")).first.click()
    expect(page.get_by_text("Only keys that may use").first).to_be_visible()
    assert page.locator(".timeline li .name").all_inner_texts() == ["checkout"]
    page.goto(f"{shop.url}/#/function/price")
    expect(page.get_by_role("alert")).to_contain_text("there is no function price")
    for function in ("funker.jobs", "funker.fleet", "price"):
        status = page.evaluate(
            """async ([name, token]) => (await fetch(`/function/${name}`, {
                method: "POST", headers: {authorization: `Bearer ${token}`}, body: "{}",
            })).status""",
            [function, page.evaluate("sessionStorage.getItem('funker-key')")],
        )
        assert status == 403, function
    expect(page.get_by_role("alert")).to_be_visible()
    console.expected_statuses = (404, 403)


def test_a_key_runs_only_schedules_of_its_functions(
    shop: Shop, open_dashboard: OpenDashboard
) -> None:
    page = open_dashboard(shop, shop.token("jim", "price", "funker.jobs"), "jobs")
    expect(page.locator(".schedules").get_by_role("link", name="report")).to_be_visible()
    expect(page.get_by_role("heading", level=1)).to_have_text("None of your jobs has failed")
    expect(page.get_by_role("button", name="Run now")).to_have_count(0)


def test_html_from_functions_is_escaped(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    evil = "<img src=x onerror=alert(1)>"
    shop.deploy(
        "evil",
        f'def handle(x=\'{evil}\'):\n    """{evil}"""\n    print(x)\n    raise ValueError(x)',
    )
    for _ in range(3):
        assert shop.machine.funker("call", "evil").code == 1
    page = open_dashboard(shop, token, "function/evil")
    expect(page.get_by_text(f"Every call fails: ValueError: {evil}").first).to_be_visible()
    page.get_by_role("link", name=re.compile("ValueError")).first.click()
    expect(page.get_by_role("heading", name="Error")).to_be_visible()
    assert page.locator("img").count() == 0


@pytest.mark.usefixtures("current_problems")
def test_the_dashboard_works_by_keyboard(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token)
    page.get_by_role("table").wait_for()
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to the content")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.get_by_role("main")).to_be_focused()
    page.keyboard.press("/")
    page.keyboard.type("pric")
    expect(page.get_by_role("row")).to_have_count(3)  # also checkout, which waits for price
    page.keyboard.press("Enter")
    expect(page).to_have_title("price · Funker")
    page.go_back()
    expect(page).to_have_title(re.compile(r"^\(\d\) Funker$"))
    expect(page.get_by_label("Filter functions")).to_have_value("pric")


@pytest.mark.parametrize(("scheme", "width"), [("light", 390), ("dark", 1440)])
@pytest.mark.usefixtures("current_problems")
def test_no_page_has_accessibility_violations_or_horizontal_overflow(
    shop: Shop,
    open_dashboard: OpenDashboard,
    token: str,
    axe: Callable[[Page], list[str]],
    scheme: str,
    width: int,
) -> None:
    size = {"width": width, "height": 800}
    # axe adds styles of its own, which the page's policy refuses.
    page = open_dashboard(shop, token, color_scheme=scheme, viewport=size, bypass_csp=True)
    call = shop.machine.funker.ok("calls", "checkout", "--failed", "-n", "1", "-o", "name").stdout
    pages = {
        "": ".functions",
        "function/checkout": ".output",
        "function/price": ".problem",
        f"call/{call.strip()}": ".timeline",
        "jobs": ".jobs",
        "nodes": ".nodes",
    }
    for route, selector in pages.items():
        page.goto(f"{shop.url}/#/{route}")
        page.locator(selector).first.wait_for()
        assert axe(page) == [], route
        assert page.evaluate("document.documentElement.scrollWidth") <= width, route


def test_a_sign_in_link_works_only_once(
    shop: Shop, open_url: OpenUrl, axe: Callable[[Page], list[str]], console: Console
) -> None:
    address = shop.machine.funker.ok("open").stdout.strip()
    page = open_url(address)
    expect(page.get_by_role("table")).to_be_visible()
    assert page.url == f"{shop.url}/#/"
    # Another tab gets the key from this one.
    other = page.context.new_page()
    other.goto(f"{shop.url}/#/function/price")
    expect(other.get_by_role("heading", level=1)).to_have_text("price")
    page.get_by_role("button", name="Sign out").click()
    for tab in (page, other):
        expect(tab.get_by_role("button", name="Sign in")).to_be_visible()
    page.reload()
    expect(page.get_by_role("button", name="Sign in")).to_be_visible()
    again = open_url(address, bypass_csp=True)
    expect(again.get_by_role("alert")).to_contain_text("this link has already been used")
    assert axe(again) == []
    console.expected_statuses = (403,)


@pytest.mark.parametrize("route", ["", "jobs", "nodes"])
def test_a_removed_key_ends_the_session(
    shop: Shop, open_dashboard: OpenDashboard, console: Console, route: str
) -> None:
    page = open_dashboard(shop, shop.token("zoe", *ALL_RIGHTS), route)
    page.get_by_role("heading", level=1).wait_for()
    shop.machine.funker.ok("keys", "rm", "zoe")
    expect(page.get_by_role("alert")).to_contain_text("no longer valid")
    expect(page.get_by_role("button", name="Sign in")).to_be_visible()
    console.expected_statuses = (403,)


#: Returns the requests of a poll that becomes due before the page is rendered again.
SIGN_OUT_AND_POLL = """(button) => {
    const requested = [], original = fetch;
    window.fetch = (url, options) => (requested.push(url), original(url, options));
    button.click();
    document.dispatchEvent(new Event("visibilitychange"));
    return requested;
}"""


def test_polling_stops_immediately_at_sign_out(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token)
    page.locator(".functions .row").first.wait_for()
    assert page.get_by_role("button", name="Sign out").evaluate(SIGN_OUT_AND_POLL) == []
