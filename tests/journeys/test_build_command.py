"""Web apps that are built from source without a Dockerfile, on both backends."""

from __future__ import annotations

import gzip
import json
import shutil
import subprocess
import tarfile

from tests.backend_cases import on_both_backends
from tests.integration.local.test_packages import PACKAGES, write
from tests.ports import free_port
from tests.waiting import until

BUILD = """
const fs = require("fs")
fs.mkdirSync("dist", {recursive: true})
const page = [require("is-number")(1), process.env.VITE_TITLE, process.env.VITE_OF_THE_SHELL]
fs.writeFileSync("dist/index.html", page.join(), {mode: 0o600})
fs.writeFileSync("dist/.env", "hidden")
"""
SERVER = """
import os, subprocess, humanize
from pathlib import Path
from wsgiref.simple_server import make_server

def collect():
    Path("collected.txt").write_text(humanize.intcomma(len(os.environ["SIGNING_KEY"]) * 100))

def serve():
    def app(environ, start_response):
        start_response("200 OK", [])
        modules = " ".join(sorted(path.name for path in Path("node_modules").glob("[!.]*/")))
        version = subprocess.check_output(["node", "-p", "require('ms/package.json').version"])
        built = [Path(name).read_text() for name in ("dist/index.html", "collected.txt")]
        return ["|".join([*built, modules, version.decode().strip()]).encode()]
    make_server("127.0.0.1", int(os.environ["PORT"]), app).serve_forever()
"""
PROJECT = """
[project]
name = "shop"
version = "1"
dependencies = ["humanize"]
scripts = {collect = "shop:collect", serve = "shop:serve"}
"""


def npm_app(platform, name, files):
    source = platform.sources / name
    shutil.copytree(PACKAGES / "npm", source)
    manifest = json.loads((source / "package.json").read_text())
    manifest["scripts"]["build"] = "node build.js"
    write(source, {"package.json": manifest, "build.js": BUILD, **files})
    return source


def until_page(platform, path, text):
    until(lambda: platform.request(f"/function/{path}")[0] == 200)
    assert platform.request(f"/function/{path}") == (200, text)


def stored_contents(platform, image):
    """Yield the files of all snapshots, or the layers and the configuration of the image."""
    if not platform.backend.has_containers:
        yield from (path.read_bytes() for path in platform.state.code.rglob("*") if path.is_file())
        return
    with (
        subprocess.Popen(["docker", "save", image], stdout=subprocess.PIPE) as save,
        tarfile.open(fileobj=save.stdout, mode="r|") as archive,
    ):
        for content in (archive.extractfile(file).read() for file in archive if file.isfile()):
            yield gzip.decompress(content) if content.startswith(b"\x1f\x8b") else content


@on_both_backends
def test_a_single_page_app_is_built_and_served(platform):
    stale = {"dist/index.html": "stale", "node_modules/is-number/index.js": "stale"}
    source = npm_app(platform, "site", {**stale, "Dockerfile": "not built"})
    deploy = ("deploy", source, "--public", "--static", "dist", "--static-fallback", "index.html")
    build = ("--build-command", "npm run build", "-e", "VITE_TITLE=one")
    platform.funker.ok(*deploy, *build, env={"VITE_OF_THE_SHELL": "leaked"})
    until_page(platform, "site/orders/7", "true,one,")
    for path in ("/.env", "/%2e%2e/package.json", "/missing.js"):
        assert platform.request(f"/function/site{path}")[0] in (400, 404)

    failed = platform.funker(*deploy, "--build-command", "echo no-$((6 * 7)); false; true")
    assert (failed.code, "no-42" in failed.stderr) == (1, True), failed
    until_page(platform, "site/", "true,one,")


@on_both_backends
def test_an_app_is_built_with_python_and_node_and_started_by_its_own_script(platform):
    files = {"pyproject.toml": PROJECT, "src/shop/__init__.py": SERVER, ".npmrc": "fund=false"}
    key = "a key that's only a variable"
    platform.funker.ok(
        *("deploy", npm_app(platform, "shop", files), "--public", "--port", "8000"),
        *("--command", "serve", "--build-command", "npm run build && collect"),
        *("-e", f"SIGNING_KEY={key}", "-e", "NODE_ENV=production"),
    )
    until_page(platform, "shop/", "true,,|2,800|ms|2.1.2")

    image = platform.backend.deployed()["shop"].image
    found = {
        text
        for content in stored_contents(platform, image)
        for text in (b"2,800", b"only a variable")
        if text in content
    }
    assert found == {b"2,800"}


@on_both_backends
def test_a_stranger_gets_no_file_that_git_ignores(platform):
    source = platform.sources / "www"
    private = {".env": "KEY=made-up", "dump.sql": "made-up", "env/pyvenv.cfg": "made-up"}
    ignore_files = {".gitignore": "*.sql\ndist\n", ".dockerignore": "!dist\n"}
    write(source, {**private, **ignore_files, "dist/a.txt": "built"})
    subprocess.run(["git", "init", "-q", source], check=True)
    deploy = ("deploy", source, "--public", "--port", str(free_port()), "--command")
    platform.funker.ok(*deploy, "python3 -m http.server -b 127.0.0.1 $PORT")
    until_page(platform, "www/dist/a.txt", "built")
    assert [platform.request(f"/function/www/{path}")[0] for path in private] == [404] * 3

    failed = platform.funker(*deploy, "true", "--build-command", "cat dump.sql")
    assert "dump.sql was left out, because git ignores it" in failed.stderr
