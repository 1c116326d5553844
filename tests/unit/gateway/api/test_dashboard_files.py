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


def imported_modules(name: str, modules: set[str]) -> set[str]:
    """Return the modules that the browser needs before it runs this one."""
    if name not in modules:
        modules.add(name)
        if not name.startswith("vendor/"):
            for other in re.findall(r'^import .* from "(.+?)";', (FILES / name).read_text(), re.M):
                imported_modules(
                    NAMES.get(other) or posixpath.normpath(f"{name}/../{other}"), modules
                )
    return modules


def test_the_index_preloads_all_modules_of_the_first_render() -> None:
    preloaded = re.findall(r'rel="modulepreload" href="/page/(.+?)"', INDEX)
    assert {*preloaded} == imported_modules("app.js", set()) - {"app.js"}


@pytest.mark.parametrize(
    ("host", "scripts"),
    [
        ("localhost:8080", "localhost:8080/page/"),
        ("funker.example.com", "funker.example.com/page/"),
        ("127.0.0.1:80", "127.0.0.1:80/page/"),
        ("[::1]:80", "'self'"),
    ],
)
def test_the_content_security_policy_allows_only_the_dashboard_s_scripts(
    host: str, scripts: str
) -> None:
    rules = dict(directive.strip().split(" ", 1) for directive in policy(host).split(";"))
    assert rules["default-src"] == "'none'"
    own, digest = rules["script-src"].split(" ")
    assert own == scripts
    assert digest.startswith("'sha256-")
