"""Which files a build leaves out: each kind of file, in each kind of checkout and build."""

import subprocess

import pytest

from funker.images.errors import SourceError
from funker.images.source.reader import read_source
from funker.project.error_hints import left_out_hint
from funker.spec.parse.build_options import BuildOptions
from tests.unit.images.source.test_copied_files import write

GITIGNORES = {
    ".gitignore": "*.sql\n!schema.sql\n/top.txt\nbuild/\n[\n!\n",
    "app/.gitignore": "dist\nlocal.py\nmedia/*\n!media/logo.png\n.npmrc\n",
    "app/docs/.gitignore": "draft*\n!wanted.sql\n",
}
KEPT = {
    *("handler.py", "schema.sql", "top.txt", "docs/build", "docs/wanted.sql", "media/logo.png"),
    *(".env.example", "env.py", "venv/notes.txt", "draft.md"),
}
IGNORED = {
    *("dump.sql", "docs/é b.sql", "docs/draft.md", "build/a", "dist/a/b.js", "dist/c.sql"),
    *("local.py", "media/upload.png", ".npmrc"),
}
ALWAYS = {
    *(".env", ".env.local", ".envrc", "docs/prod.env", "dist/.env"),
    *("tools/py/pyvenv.cfg", "tools/py/lib/a.py", "conda/conda-meta/history"),
}
CHECKOUTS = {
    "no repository": "true",
    "nothing tracked": "git init -q",
    "tracked": "git init -q; git add -f app/tools; git add app/handler.py app/docs/wanted.sql",
    "unreadable repository": "echo broken > .git",
}
BUILDS = {
    "handler": {},
    "command": {"command": "cat"},
    "build command": {"options": BuildOptions(command="make")},
    "static": {"options": BuildOptions(static=".")},
}


def shell(command, directory):
    subprocess.run(command, shell=True, cwd=directory, check=True)


def files_of(directory, **settings):
    files = read_source(directory, name="app", **settings).files
    return {file.path for file in files if file.kind == "file" and "ignore" not in file.path}


@pytest.fixture(params=CHECKOUTS)
def app(request, tmp_path):
    write(tmp_path, GITIGNORES)
    write(tmp_path / "app", dict.fromkeys(KEPT | IGNORED | ALWAYS, ""))
    shell(CHECKOUTS[request.param], tmp_path)
    return tmp_path / "app"


@pytest.mark.parametrize("build", BUILDS)
def test_a_build_that_funker_writes_leaves_them_out(app, build):
    assert files_of(app, **BUILDS[build]) == KEPT


def test_the_same_files_are_left_out_without_git(app, monkeypatch):
    monkeypatch.setenv("PATH", "")
    assert files_of(app) == KEPT


def test_a_dockerfile_follows_docker_s_rules_unless_it_isn_t_built(app):
    write(app, {"Dockerfile": "FROM a"})
    assert files_of(app) == KEPT | IGNORED | ALWAYS | {"Dockerfile"}
    plain = read_source(app, command="cat").without_dockerfile()
    assert {file.path for file in plain.files}.isdisjoint(IGNORED | ALWAYS)


def test_a_commit_or_snapshot_loses_only_virtual_environments(app):
    dotenvs = {path for path in ALWAYS if not path.startswith(("tools", "conda"))}
    assert files_of(app, within=app) == KEPT | IGNORED | dotenvs


@pytest.mark.parametrize(
    ("dockerignore", "added"),
    [
        ("!dump.sql", {"dump.sql"}),
        ("!./dist/", {"dist/a/b.js", "dist/c.sql"}),
        ("!dist/a/b.js", {"dist/a/b.js"}),
        ("!dist/*.sql", {"dist/c.sql"}),
        ("!dist\ndist/a", {"dist/c.sql"}),
        ("!media", {"media/upload.png"}),
        ("!docs", {"docs/é b.sql", "docs/draft.md"}),
        ("!**/*.sql", {"dump.sql", "docs/é b.sql"}),
        ("**/.env.local\n!.env.local", {".env.local"}),
        ("!tools/py", {"tools/py/pyvenv.cfg", "tools/py/lib/a.py"}),
        ("!.npmrc", {".npmrc"}),
    ],
)
def test_an_exception_includes_what_it_names(app, dockerignore, added):
    write(app, {".dockerignore": dockerignore})
    assert files_of(app) == KEPT | added


