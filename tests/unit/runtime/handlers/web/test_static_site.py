"""What the server of `--static` serves, and what it doesn't."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from urllib.parse import unquote

import pytest

from funker.images.source.reader import read_source
from funker.spec.parse.build_options import BuildOptions
from funker_runtime.handlers.web.static_site import StaticSite

PUBLIC = ("index.html", "app.js", "docs/index.html", ".well-known/security.txt")
HIDDEN = (".env", ".git/config", "docs/.key", ".well-known/.key", "docs/.well-known/a")
SETTINGS = ("funker.yaml", "docs/funker.yml", "FUNKER.YAML")
LINKS = {"out": "../private.txt", "up": "..", "env": ".env", "system": "/etc", ".link": "app.js"}


@pytest.fixture(autouse=True)
def _site(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in (*PUBLIC, *HIDDEN, *SETTINGS, "../private.txt", "../dist-other/a.txt"):
        file = Path("dist", name)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(name if name in PUBLIC else "private")
    for name, target in {**LINKS, "alias.js": "app.js", "loop": "loop"}.items():
        Path("dist", name).symlink_to(target)


def get(target, *, fallback="", method="GET", **headers):
    """Return the status, text and headers of the response."""
    path, _, query = target.partition("?")
    scope = {
        "type": "http",
        "asgi": {"spec_version": "2.4"},
        "method": method,
        "path": unquote(path),
        "query_string": query.encode(),
        "headers": [(key.replace("_", "-").encode(), headers[key].encode()) for key in headers],
    }
    messages = []

    async def send(message):
        messages.append(message)

    asyncio.run(StaticSite("dist", fallback)(scope, None, send))
    start, *chunks = messages
    text = b"".join(chunk["body"] for chunk in chunks).decode()
    return start["status"], text, {key.decode(): value.decode() for key, value in start["headers"]}


@pytest.mark.parametrize(
    ("path", "file"),
    [*((name, name) for name in PUBLIC), ("", "index.html"), ("alias.js", "app.js")],
)
def test_a_public_file_is_served(path, file):
    assert get(f"/{path}")[:2] == (200, file)


@pytest.mark.parametrize(
    "path",
    [
        *(*HIDDEN, *SETTINGS, "out", "up/private.txt", "env", "system/passwd", ".link", "loop"),
        *("../private.txt", "%2e%2e/private.txt", "..%2fprivate.txt", "../dist-other/a.txt"),
        *("%2eenv", "docs/../.env", "funker.yaml/", ".well-known/../.env", "/etc/passwd"),
        *("app.js%00", "app.js/a", pytest.param("a" * 5000, id="long")),
    ],
)
def test_a_hidden_file_or_one_outside_is_not_found(path):
    assert get(f"/{path}")[:2] == (404, "Not Found")
    assert get(f"/{path}", fallback="index.html")[1] in ("Not Found", "index.html")


@pytest.mark.parametrize(
    ("path", "accept", "status"),
    [
        ("/orders/7", "*/*", 200),
        ("/users/ada.lovelace", "text/html,*/*", 200),
        ("/missing.js", "*/*", 404),
        ("/.env", "text/html", 404),
        ("/.well-known/openid-configuration", "*/*", 404),
    ],
)
def test_the_fallback_is_for_pages_only(path, accept, status):
    Path("dist/404.html").write_text("gone")
    text = "index.html" if status == 200 else "gone"
    assert get(path, fallback="index.html", accept=accept)[:2] == (status, text)


def test_the_redirect_to_a_directory_works_below_any_prefix():
    assert get("/docs?a=1")[2]["location"] == "./docs/?a=1"


def test_ranges_are_served_and_other_methods_refused():
    assert get("/app.js", range="bytes=0-2")[:2] == (206, "app")
    assert get("/app", method="POST", fallback="index.html")[0] == 405


def test_a_cached_copy_is_outdated_by_a_version_with_the_same_size_and_time(tmp_path, monkeypatch):
    os.utime("dist/app.js", (1, 1))
    headers = get("/app.js")[2]
    assert get("/app.js", if_none_match=headers["etag"])[0] == 304
    assert "last-modified" not in headers
    (tmp_path / "next/dist").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "next")
    Path("dist/app.js").write_text("new.js")
    os.utime("dist/app.js", (1, 1))
    assert get("/app.js", if_none_match=headers["etag"])[:2] == (200, "new.js")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [(["build"], "no directory"), (["dist/system"], "leads out"), (["dist", "docs"], "no file")],
)
def test_the_server_does_not_start_without_its_files(arguments, message):
    with pytest.raises(ValueError, match=message):
        StaticSite(*arguments)


def write(*names):
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(name)


@pytest.mark.parametrize("fallback", ["", "index.html"])
def test_a_page_is_found_without_its_extension(fallback):
    pages = ("about", "blog", "blog/v1.2")
    write(*(f"dist/{page}.html" for page in (*pages, ".draft", "404", "../outside")))
    for page in pages:
        assert get(f"/{page}", fallback=fallback)[:2] == (200, f"dist/{page}.html")
    assert get("/about/?a=1", fallback=fallback)[2]["location"] == "../about?a=1"
    assert get("/.draft")[0] == get("/../outside")[0] == 404


@pytest.mark.parametrize(
    ("tool", "path", "is_cached"),
    [
        ("vite", "assets/index-B-x3kQ_a.js", True),
        ("react-scripts", "static/js/main.0a1b2c3d.chunk.js", True),
        ("vite", "assets/team-portrait.png", False),
        ("vite", "assets/copied-20260101.pdf", False),
        ("vite", "index-B-x3kQ_a.js", False),
        ("other", "assets/index-B-x3kQ_a.js", False),
    ],
)
def test_only_a_build_tool_s_hashed_files_are_cached_for_long(monkeypatch, tool, path, is_cached):
    write(f"dist/{path}", "public/assets/copied-20260101.pdf", "source/index.html")
    Path("source/package.json").write_text(f'{{"devDependencies": {{"{tool}": "1"}}}}')
    source = read_source("source", options=BuildOptions(static="."))
    for name, value in source.default_variables().items():
        monkeypatch.setenv(name, value)
    assert ("immutable" in get(f"/{path}")[2]["cache-control"]) == is_cached
