"""An on-call engineer follows each incident until it is resolved, in the CLI and the dashboard."""

from __future__ import annotations

import re
import sys
import urllib.request
from collections.abc import Callable
from urllib.parse import parse_qsl

import pytest
from playwright.sync_api import Page, expect

from tests.integration.dashboard.conftest import ALL_RIGHTS, Console, OpenUrl
from tests.integration.dashboard.shop import INVOICE, ORDER, Shop
from tests.integration.dashboard.test_dashboard import OpenDashboard
from tests.waiting import until


@pytest.fixture(scope="module")
def token(shop: Shop) -> str:
    return shop.token("ann", *ALL_RIGHTS)


@pytest.mark.usefixtures("current_problems")
def test_ls_names_the_cause_of_each_problem(shop: Shop) -> None:
    listed = shop.machine.funker.ok("ls").stdout
    statuses = {line.split()[0]: re.split(r"\s{3,}", line)[-1] for line in listed.splitlines()[1:]}
    assert statuses["checkout"] == "Slow because of price"
    assert statuses["price"] == "Slow since version 3"
    assert statuses["report"] == "Never called"
    recent = {
        function["name"]: function["recent"]
        for function in shop.machine.funker.ok("ls", "--json").json
    }
    assert recent["price"]["calls"] > 50, "most of them ended before this router began"
    assert 0.2 < recent["price"]["median_s"] < 0.5


def test_the_tree_of_a_call_leads_to_the_slow_function(shop: Shop) -> None:
    funker = shop.machine.funker
    calls = funker.ok("calls", "checkout", "--sort", "duration", "--json").json
    # On a busy machine, a call that fails before it gets to `price` may take longer.
    slowest = next(call for call in calls if call["outcome"] == "ok")

    def tree() -> str:
        return funker.ok("calls", "--tree", slowest["id"]).stdout

    until(lambda: "price" in tree(), "the last record")
    drawn = tree()
    lines = drawn.splitlines()
    assert [re.findall(r"[a-z]+", line)[0] for line in lines[:3]] == ["checkout", "stock", "price"]
    for text in ("input:", '"items": 2', "response:", '"currency":"EUR"', "output:", "2 item(s)"):
        assert text in drawn


def test_calls_by_minute_lists_per_minute_statistics(shop: Shop) -> None:
    funker = shop.machine.funker
    minutes = funker.ok("calls", "price", "--by-minute", "--json", "-n", "60").json
    assert len(minutes) >= 50
    assert minutes == sorted(minutes, key=lambda rollup: -rollup["at"])
    broken = [rollup["median_ms"] for rollup in minutes if rollup["calls"] > 10][:5]
    assert all(200 < median < 500 for median in broken)
    table = funker.ok("calls", "price", "--by-minute", "-n", "2").stdout.splitlines()
    assert table[0].split() == ["TIME", "CALLS", "ERRORS", "P50", "P95"]
    assert len(table) == 3
    assert "missing" in funker("calls", "--by-minute").stderr
    assert 'no function "nix"' in funker("calls", "nix", "--by-minute").stderr


def test_inspect_shows_the_signature_of_a_handler(shop: Shop) -> None:
    (details,) = shop.machine.funker.ok("inspect", "checkout", "--json").json
    signature = details["signature"]
    assert signature["doc"] == "Turn a cart into an order, and say what it costs."
    cart, items = signature["parameters"]
    assert cart == {"name": "cart", "type": "str", "default": None, "required": True}
    assert items == {"name": "items", "type": "int", "default": 1, "required": False}


