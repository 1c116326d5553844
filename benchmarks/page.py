"""Measures the dashboard in a browser: load time, update rate and resource usage.

first     the time from the request for the dashboard until the functions are on the screen
size      the compressed size of everything that the browser loads for this
update    the browser's work to show new metrics of 1,000 functions, which get 500 calls per second
pages     the router's work for ten open dashboards, compared with one

Debian's Chromium opens the dashboard of a local controller with its gateway. Echo peers stand in
for the functions' replicas, which would need more memory than this machine has.
"""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Iterator

from playwright.sync_api import Browser, CDPSession, Page, sync_playwright

from benchmarks.gateway import GATEWAY, Serving, serving
from benchmarks.report import Report, at_most, main, percentile
from benchmarks.rig.local import LocalRig
from benchmarks.router import Address, Process, cpu_s, peers

FUNCTIONS = 1000
FEW = 10
CALLS_PER_S = 500
#: Page loads for the first render, and updates with new figures.
PAGE_LOADS, UPDATES = 15, 20
#: Seconds for which open pages are watched, their number, and rounds. The median round counts.
WATCHED_S, PAGES, ROUNDS = 10.0, 10, 5
SIZE_KB = 100
UPDATE_MS = 16
#: When the first row of the list is on the screen, in ms since the navigation began.
SEEN = """
window.seen = new Promise((done) =>
  new MutationObserver((_, observer) => {
    if (!document.querySelector(".functions .row")) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => done(performance.now())));
  }).observe(document, { childList: true, subtree: true }),
);
"""


def measure(report: Report, *, functions: int) -> None:
    with contextlib.ExitStack() as stack:
        rig = stack.enter_context(LocalRig())
        gateway = stack.enter_context(serving(GATEWAY, rig.environment))
        client = DashboardClient(stack.enter_context(browser()), gateway, rig.token())
        # The router's other work for a thousand functions would hide the pages.
        deploy(rig, range(FEW))
        cost_of_pages(report, client, rig)
        deploy(rig, range(FEW, functions))
        first_render(report, client)
        router = Address(rig.environment["FUNKER_ROUTER"], rig.environment["FUNKER_KEY_FILE"])
        replicas = {f"shop-{number}": 1 for number in range(functions)}
        with peers(router, replicas, callers=1) as echo_peers:
            updates(report, client, echo_peers)


def deploy(rig: LocalRig, numbers: range) -> None:
    for number in numbers:
        rig.function(f"shop-{number}", replicas=0)


class DashboardClient:
    """Opens pages in new profiles, signed in."""

    def __init__(self, browser: Browser, gateway: Serving, token: str) -> None:
        self._browser = browser
        self._url = f"http://{gateway.address}/"
        self._sign_in = f"sessionStorage.setItem('funker-key', {token!r});"

    @contextlib.contextmanager
    def page(self) -> Iterator[Page]:
        context = self._browser.new_context()
        context.add_init_script(self._sign_in + SEEN)
        try:
            page = context.new_page()
            page.goto(self._url)
            page.evaluate("window.seen")
            yield page
        finally:
            context.close()


@contextlib.contextmanager
def browser() -> Iterator[Browser]:
    with sync_playwright() as playwright:
        quiet = ["--disable-background-networking", "--disable-component-update"]
        # The whole Chromium builds a window for each profile, while the page loads. On two cores
        # that adds 100 to 200 ms, which a person with an open browser doesn't wait for.
        program = shutil.which("chromium-headless-shell") or shutil.which("chromium")
        chromium = playwright.chromium.launch(executable_path=program, args=quiet)
        yield chromium
        chromium.close()


def first_render(report: Report, client: DashboardClient) -> None:
    times = []
    for _ in range(PAGE_LOADS + 1):
        with client.page() as page:
            times.append(page.evaluate("window.seen"))
    with client.page() as page:
        page.wait_for_load_state("networkidle")  # the other pages load when there is time
        page.evaluate("import('uplot').then(() => {})")
        size = page.evaluate(LOADED)
    report.add(
        "from the request until the functions are on the screen, median",
        percentile(times[1:], 50),  # the browser's first page of all takes longer
        "ms",
    )
    report.add(
        "the page's files, compressed",
        size / 1000,
        "kB",
        target=at_most(SIZE_KB, "quick over a slow line"),
    )


#: Bytes of the files that the browser has got, as sent. The functions' figures aren't among them.
LOADED = """
performance.getEntriesByType("navigation").concat(performance.getEntriesByType("resource"))
  .filter((each) => !each.name.includes("/function/"))
  .reduce((sum, each) => sum + each.encodedBodySize, 0)
"""


def cost_of_pages(report: Report, client: DashboardClient, rig: LocalRig) -> None:
    """Compare the router's CPU time with no page, with one, and with ten."""
    spent: dict[int, list[float]] = {0: [], 1: [], PAGES: []}
    for _ in range(ROUNDS):
        for number, samples in spent.items():
            with contextlib.ExitStack() as pages:
                opened = [pages.enter_context(client.page()) for _ in range(number)]
                for page in opened:
                    page.wait_for_load_state("networkidle")  # only open pages count, not opening
                before = cpu_s(rig.router_pid)
                time.sleep(WATCHED_S)
                samples.append((cpu_s(rig.router_pid) - before) / WATCHED_S * 1000)
    none, one, ten = (percentile(samples, 50) for samples in spent.values())
    report.add(
        f"CPU time of the router per second with {PAGES} open pages",
        ten,
        "ms",
        floor=one,
        floor_is=f"with one open page; with none {none:.1f} ms",
    )


def updates(report: Report, client: DashboardClient, echo_peers: Process) -> None:
    """Measure script, style and layout for each response with new figures."""
    echo_peers.send(calls=CALLS_PER_S * 5 * UPDATES, pause_s=1 / CALLS_PER_S)
    with client.page() as page:
        page.wait_for_load_state("networkidle")  # the other pages load once
        session = page.context.new_cdp_session(page)
        # CPU time. By default, waiting for other processes on this machine counts, too.
        session.send("Performance.enable", {"timeDomain": "threadTicks"})
        took = []
        before = render_time_ms(session)
        for _ in range(UPDATES):
            with page.expect_response("**/function/funker.page") as response:
                pass
            response.value.finished()
            page.evaluate("new Promise((done) => setTimeout(done, 300))")
            took.append((after := render_time_ms(session)) - before)
            before = after
    for percent, name in ((50, "median"), (95, "95 %")):
        report.add(
            f"CPU time for script and layout of {FUNCTIONS:,} functions' new figures, {name}",
            percentile(took, percent),
            "ms",
            target=at_most(UPDATE_MS, "a frame") if percent == 95 else None,
        )


def render_time_ms(session: CDPSession) -> float:
    """Return the milliseconds of script, style and layout so far."""
    metrics = {
        metric["name"]: metric["value"]
        for metric in session.send("Performance.getMetrics")["metrics"]
    }
    phases = ("ScriptDuration", "LayoutDuration", "RecalcStyleDuration")
    return 1000 * sum(float(metrics[phase]) for phase in phases)


if __name__ == "__main__":
    main("page", measure, functions=FUNCTIONS)
