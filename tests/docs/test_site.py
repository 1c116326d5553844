"""The manual's site, as `scripts/site` builds it, in a browser."""

import subprocess
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from playwright.sync_api import expect

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def site():
    subprocess.run([ROOT / "scripts" / "site"], check=True)
    handler = partial(SimpleHTTPRequestHandler, directory=ROOT / "build" / "site")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    ("query", "title", "marked"),
    [
        pytest.param("cloudflare xyzzy", "Behind Cloudflare", "Cloudflare", id="an unknown word"),
        pytest.param("cloudfl", "Behind Cloudflare", "Cloudflare", id="a word's beginning"),
        pytest.param("FUNKER_MAX_BODY", "Payload sizes", "body", id="a name"),
        pytest.param(
            "how do I migrate my databases?", "Database migrations", "Database", id="stems"
        ),
    ],
)
def test_the_first_result_of_a_search_leads_to_its_section(site, page, query, title, marked):
    page.goto(f"{site}/guides/jobs/")
    page.get_by_role("button", name="Search").click()
    page.get_by_role("combobox").fill(query)
    first = page.get_by_role("option").first
    expect(first.get_by_role("heading")).to_have_text(title)
    expect(first.locator("mark").first).to_contain_text(marked)
    first.click()
    expect(page.locator(":target")).to_contain_text(title)
