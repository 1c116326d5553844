"""Well-known web apps behind Funker, tested end to end in a browser."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from funker.gateway.http.parser import READ_TIMEOUT_S
from tests.integration.local.conftest import TemporaryMachine
from tests.integration.local.test_https import Https

APPS = Path(__file__).parent / "real_apps"
#: By function: the directory, and the command.
COMMANDS = {
    "django": ("python", "gunicorn album:app"),
    "streamlit": ("python", "streamlit run squares.py --server.port $PORT --server.headless true"),
    "gradio": ("python", "python3 greeter.py"),
    "jupyter": (
        "python",
        "jupyter lab --port $PORT --allow-root --no-browser --ServerApp.allow_remote_access=1",
    ),
    "next": ("next", "npx next start"),
    "chat": ("chat", "node server.js"),
}
#: Otherwise the apps would call their makers.
NO_TELEMETRY = {
    "GRADIO_ANALYTICS_ENABLED": "False",
    "NEXT_TELEMETRY_DISABLED": "1",
    "STREAMLIT_BROWSER_GATHER_USAGE_STATS": "false",
    "STREAMLIT_SERVER_ADDRESS": "127.0.0.1",
}
HTTP_URL = "http://{name}.localhost:{http}/"
HTTPS_URL = "https://{name}.localhost:{https}/"
FUNCTION_PATH_URL = "http://localhost:{http}/function/{name}/"


@pytest.fixture(scope="module")
def address() -> Iterator[Callable[[str, str], str]]:
    """Deploys an app unless it runs already, and fills in a pattern for its address."""
    with TemporaryMachine() as machine:
        https, deployed = Https(machine), set()
        https.up("--https", "--http", str(https.http))

        def deploy(name: str, pattern: str) -> str:
            if name not in deployed:
                directory, command = COMMANDS[name]
                source = shutil.copytree(APPS / directory, machine.sources / name)
                if name == "next":
                    build = "npm ci --no-audit && npx next build && rm -r node_modules"
                    subprocess.run(
                        build, shell=True, cwd=source, env=os.environ | NO_TELEMETRY, check=True
                    )
                machine.funker.ok(
                    *("deploy", source, "--public", "--max", "1", "--port", "3000"),
                    *("--command", f"sh -c 'exec {command}'", "--env=JUPYTER_TOKEN=open"),
                    *(f"--env={variable}={value}" for variable, value in NO_TELEMETRY.items()),
                    timeout=900,
                )
                deployed.add(name)
            return pattern.format(name=name, http=https.http, https=https.port)

        yield deploy


@pytest.fixture
def page(chromium) -> Iterator[Page]:
    with chromium.new_context(ignore_https_errors=True) as context:
        context.route(lambda url: "localhost:" not in url, lambda route: route.abort())
        yield context.new_page()


def test_a_person_logs_in_to_django_and_uploads_a_file(address, page, tmp_path):
    (tmp_path / "photo").write_bytes(os.urandom(30_000_000))
    page.goto(address("django", HTTPS_URL))
    page.get_by_label("Username").fill("ada")
    page.get_by_label("Password").fill("lovelace")
    page.get_by_role("button", name="Log in").click()
    page.locator("[name=photo]").set_input_files(tmp_path / "photo")
    page.get_by_role("button", name="Upload").click()
    expect(page.get_by_text("ada has uploaded 30000000 bytes")).to_be_visible()


def test_a_slider_of_streamlit_changes_the_page(address, page):
    page.goto(address("streamlit", HTTP_URL))
    expect(page.get_by_text("The square is 9")).to_be_visible()
    page.get_by_role("slider").press("ArrowRight")
    expect(page.get_by_text("The square is 16")).to_be_visible()


def test_a_gradio_form_gets_its_response(address, page):
    page.goto(address("gradio", HTTPS_URL))
    page.get_by_label("name").fill("Ada")
    page.get_by_role("button", name="Submit").click()
    expect(page.get_by_label("output")).to_have_value("Hello, Ada")


def test_a_notebook_runs_a_cell(address, page):
    page.goto(address("jupyter", HTTP_URL) + "lab?token=open&reset")
    page.locator(".jp-LauncherCard[data-category=Notebook]").click()
    expect(page.get_by_text("| Idle")).to_be_visible()
    cell = page.locator(".jp-Notebook:visible .cm-content")
    cell.fill("6 * 7")
    cell.press("Shift+Enter")
    expect(page.locator(".jp-OutputArea-output:visible")).to_have_text("42")


def test_a_form_of_next_runs_its_action_on_the_server(address, page):
    page.goto(address("next", HTTPS_URL))
    page.get_by_role("textbox").fill("brie")
    page.get_by_role("button", name="Order").click()
    expect(page.get_by_text("brie is ordered")).to_be_visible()


def test_idle_websockets_of_a_chat_outlast_the_gateway_s_timeouts(address, page):
    pages = [page.context.new_page() for _ in range(3)]
    for tab, pattern in zip(pages, [HTTP_URL, HTTPS_URL, FUNCTION_PATH_URL], strict=True):
        tab.goto(address("chat", pattern))
        expect(tab).to_have_title("websocket")
    page.wait_for_timeout(
        1000 * (2 * READ_TIMEOUT_S + 5)
    )  # also longer than the default `--timeout`
    for number, tab in enumerate(pages):
        tab.get_by_role("textbox").fill(str(number))
        tab.get_by_role("textbox").press("Enter")
        for reader in pages:
            expect(reader.get_by_role("listitem").last).to_have_text(str(number))
