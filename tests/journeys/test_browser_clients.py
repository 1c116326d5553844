"""Web apps in a browser: apps that are scaled to zero, can't start, or are under /function/."""

from __future__ import annotations

import re
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from funker.telemetry.function_conditions import is_stopped
from tests.journeys.conftest import LocalPlatform
from tests.journeys.hosting import until_status
from tests.ports import free_port

#: Serves its directory, starts when the file `go` exists, and fails if this file says so.
APP = """
import http.server, os, pathlib, sys, time

while not (go := pathlib.Path(os.environ["GO"])).exists():
    time.sleep(0.05)
if go.read_text():
    sys.exit(go.read_text())
pathlib.Path("written.bin").write_text("beside the code")
handler = http.server.SimpleHTTPRequestHandler
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), handler).serve_forever()
"""
INDEX = '<title>shop</title><a href="docs">Docs</a> <a href="written.bin" download>Save</a>'
FETCH = """([url, authorization]) => fetch(url, {method: "PUT", headers: {authorization}})
    .then((answer) => answer.text(), (error) => error.name)"""


@pytest.fixture
def go(tmp_path: Path) -> Path:
    (tmp_path / "go").touch()
    return tmp_path / "go"


@pytest.fixture
def deploy(local_platform: LocalPlatform, go: Path) -> Callable[..., str]:
    def run(name: str, *options: str) -> str:
        """Deploy the app, and return the address that the command prints."""
        source = local_platform.write("", name, app_py=APP, index_html=INDEX)
        (source / "docs").mkdir()
        (source / "docs" / "index.html").write_text("<title>docs</title>")
        server = ("--port", str(free_port()), "--command", "python3 app.py", "-e", f"GO={go}")
        output = local_platform.funker.ok(
            "deploy", "--reset", "--public", source, *server, *options
        ).stderr
        return re.findall(r"http://\S+", output)[0]

    return run


def test_a_browser_gets_a_loading_page_during_a_cold_start_and_then_the_app(
    local_platform, deploy, go, page: Page
):
    url = deploy("nap", "--min", "0", "--idle", "1s")
    assert url.startswith("http://nap.localhost:")
    monitor = urllib.request.Request(
        f"{local_platform.url}/function/nap/", None, {"User-Agent": "Gatus"}
    )
    for pattern in ("This may take a moment|This takes about", r"This takes about \d+ s"):
        until_status(local_platform, "nap", lambda nap: not nap.replicas and not nap.wanted)
        go.unlink()
        page.goto("about:blank")
        assert page.goto(f"{url}/?a=b#part", wait_until="commit").status == 503
        expect(page.get_by_role("status")).to_contain_text(re.compile(pattern))
        with urllib.request.urlopen(monitor) as response:
            assert response.read() == b"nap is asleep\n"
        go.touch()
        expect(page).to_have_title("shop")
        assert page.url == f"{url}/?a=b#part"

    until_status(local_platform, "nap", lambda nap: not nap.replicas and not nap.wanted)
    go.unlink()
    page.goto(url, wait_until="commit")
    expect(page.get_by_role("status")).to_be_visible()
    token = local_platform.funker.ok("keys", "create", "nap-ops", "--call=nap", "--json").json
    headers = {"X-Timeout": "1s", "Authorization": f"Bearer {token['token']}"}
    short_timeout = urllib.request.Request(monitor.full_url, None, headers)
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(short_timeout)
    with refused.value as response:
        assert "the app is starting" in response.read().decode()
    go.with_name("new").write_text("no database")
    go.with_name("new").rename(go)
    expect(page.get_by_role("alert")).to_contain_text("This app can't start.")
    expect(page.get_by_role("status")).to_be_hidden()


@pytest.mark.parametrize(
    ("name", "options"),
    [("fixed", ("--replicas", "1")), ("pinned", ("--min", "0", "--idle", "1s"))],
)
def test_a_browser_is_told_that_an_app_is_stopped_and_gets_the_app_once_it_runs(
    local_platform, deploy, page: Page, name, options
):
    url = deploy(name, *options)
    if name == "pinned":  # so that only the pin changes, and no replica
        until_status(local_platform, name, lambda app: not app.replicas and not app.wanted)
    local_platform.funker.ok("scale", f"{name}=0")
    until_status(local_platform, name, lambda app: not app.replicas and is_stopped(app))
    assert page.goto(url, wait_until="commit").status == 503
    expect(page.get_by_role("status")).to_contain_text("This app is stopped.")
    local_platform.funker.ok("scale", f"{name}=1")
    expect(page).to_have_title("shop")


@pytest.mark.parametrize(("name", "query"), [("bare", ""), ("search", "?a=b&copy=%22")])
def test_the_loading_page_leads_to_the_app_without_its_script(
    local_platform, deploy, go, chromium, name, query
):
    url = deploy(name, "--min", "0", "--idle", "1s")
    until_status(local_platform, name, lambda app: not app.replicas and not app.wanted)
    go.unlink()
    with chromium.new_context(java_script_enabled=False) as context:
        page = context.new_page()
        assert page.goto(f"{url}/docs/{query}#part", wait_until="commit").status == 503
        go.touch()
        expect(page).to_have_title("docs")
        assert page.url == f"{url}/docs/{query or '?'}"


def test_links_redirects_and_downloads_work_under_the_function_path(
    local_platform, deploy, page: Page
):
    deploy("files")
    page.goto(f"{local_platform.url}/function/files")
    with page.expect_download() as download:
        page.get_by_role("link", name="Save").click()
    assert download.value.path().read_text() == "beside the code"
    page.get_by_role("link", name="Docs").click()
    expect(page).to_have_url(f"{local_platform.url}/function/files/docs/")
    expect(page).to_have_title("docs")


def test_a_redirect_keeps_the_function_path_right_after_the_deploy(local_platform, deploy):
    deploy("fresh")
    with urllib.request.urlopen(f"{local_platform.url}/function/fresh/docs") as response:
        assert response.url == f"{local_platform.url}/function/fresh/docs/"


def test_only_an_allowed_origin_may_call_a_function_from_a_browser(
    local_platform, deploy, page: Page
):
    origin = deploy("site")
    source = local_platform.write("def handle(x): return 2 * x", "double")
    local_platform.funker.ok(
        "deploy", source, "--isolation", "none", "--allow-origin", f"{origin}/"
    )
    output = local_platform.funker.ok("keys", "create", "visitor", "--call", "double").stderr
    url, token = (
        f"{local_platform.url}/function/double?x=21",
        "Bearer " + re.findall(r"funker_\S+", output)[0],
    )
    page.goto(origin)
    assert page.evaluate(FETCH, [url, token]) == "42"
    assert "unauthorized" in page.evaluate(FETCH, [url, "Bearer wrong"])
    page.goto(origin.replace("site.localhost", "localhost") + "/healthz")
    assert page.evaluate(FETCH, [url, token]) == "TypeError"
