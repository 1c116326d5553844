"""Settings and input from users either take effect or are rejected with a reason."""

from __future__ import annotations

import json
import subprocess
import urllib.request

import pytest

from funker.images.files.selection import select_files
from funker.images.languages.build_step import Tree
from funker.images.languages.python_packages import packages
from tests.journeys.conftest import LocalPlatform

JSON = "application/json"


@pytest.fixture(scope="module")
def platform(local_platform: LocalPlatform) -> LocalPlatform:
    (local_platform.sources / "js.mjs").write_text("export const handle = (given) => given")
    python = local_platform.write("def handle(x): return x", "py")
    for source in (python, local_platform.sources / "js.mjs"):
        local_platform.funker.ok(
            "deploy", source, "--public", "--isolation=none", "--subscribe=paid"
        )
    return local_platform


@pytest.mark.parametrize("name", ["py", "js"])
def test_an_invalid_body_gets_a_400_and_is_not_counted_as_an_error(platform, name):
    for path, body in ((name, '{"x": 1,}'), (f"{name}?x=%ff", None)):
        status, text = platform.request(f"/function/{path}", body, JSON)
        assert (status, json.loads(text)["error"]) == (400, "bad_request")
    (listed,) = [row for row in platform.funker.ok("ls", "--json").json if row["name"] == name]
    assert listed["recent"]["errors"] == 0


def test_integers_too_large_for_javascript_arrive_as_strings(platform):
    sent = '{"id": [-653247040368672768], "a": "1234567890123456789", "b": 0.12345678901234567}'
    got = json.loads(platform.request("/function/js", sent, JSON)[1])
    assert got == {**json.loads(sent), "id": ["-653247040368672768"]}


def test_an_event_that_is_sent_again_runs_its_subscribers_once(platform):
    token = platform.funker.ok("keys", "create", "shop", "--call=*,funker.jobs", "--json").json[
        "token"
    ]

    def send(key: str, body: bytes):
        headers = {"Authorization": f"Bearer {token}", "Idempotency-Key": key, "Content-Type": JSON}
        request = urllib.request.Request(f"{platform.url}/events/paid", body, headers)
        with urllib.request.urlopen(request) as response:
            return json.load(response)[0]["jobs"]["py"]

    assert send("a", b"1") == send("a", b"1")
    assert len({send("a", b"1"), send("a", b"2"), send("b", b"1")}) == 3


def test_a_version_has_the_commit_of_its_git_address(platform):
    source = platform.write("def handle(): return 1", "repository")
    script = "git init -qb main; git add .; git -c user.name=a -c user.email=a@b commit -qm a"
    commit = subprocess.check_output(f"{script}; git rev-parse HEAD", shell=True, cwd=source)
    platform.funker.ok("deploy", f"file://{source}@main", "fetched")
    assert (
        platform.funker.ok("versions", "fetched", "--json").json[0]["commit"] == commit[:7].decode()
    )


@pytest.mark.parametrize(
    ("patterns", "kept"),
    [
        ("*\n!**/*.py", ["a.py", "pkg/deep/c.py", "pkg/mod.py"]),
        ("*\n!*/mod.py", ["pkg/mod.py"]),
        ("*\n!pkg\n**/deep", ["pkg/mod.py", "pkg/notes"]),
        ("*\n!.venv/lib", [".venv/lib/b.py"]),
    ],
)
def test_exceptions_of_a_dockerignore_reach_into_excluded_directories(tmp_path, patterns, kept):
    for path in ("a.py", "pkg/mod.py", "pkg/notes", "pkg/deep/c.py", ".venv/lib/b.py"):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).touch()
    (tmp_path / ".dockerignore").write_text(patterns)
    files = [entry.path for entry in select_files(tmp_path) if entry.kind == "file"]
    assert files == sorted([".dockerignore", *kept])


def test_uv_gets_the_indexes_of_pip(tmp_path, monkeypatch):
    (tmp_path / "pyproject.toml").write_text('[project]\ndependencies = ["ours"]')
    (tmp_path / "pip.conf").write_text("[global]\nextra-index-url =\n http://a/\n http://b/")
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.delenv("PIP_EXTRA_INDEX_URL", raising=False)
    monkeypatch.delenv("UV_EXTRA_INDEX_URL", raising=False)
    tree = Tree({entry.path: entry for entry in select_files(tmp_path)})
    script = (
        f"uv() {{ echo $UV_EXTRA_INDEX_URL; }}; "
        f"{packages(tree, (), requirements_only=False).step.command}"
    )
    assert subprocess.check_output(["sh", "-c", script]).split() == [b"http://a/", b"http://b/"]


@pytest.mark.parametrize("schedule", ["*/5 * * * *", "@daily"])
def test_a_schedule_without_quotes_gets_a_hint(platform, tmp_path, schedule):
    text = f"functions:\n  f:\n    image: f\n    triggers:\n      schedule: {schedule}\n"
    (tmp_path / "funker.yaml").write_text(text)
    assert "Quote values" in platform.funker("config", cwd=tmp_path).stderr
