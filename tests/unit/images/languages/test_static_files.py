"""A static site has no files that are private to the developer's checkout."""

from __future__ import annotations

import subprocess

import pytest

from funker.images.source.reader import read_source
from funker.spec.parse.build_options import BuildOptions
from tests.unit.images.languages.test_languages import write


def site(directory, static):
    source = read_source(directory, options=BuildOptions(static=static))
    paths = {file.path for file in source.files if file.kind == "file" and file.path[0] != "."}
    return paths, "".join(source.warnings)


@pytest.fixture(params=["git init -q; git add -A", "git init -q; git add .gitignore", "true"])
def checkout(request, tmp_path):
    def checkout(paths, ignored, confirmed=""):
        files = {**dict.fromkeys(paths, "x"), ".gitignore": ignored, ".dockerignore": confirmed}
        directory = write(tmp_path / "site", files)
        subprocess.run(request.param, shell=True, cwd=directory, check=True)
        return directory

    return checkout


@pytest.mark.parametrize("static", [".", "public"])
def test_ignored_files_and_databases_are_left_out(checkout, static):
    prefix = "" if static == "." else "public/"
    public = {prefix + path for path in ("index.html", "a/b.css", "a/kept.log")}
    private = {prefix + path for path in ("a/notes.txt", "a/x.log", "tmp/c/d", "db.sqlite3")}
    paths, warning = site(checkout(public | private, "notes.txt\n*.log\n!kept.log\ntmp/"), static)
    assert paths == public
    assert f"deployment files: {prefix}db.sqlite3. " in warning


def test_the_ignore_file_can_confirm_files_and_directories(checkout):
    public = {"index.html", "data.db", "built/a.js", "tmp/one"}
    directory = checkout(
        {*public, "tmp/two", "fly.toml"}, "built\ntmp", "!data.db\n!built\n!tmp/one"
    )
    assert site(directory, ".")[0] == public


@pytest.mark.parametrize("ignored", ["dist", "/dist/", "dist/*"])
def test_the_ignored_output_of_a_build_is_served(checkout, ignored):
    paths = {"dist/index.html", "dist/assets/a.js"}
    assert site(checkout(paths, ignored), "dist") == (paths, "")


def test_a_link_to_the_ignored_output_of_a_build_is_followed(checkout):
    directory = checkout({"out/public/index.html", "out/server.js"}, "dist\nout")
    (directory / "dist").symlink_to("out/public")
    assert site(directory, "dist")[0] == {"out/public/index.html"}
