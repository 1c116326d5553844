"""An unset variable is refused wherever a function would get it, and nowhere else."""

from pathlib import Path

import pytest

from funker.cli.foreground.dev_copies import select_copies
from funker.cli.selection import Request
from funker.project.yaml_document import FileError

pytestmark = pytest.mark.usefixtures("fake_backend")


@pytest.fixture(autouse=True)
def _sources(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("thumb").mkdir()
    Path("thumb/handler.py").write_text("def handle(): ...\n")
    Path(".env").write_text("URL=db://${GONE}/shop\nINDIRECT=${URL}\n")


def write(settings, rest=""):
    Path("funker.yaml").write_text(
        f"functions:\n  thumb:\n    source: thumb\n    {settings}\n{rest}"
    )


@pytest.mark.parametrize(
    ("settings", "rest"),
    [
        ("env: {A: $GONE}", ""),
        ("env: {A: 'x${GONE}'}", ""),
        ("env: {A: '${OTHER:-${GONE}}'}", ""),
        ("env: [A=$GONE]", ""),
        ("env: [GONE]", ""),
        ("env: {A: $URL}", ""),
        ("env: [INDIRECT]", ""),
        ("env_file: .env", ""),
        ("labels: [a=$GONE]", ""),
        ("timeout: $GONE", ""),
        ("http_host: $GONE", ""),
        ("allow_ips: $GONE", ""),
        ("release_command: migrate $GONE", ""),
        ("command: [echo, $GONE]", ""),
        ("build_args: {A: $GONE}", ""),
        ("dockerfile: Dockerfile$GONE", ""),
        ("env_file: $GONE.env", ""),
        ("triggers: {schedule: ['@daily$GONE']}", ""),
        ("mounts: ['source=data$GONE,target=/data']", ""),
        ("secrets: [a]", "secrets: {a: {file: .env$GONE}}"),
        ("secrets: [a]", "secrets: {a: {environment: URL}}"),
        ("", "name: shop$GONE"),
        ("", "defaults: {env: {A: $GONE}}"),
    ],
)
def test_a_deploy_refuses_an_unset_variable(run_cli, fake_backend, settings, rest):
    write(settings, rest)
    for words in (["deploy", "--dry-run"], ["deploy"]):
        code, _, err = run_cli(*words)
        assert code == 2
        assert "the variable GONE isn't set" in err
        assert "${GONE:-}" in err
    assert fake_backend.deployed().keys() == {"add", "echo"}


@pytest.mark.parametrize(
    ("settings", "entry"),
    [
        ("", "{context: $GONE}"),
        ("", "{suffix: -a$GONE}"),
        ("env: {A: $GONE}", "{suffix: -a, inherit: [A]}"),
        ("mounts: ['source=data$GONE,target=/data']", "{suffix: -a}"),
    ],
)
def test_an_environment_refuses_an_unset_variable(run_cli, fake_backend, settings, entry):
    write(settings, f"environments: {{staging: {entry}}}")
    assert "GONE isn't set" in run_cli("deploy", "--environment=staging")[2]
    assert fake_backend.deployed().keys() == {"add", "echo"}


@pytest.mark.parametrize(
    ("settings", "rest", "words"),
    [
        ("env: {A: '${GONE:-}', B: $$GONE, C: '${GONE:+x}'}", "", []),
        ("env: {A: $GONE}", "", ["-eA=1"]),
        ("dev: {env: {A: $GONE}}", "", []),
        ("", "  other: {source: thumb, env: {A: $GONE}}", ["thumb"]),
        ("", "environments: {b: {suffix: -b$GONE, defaults: {env: {A: $GONE}}}}", []),
        ("env: {A: $GONE}", "environments: {b: {suffix: -b, drop: [A]}}", ["--environment=b"]),
        ("env: [GONE]", "environments: {b: {defaults: {env: {GONE: b}}}}", ["--environment=b"]),
    ],
)
def test_a_variable_that_the_deploy_does_not_use_may_be_unset(run_cli, settings, rest, words):
    write(settings, rest)
    code, _, err = run_cli("deploy", *words)
    assert code == 0, err
    assert "GONE" not in err


@pytest.mark.parametrize("words", [["deploy"], ["config"]])
def test_one_error_names_all_unset_variables_of_a_function_s_own_file(run_cli, words):
    Path("thumb/funker.yaml").write_text("env: [KEY, A: $B]\nlabels: {a: $C}\n")
    err = run_cli(*words, "thumb")[2]
    assert "thumb/funker.yaml:1:6: env: the variables KEY, B aren't set" in err
    assert "labels: the variable C isn't set" in err


@pytest.mark.parametrize("option", ["--env=GONE", "--env-file=.env"])
def test_an_option_that_names_an_unset_variable_is_refused(run_cli, fake_backend, option):
    assert "the variable GONE isn't set" in run_cli("deploy", "thumb", option)[2]
    assert fake_backend.deployed().keys() == {"add", "echo"}


def test_dev_needs_only_the_variables_of_its_own_section():
    request = Request("")
    write("env: {A: $GONE}\n    dev: {env: {A: b}}")
    assert select_copies(request, "dev", is_on_swarm=False).only().config.env == {"A": "b"}
    write("dev: {env: {A: $GONE}}")
    with pytest.raises(FileError, match="GONE isn't set"):
        select_copies(request, "dev", is_on_swarm=False)


def test_a_rollback_needs_no_variables(run_cli, fake_backend, monkeypatch):
    write("env: {A: $GONE}")
    for value in "12":
        monkeypatch.setenv("GONE", value)
        assert run_cli("deploy")[0] == 0
    monkeypatch.delenv("GONE")
    assert run_cli("rollback", "thumb")[0] == 0
    assert fake_backend.deployed()["thumb"].env == {"A": "1"}