def test_a_link_shows_a_colleague_the_same_graph_and_calls(
    shop: Shop, open_dashboard: OpenDashboard, token: str, open_url: OpenUrl
) -> None:
    page = open_dashboard(shop, token, "function/checkout")
    page.get_by_role("button", name="1 day").click()
    page.get_by_role("button", name="Slowest").click()
    graph = page.locator(".u-over").first
    expect(page).to_have_url(re.compile(r"last=1d&calls=slowest$"))
    graph.click(position={"x": 100, "y": 50})
    marked = page.get_by_role("heading", name=re.compile(r"^Calls, .*\d\d:\d\d–\d\d:\d\d"))  # noqa: RUF001
    expect(page.get_by_text("No calls in this time range.", exact=True)).to_be_visible()

    # The colleague has no key yet, and runs `funker open`, which opens another tab.
    other = open_url(page.url)
    other.get_by_role("button", name="Sign in").wait_for()
    other.context.new_page().goto(shop.machine.funker.ok("open").stdout.strip())
    expect(other.get_by_role("button", name="1 day")).to_have_attribute("aria-pressed", "true")
    expect(other.get_by_role("button", name="Slowest")).to_have_attribute("aria-pressed", "true")
    expect(other.get_by_role("heading", name="Calls, ")).to_have_text(marked.inner_text())

    page.get_by_role("button", name="Clear the time range").click()
    page.set_viewport_size({"width": 1280, "height": 400})
    call = page.get_by_role("link", name=re.compile("cart c1"))
    call.scroll_into_view_if_needed()
    top = page.evaluate("scrollY")
    call.click()
    page.locator(".timeline").wait_for()
    page.go_back()
    expect(page.get_by_role("button", name="1 day")).to_have_attribute("aria-pressed", "true")
    assert top > 0
    page.wait_for_function("top => scrollY === top", arg=top)


def test_dragging_over_a_graph_shows_the_calls_of_that_time(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token, "function/price")
    graph = page.locator(".u-over").first
    half = graph.evaluate("(graph) => graph.clientWidth") // 2
    graph.hover(position={"x": half + 10, "y": 50})
    page.mouse.down()
    graph.hover(position={"x": 10, "y": 50})
    page.mouse.up()
    expect(page.get_by_role("button", name="Clear the time range")).to_be_visible()
    marked = dict(parse_qsl(page.url.partition("?")[2]))
    assert 29 <= (int(marked["to"]) - int(marked["from"])) / 60 <= 32  # half of the hour


#: Draws times of an hour, with two deploys a minute apart, and returns the words in the graph.
DRAW_CHART = """async (values) => {
  const [{ Chart }, { h, render }] = await Promise.all([import("/page/components/chart.js"), import("preact")]);
  const box = document.body.appendChild(document.createElement("div")), words = new Set();
  const at = values.map((_, n) => 60 * n), marks = [{ at: 1800, text: "v3" }, { at: 1740, text: "v2" }];
  await new Promise((done) => {
    CanvasRenderingContext2D.prototype.fillText = function (text) {
      if (!box.contains(this.canvas)) return; // the graph of an earlier call may be drawn again
      words.add(text);
      setTimeout(done);
    };
    const series = [{ values, color: "ink", kind: "line" }];
    render(h(Chart, { at, marks, series, format: String, onHover() {} }), box);
  });
  return [...words];
}"""  # noqa: E501


def test_a_graph_shows_a_short_incident_and_clips_a_single_outlier(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token)
    page.get_by_role("table").wait_for()
    for slow_minutes, low, high in ((2, 500, 1100), (1, 50, 200)):
        words = page.evaluate(DRAW_CHART, [50] * 30 + [1000] * slow_minutes + [50] * 28)
        assert low <= max(int(word) for word in words if word.isdecimal()) <= high
        assert {"v2", "v3"} <= {*words}


