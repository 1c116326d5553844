"""The dashboard's static files: module preloading and allowed script sources."""

from __future__ import annotations

import posixpath
import re

import pytest

from funker.gateway.api.dashboard_files import FILES, policy

INDEX = (FILES / "index.html").read_text()
NAMES = {
    "preact": "vendor/preact.mjs",
    "preact/hooks": "vendor/hooks.mjs",
    "htm": "vendor/htm.mjs",
}


def needed(name: str, found: set[str]) -> set[str]:
    """Return the modules that the browser needs before it runs this one."""
    if name not in found:
        found.add(name)
        if not name.startswith("vendor/"):
            for other in re.findall(r'^import .* from "(.+?)";', (FILES / name).read_text(), re.M):
                needed(NAMES.get(other) or posixpath.normpath(f"{name}/../{other}"), found)
    return found


def test_the_browser_hears_at_once_of_all_modules_that_the_first_picture_needs() -> None:
    preloaded = re.findall(r'rel="modulepreload" href="/page/(.+?)"', INDEX)
    assert {*preloaded} == needed("app.js", set()) - {"app.js"}


@pytest.mark.parametrize(
    ("host", "scripts"),
    [
        ("localhost:8080", "localhost:8080/page/"),
        ("funker.example.com", "funker.example.com/page/"),
        ("127.0.0.1:80", "127.0.0.1:80/page/"),
        ("[::1]:80", "'self'"),
    ],
)
def test_scripts_come_only_from_the_page(host: str, scripts: str) -> None:
    rules = dict(each.strip().split(" ", 1) for each in policy(host).split(";"))
    assert rules["default-src"] == "'none'"
    own, digest = rules["script-src"].split(" ")
    assert own == scripts
    assert digest.startswith("'sha256-")