def test_an_allow_list_includes_only_the_ignored_paths_that_it_names_exactly(app):
    write(app, {".dockerignore": "*\n!*.py\n!docs\n!media/**\n!build"})
    docs = {"docs/build", "docs/wanted.sql"}
    assert files_of(app) == {"handler.py", "env.py", "media/logo.png", "build/a"} | docs


@pytest.mark.parametrize(
    ("static", "added"),
    [("dist", {"dist/a/b.js", "dist/c.sql"}), ("dist/a", {"dist/a/b.js"}), ("docs", set())],
)
def test_an_ignored_directory_that_a_setting_names_is_included(app, static, added):
    assert files_of(app, options=BuildOptions(static=static)) == KEPT | added


@pytest.mark.parametrize(("source", "paths"), [("dist", {"a/b.js"}), ("dist/a", {"b.js"})])
def test_an_ignored_directory_may_be_the_source(app, source, paths):
    assert files_of(app / source, command="cat") == paths


def test_an_ignored_local_package_is_included(app):
    write(app, {"requirements.txt": "./build", "build/.env": ""})
    assert files_of(app) == KEPT | {"requirements.txt", "build/a"}


def test_the_installation_of_packages_gets_an_ignored_npmrc(app):
    write(app, {"package.json": '{"dependencies": {"a": "1"}}'})
    assert ".npmrc" in read_source(app, command="node a.js").build.inputs


def test_files_outside_of_the_source_follow_the_same_rules(app):
    outside = ("lib/a.py", "lib/a.sql", "lib/.env", "data.sql", ".env", "build/a", "notes")
    write(app.parent, dict.fromkeys(outside, ""))
    links = {"shared": "lib", "a": "data.sql", "b": ".env", "c": "build", "d": "build/a"}
    for name, target in (links | {"e": "notes"}).items():
        (app / name).symlink_to(f"../{target}")
    assert files_of(app) == KEPT | {"shared/a.py", "e"}
    write(app, {".dockerignore": "!a\n!c"})
    assert files_of(app) == KEPT | {"shared/a.py", "e", "a", "c/a"}
    write(app, {"requirements.txt": "../lib"})
    assert {path for path in files_of(app) if path.startswith("lib/")} == {"lib/a.py"}


def test_git_decides_about_tracked_files_its_own_excludes_and_submodules(tmp_path):
    files = ("handler.py", ".env", "seed.sql", "dump.sql", "notes", "sub/a.py", "sub/a.log")
    write(tmp_path, dict.fromkeys(files, "") | {".gitignore": "*.sql", "sub/.gitignore": "*.log"})
    shell("git init -q; git init -q sub; git add -f .env seed.sql", tmp_path)
    write(tmp_path, {".git/info/exclude": "notes"})
    assert files_of(tmp_path) == {"handler.py", ".env", "seed.sql", "sub/a.py"}


def test_an_ignored_handler_is_reported_as_left_out(app):
    with pytest.raises(SourceError, match=r"local\.py was left out") as caught:
        read_source(app, handler="local:handle")
    assert "`!local.py`" in caught.value.hint


@pytest.mark.parametrize(
    ("error", "path"),
    [
        ("FileNotFoundError: [Errno 2] No such file or directory: '/app/dump.sql'", "dump.sql"),
        ("ModuleNotFoundError: No module named 'local'", "local.py"),
        ("Error: Cannot find module '/app/dist/a/b.js'", "dist"),
        ("Error: ENOENT: no such file or directory, open '.envrc'", ".envrc"),
        ("/bin/sh: 1: ./build/a: not found", "build"),
        ("the build command failed", ""),
        ("No such file or directory: '/usr/lib/python3/dist-packages/a'", ""),
        ("No such file or directory: '/usr/local/bin/a'", ""),
    ],
)
def test_the_error_for_a_missing_file_says_that_it_was_left_out(app, error, path):
    hint = left_out_hint(f"Traceback:\n  open(dist)\n{error}", [app])
    assert (f"`!{path}`" in hint and "was left out" in hint) if path else not hint