@pytest.mark.usefixtures("current_problems")
def test_after_a_rollback_slow_functions_are_shown_as_recovering(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token, "function/checkout", timezone_id="Asia/Kolkata")
    page.get_by_role("link", name="View price").click()
    page.get_by_role("button", name="Roll back to version 2").click()
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="Roll back to version 2")).to_be_focused()
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Roll back", exact=True).first.click()
    expect(
        page.get_by_text(re.compile(r"^Was slow in version 3. Recovering since"))
    ).to_be_visible()
    page.get_by_role("link", name="Functions").click()
    message = r"Was slow because of price\. Recovering since \d\d:\d\d(?! UTC)"
    expect(page.get_by_role("cell", name=re.compile(message))).to_be_visible()
    assert page.locator(".row .name").first.inner_text() == "invoice"  # a real problem
    expect(page).to_have_title(re.compile(r"^\(\d\) Funker$"))
    assert re.search(message, shop.machine.funker.ok("ls", "-o", "wide").stdout)


def test_a_schedule_shows_that_its_function_is_stopped(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    shop.deploy("nightly", "def handle(): pass", "--schedule", "@every 2s")
    shop.machine.funker.ok("scale", "nightly=0")
    page, message = open_dashboard(shop, token, "jobs"), "can't run: nightly is stopped"
    expect(page.get_by_text("a run has been waiting since")).to_be_visible()
    for words in (["--schedules"], ["nightly"]):
        assert message in shop.machine.funker.ok("jobs", "ls", *words).stdout
    page.get_by_role("link", name=message).click()
    page.get_by_role("button", name="Start").click()
    page.keyboard.press("Enter")
    expect(page.get_by_text("stopped")).to_have_count(0)
    page.go_back()
    expect(page.locator(".schedules li", has_text="nightly")).to_contain_text("last run")
    shop.machine.funker.ok("rm", "-y", "nightly")


def test_a_customers_job_is_found_by_its_order_and_retried(
    shop: Shop, open_dashboard: OpenDashboard, token: str, axe: Callable[[Page], list[str]]
) -> None:
    for number in range(40):  # more than a page of later jobs
        job = {"function": "stock", "value": {"cart": f"c{number}"}}
        shop.machine.call("funker.jobs", do="submit", **job)
    page = open_dashboard(shop, token, "jobs", bypass_csp=True)
    expect(page.locator(".jobs li")).to_have_count(30)
    page.get_by_label("Search jobs").fill("O-2 ada@shop")
    expect(page.locator(".jobs li")).to_have_count(1)
    assert len(shop.machine.funker.ok("jobs", "ls", "--search", "o-2", "--json").json) == 1
    page.get_by_role("link", name=re.compile("order o-2")).click()
    expect(page.get_by_role("heading", level=1)).to_have_text("A job of invoice: failed")
    expect(page.get_by_text(re.compile("Traceback.*KeyError: 'SENDER'", re.DOTALL))).to_be_visible()
    assert axe(page) == []
    page.get_by_role("link", name="Attempt 1").click()
    page.get_by_role("link", name="its job").click()
    shop.deploy("invoice", INVOICE % "'me'")
    page.get_by_role("button", name="Retry").click()
    page.keyboard.press("Enter")
    expect(page.get_by_text('"by": "me"')).to_be_visible()
    expect(page.get_by_role("link", name="Attempt 2")).to_be_visible()


def test_a_waiting_job_can_be_sent_its_signal(
    shop: Shop, open_dashboard: OpenDashboard, token: str, axe: Callable[[Page], list[str]]
) -> None:
    shop.deploy("order", ORDER)
    job = shop.machine.funker.ok("submit", "order", "order=17", "total=950").stdout.strip()
    page = open_dashboard(shop, token, viewport={"width": 390, "height": 800}, bypass_csp=True)
    page.get_by_role("table").wait_for()
    page.keyboard.press("Control+k")
    page.get_by_label("Go to a function").fill(job[:8])
    assert axe(page) == []
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text("A job of order: waits for approved")
    expect(page.locator(".steps li").first).to_contain_text("pay_17")
    assert (axe(page), page.evaluate("document.documentElement.scrollWidth")) == ([], 390)
    page.get_by_label("Signal value for approved").fill("12345678901234567890")
    page.get_by_role("button", name="Signal").click()
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=1)).to_have_text("A job of order: done")
    expect(page.locator(".halves")).to_contain_text("12345678901234567890")


