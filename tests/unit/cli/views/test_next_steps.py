"""The last lines of a deploy: URLs, access, and scheduled runs."""

from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from funker.cli.views.next_steps import schedule_lines, url_lines

NOW = datetime(2027, 3, 27, 0, 0, 10, tzinfo=UTC).timestamp()
PROJECT = """\
functions:
  web: {image: 'web:1', port: 80, public: true, http_host: shop.example.com}
  hook: {image: 'add:1', public_paths: [/hook]}
  report: {image: 'add:1', triggers: {schedule: 'cron(0 12 * * ? *)'}}
"""


@pytest.mark.parametrize(
    ("schedule", "runs"),
    [
        (
            "cron(0 12 * * ? *)",
            "Sat 2027-03-27 13:00 CET, Sun 2027-03-28 14:00 CEST, Mon 2027-03-29 14:00 CEST",
        ),
        (
            "@every 30s",
            "Sat 2027-03-27 01:00:30 CET, Sat 2027-03-27 01:01:00 CET, Sat 2027-03-27 01:01:30 CET",
        ),
        ("cron(0 12 1 1 ? 2028)", "Sat 2028-01-01 13:00 CET"),
        ("cron(0 12 1 1 ? 2020)", "none, its schedule has ended"),
    ],
)
def test_the_next_runs_are_shown_in_the_user_s_time_zone(schedule, runs):
    endpoints = [{"name": "a", "schedule": schedule}, {"name": "b", "schedule": ""}]
    assert schedule_lines(endpoints, NOW, ZoneInfo("Europe/Berlin")) == [f"Next runs of a: {runs}"]


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("funker.yaml").write_text(PROJECT)


def test_each_deploy_of_a_project_ends_with_its_urls_and_runs(run_cli, fake_backend, project):
    fake_backend.address = "127.0.0.1:8080"
    for _ in ("created", "unchanged"):
        code, out, err = run_cli("deploy")
        *urls, runs = err[err.index("URLs:") :].splitlines()
        assert (code, out) == (0, "web\nhook\nreport\n")
        assert urls == [
            "URLs:",
            "  http://shop.example.com:8080            # web: public",
            "  http://127.0.0.1:8080/function/hook     # hook: public at /hook, private elsewhere",
            "  http://127.0.0.1:8080/function/report   # report: private, needs a token",
        ]
        assert (runs.startswith("Next runs of report: "), runs.count(", ")) == (True, 2)


def test_without_a_gateway_a_deploy_still_lists_what_is_public(run_cli, fake_backend, project):
    err = run_cli("deploy")[2]
    assert err.count("For a URL, use `funker up --http 8080`") == 1
    assert "web will be public\n  hook will be public at /hook" in err


def test_a_single_deploy_ends_with_its_runs(run_cli, fake_backend):
    err = run_cli("deploy", "--image", "add:1", "--schedule", "rate(1 hour)")[2]
    assert err.splitlines()[-1].startswith("Next runs of add: ")


def test_a_single_deploy_names_all_public_paths_of_a_web_app(run_cli, fake_backend, tmp_path):
    fake_backend.address = "127.0.0.1:8080"
    (tmp_path / "app.py").touch()
    server = ("--port=8000", "--command=python3 app.py")
    paths = ("--public-path=/hook", "--public-path=/other")
    err = run_cli("deploy", str(tmp_path), "shop", *server, *paths)[2]
    assert "public at /hook, /other, private elsewhere" in err


def test_a_function_with_an_allow_list_is_not_just_public():
    access = {"public": True, "allow_ips": ["192.0.2.0/24", "::1/128"]}
    endpoint = {"name": "pay", "url": "http://pay.localhost", "access": access, "is_app": False}
    (line,) = url_lines([endpoint], with_names=False)
    assert line.endswith("# public, only from 192.0.2.0/24 and 1 more")
