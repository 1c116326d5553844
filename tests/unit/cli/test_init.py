"""What `funker init` takes from deployed functions."""

import json
import re
from pathlib import Path

import pytest

from funker.project import origins
from funker.project.scaffold import scaffold_project

PASSWORD = "correct-horse-42"


@pytest.fixture(autouse=True)
def shop(fake_backend, tmp_path, monkeypatch):
    for directory in ("shop/mail", "shop/pay", "hello"):
        (tmp_path / directory).mkdir(parents=True)
        (tmp_path / directory / "handler.py").write_text("def handle(): ...\n")
    monkeypatch.chdir(tmp_path / "shop")


@pytest.fixture
def ok(run_cli):
    def run(*words):
        code, out, err = run_cli(*words)
        assert code == 0, out + err
        return out + err

    return run


def written():
    return Path("funker.yaml").read_text()


@pytest.mark.parametrize("source", ["mail", "../hello"])
@pytest.mark.parametrize(
    "option",
    [
        "--env=SMTP_PASSWORD={}",
        "--env=1.odd-name=postgres://me:{}@db",
        "--label=a.token={}",
        "--release-command=migrate --password={}",
        "--mount=source=a,target=/a,volume-opt=password={}",
    ],
)
def test_no_hidden_value_is_written_and_no_deploy_erases_it(run_cli, ok, source, option):
    ok("deploy", source, option.format(PASSWORD))
    said = ok("init", "--include", Path(source).name)
    assert PASSWORD not in written() + said
    assert all(name in said for name in re.findall(r"\$\{(\w+)", written()))
    code, _, err = run_cli("deploy")
    assert (code, "isn't set" in err) == (2, True)


@pytest.mark.parametrize("field", ["command", "build_command"])
def test_a_hidden_command_becomes_a_reference(ok, field):
    ok("deploy", "mail", f"--{field.replace('_', '-')}=echo --password={PASSWORD}")
    ok("init")
    assert (PASSWORD in written(), f"${{MAIL_{field.upper()}:?}}" in written()) == (False, True)


def test_each_function_keeps_its_own_value(ok, fake_backend):
    Path(".env").write_text(f"TOKEN={PASSWORD}\nEMPTY=\n")
    ok("deploy", "mail", "-eTOKEN=other$1", "-ePRICE=$5")
    ok("deploy", "pay", "--env-file", ".env")
    before = {name: spec.env for name, spec in fake_backend.deployed().items()}
    assert ".env: MAIL_TOKEN." in ok("init")
    assert PASSWORD not in written()
    Path(".env").write_text(f"TOKEN={PASSWORD}\nMAIL_TOKEN='other$1'\n")
    ok("deploy")
    assert {name: spec.env for name, spec in fake_backend.deployed().items()} == before


@pytest.mark.parametrize("directory", [".", "app"])
def test_what_an_app_s_own_files_provide_needs_no_new_variable(ok, fake_backend, directory):
    Path(directory).mkdir(exist_ok=True)
    Path(directory, "Procfile").write_text("web: serve\nrelease: migrate\nworker: consume\n")
    Path(directory, ".env").write_text(f"WORD={PASSWORD}\n")
    Path(directory, "funker.yaml").write_text("env: {A: 'a${WORD}'}\ndescription: ${WORD}\n")
    ok("deploy", directory)
    ok("init")
    assert (PASSWORD in written(), ":?" in written()) == (False, False)
    assert "release_command: migrate" in written()
    assert ok("config").count(f"A: a{PASSWORD}") == 2


def test_a_value_of_unknown_origin_is_hidden(ok, fake_backend):
    ok("deploy", "mail", "-eA=plain")
    spec = fake_backend.deployed()["mail"]
    spec = spec.changed(labels=spec.labels | {origins.LABEL: ""})
    assert scaffold_project(Path(), {"mail": spec})["functions"]["mail"]["env"] == {"A": "${A:?}"}


@pytest.mark.parametrize(
    ("options", "others"),
    [([], []), (["--include=hello"], ["hello"]), (["--include=*"], ["add", "echo", "hello"])],
)
def test_functions_of_other_directories_are_only_named(run_cli, ok, options, others):
    ok("deploy", "../hello")
    assert "hello" in ok("init", *options)
    assert [*json.loads(run_cli("config", "--json")[1])["functions"]] == [*others, "mail", "pay"]


def test_another_project_s_function_of_the_same_name_gives_no_settings(ok):
    Path("../b.yaml").write_text("name: blog\nfunctions: {mail: {source: hello, public: true}}")
    ok("deploy", "-f", "../b.yaml")
    assert "the project blog has deployed another mail" in ok("init", "--include=*")
    assert "public" not in written()


def test_an_unknown_function_can_t_be_included(run_cli):
    assert (run_cli("init", "--include=nothing")[0], Path("funker.yaml").exists()) == (2, False)