@pytest.fixture(scope="module")
def cold_app_route(shop: Shop) -> str:
    """The route of an app whose only request had to wait for a slow start."""
    server = f"sh -c 'sleep 1.5; exec {sys.executable} -m http.server -b 127.0.0.1 $PORT'"
    options = ("--port", "3000", "--public", "--command", server, "--min", "0", "--idle", "1s")
    shop.machine.funker.ok("deploy", shop.machine.write("", "till"), *options)
    until(lambda: not shop.machine.replicas("till"), "the app sleeps")
    urllib.request.urlopen(f"{shop.url}/function/till/").close()
    return "function/till"


def test_a_cold_start_is_not_counted_as_the_app_s_run_time(
    shop: Shop, open_dashboard: OpenDashboard, token: str, cold_app_route: str
) -> None:
    page = open_dashboard(shop, token, cold_app_route)
    page.locator(".calls a").first.click()
    expect(page.get_by_text(re.compile(r"Cold start of till took \d+(\.\d)? s"))).to_be_visible()
    (call,) = shop.machine.funker.ok("calls", "till", "--json").json
    assert call["run_ms"] < 1500 <= call["cold_ms"] <= call["queue_ms"]


def test_the_time_breakdown_shows_cold_starts_and_suggests_a_minimum(
    shop: Shop, open_dashboard: OpenDashboard, token: str, cold_app_route: str
) -> None:
    page = open_dashboard(shop, token, cold_app_route)
    # The breakdown appears at the end of the minute.
    expect(page.locator(".spent li").first).to_contain_text("Cold starts", timeout=120_000)
    expect(page.locator(".spent")).to_contain_text("--min 1 keeps one replica awake")


def test_a_preview_environment_is_one_expandable_row(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    optional = ", ".join(f"{letter}=0" for letter in "abcde")
    source = shop.machine.write(f"def handle(cart, {optional}): return cart * e", "branch")
    (source / "funker.yaml").write_text(
        "name: stall\nfunctions: {pay: {source: .}, ship: {source: .}}"
    )
    shop.machine.funker.ok("deploy", "-f", source / "funker.yaml", "--environment", "preview/42")
    page = open_dashboard(shop, token)
    expect(page.get_by_role("row").filter(has_text="stall")).to_contain_text("Expires in 14 days")
    page.get_by_role("button", name="stall/preview/42").click()
    expect(page.locator(".row .name")).to_have_count(2)
    page.get_by_role("link", name="pay").click()
    # Many optional fields are folded away.
    page.get_by_label("cart").fill("ab")
    expect(page.locator("[name=e]")).to_be_hidden()
    page.get_by_text("5 optional").click()
    page.locator("[name=e]").fill("2")
    page.get_by_role("button", name="Call", exact=True).click()
    expect(page.get_by_text("abab")).to_be_visible()


def test_unused_functions_can_be_filtered(
    shop: Shop, open_dashboard: OpenDashboard, token: str
) -> None:
    page = open_dashboard(shop, token, "?show=quiet")
    expect(page.get_by_role("row").filter(has_text="thumbnail")).to_contain_text("Never called")
    expect(page.get_by_role("link", name="checkout")).to_have_count(0)
    assert "Never called" in shop.machine.funker.ok("ls").stdout


@pytest.mark.parametrize(
    ("route", "message"),
    [
        ("call/0123abcd", "isn't on record"),
        ("call/012x", "the id of a call"),
        ("job/0123", "there is no job"),
        ("function/%E0%A4%A", "there is no function"),
    ],
)
def test_a_broken_link_shows_an_error(
    shop: Shop,
    open_dashboard: OpenDashboard,
    token: str,
    console: Console,
    route: str,
    message: str,
) -> None:
    page = open_dashboard(shop, token, route)
    expect(page.get_by_role("alert")).to_contain_text(message)  # and no alert about the connection
    console.expected_statuses = (400, 404, 500)
