"""`funker secret create`, and the secrets of projects."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.images.errors import SourceError
from funker.images.source.build_inputs import read_secret
from funker.spec.parse.build_options import BuildSecret

PROJECT = """\
name: shop
secrets: {api_key: {environment: PASS}}
environments: {test: {suffix: -test, inherit: ["api_key"]}}
functions:
  hook: {source: hook, secrets: [api_key]}
  other: {source: hook, secrets: [api_key]}
"""


@pytest.fixture
def project(fake_backend, tmp_path, monkeypatch):
    """The file of a project with a secret. `value` is a file for `funker secret create`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PASS", raising=False)
    Path("hook").mkdir()
    Path("hook/handler.py").write_text("def handle(): ...")
    Path(".env").write_text("PASS=leaked")
    Path("value").write_text("fresh")
    Path("funker.yaml").write_text(PROJECT)
    return Path("funker.yaml")


@pytest.mark.parametrize(
    "words",
    [
        ["token", "hunter2"],
        ["token", "hunter2" * 100],
        ["token", "hunter2/\udcff"],
        ["token", "my", "hunter2"],
        ["token=hunter2"],
        ["token", "--from-literal=hunter2"],
    ],
)
def test_a_value_on_the_command_line_is_refused_and_not_repeated(run_cli, fake_backend, words):
    code, out, err = run_cli("secret", "create", *words)
    assert (code, out) == (2, "")
    assert "on stdin: printf %s 'VALUE' | " in err
    assert "hunter2" not in err


def test_a_file_that_cannot_be_read_is_named(run_cli, fake_backend, tmp_path):
    assert f"can't read {tmp_path}: " in run_cli("secret", "create", "token", str(tmp_path))[2]


def test_replace_says_whether_it_created_or_replaced_and_who_uses_the_secret(run_cli, project):
    replace = ("secret", "create", "token", "value", "--replace")
    assert run_cli(*replace) == (0, "token\n", "created the secret token. No function uses it\n")
    assert run_cli("deploy", "--image", "pay:1", "pay", "--secret", "token")[0] == 0
    assert run_cli(*replace) == (0, "token\n", "replaced the secret token. It is used by pay\n")


@pytest.mark.parametrize(
    ("project_name", "options", "name", "full_name"),
    [
        ("shop", [], "api_key", "shop_api_key.1"),
        ("shop", [], "shop_api_key", "shop_api_key.1"),
        ("my_shop", ["--environment", "test"], "api_key", "my_shop-test_api_key.1"),
        ("", [], "api_key", "api_key.1"),
        ("", ["--environment", "test"], "api_key", "test_api_key.1"),
    ],
)
def test_replace_needs_the_full_name_of_a_project_s_secret(
    run_cli, fake_backend, project, project_name, options, name, full_name
):
    project.write_text(PROJECT.replace("shop", f"'{project_name}'"))
    assert run_cli("deploy", "hook", *options)[0] == 0
    code, out, err = run_cli("secret", "create", name, "value", "--replace")
    assert (code, out, fake_backend.secrets()) == (2, "", [])
    assert f"nothing was replaced: a project's secret {name} is called {full_name}" in err
    assert run_cli("secret", "create", name, "value")[0] == 0


@pytest.mark.parametrize(
    ("value", "warnings"),
    [(b"s3cret\n", 1), (b"s3cret\r\n", 1), (b"s3cret", 0), (b"two\nlines\n", 0)],
)
def test_a_line_break_after_a_secret_of_one_line_is_stored_with_a_warning(
    run_cli, fake_backend, project, monkeypatch, value, warnings
):
    Path("value").write_bytes(value)
    errors = [run_cli("secret", "create", "token", "value")[2]]
    assert fake_backend.secret_values == {"token": value}
    monkeypatch.setenv("PASS", value.decode())
    errors.append(run_cli("deploy", "--dry-run")[2])
    project.write_text(PROJECT.replace("environment: PASS", "file: value"))
    errors.append(run_cli("deploy")[2])
    assert [err.count("ends with a line break") for err in errors] == [warnings] * 3


@pytest.mark.parametrize("text", ["PASS=", "PASS=''", "PASS=${UNSET:-}"])
@pytest.mark.parametrize("options", [[], ["--dry-run"]])
def test_an_empty_secret_is_refused(run_cli, fake_backend, project, text, options):
    Path(".env").write_text(text)
    before = fake_backend.deployed()
    code, _, err = run_cli("deploy", *options)
    assert (code, "PASS is empty" in err, fake_backend.deployed()) == (2, True, before)


def test_a_secret_of_several_lines_without_quotes_stops_the_deploy(run_cli, fake_backend, project):
    Path(".env").write_text("PASS=-----BEGIN PRIVATE KEY-----\nMIIEvZq7abcdef\nZq7last==\n")
    code, out, err = run_cli("deploy")
    assert code == 2
    assert ".env:1: PASS gets only the first line of its value" in err
    assert "Zq7" not in out + err
    assert "hook" not in fake_backend.deployed()


@pytest.mark.parametrize("options", [[], ["--dry-run"], ["hook"]])
def test_a_dollar_sign_that_cuts_a_secret_stops_the_deploy(run_cli, fake_backend, project, options):
    Path(".env").write_text("PASS=pre$Zq7hidden")
    code, out, err = run_cli("deploy", *options)
    assert code == 2
    assert "secrets.api_key.environment: .env:1: PASS loses a part of its value" in err
    assert "Zq7" not in out + err
    assert "hook" not in fake_backend.deployed()


@pytest.mark.parametrize(
    ("text", "shell"),
    [
        ("PASS='pre$Zq7hidden'", {}),
        ("PASS=whole\nOTHER=pre$Zq7hidden", {}),
        ("PASS=pre$Zq7hidden", {"PASS": "whole"}),
    ],
)
def test_a_dollar_sign_that_cuts_no_used_value_is_harmless(
    run_cli, project, monkeypatch, text, shell
):
    Path(".env").write_text(text)
    for name, value in shell.items():
        monkeypatch.setenv(name, value)
    code, _, err = run_cli("deploy", "hook")
    assert code == 0
    assert "Zq7" not in err


@pytest.mark.parametrize("text", ["PASS=${UNSET}", "PASS=pre${UNSET}"])
def test_an_unset_variable_in_a_secret_stops_the_deploy(run_cli, fake_backend, project, text):
    Path(".env").write_text(text)
    code, _, err = run_cli("deploy", "hook")
    assert (code, "the variable UNSET isn't set" in err) == (2, True), err
    assert "hook" not in fake_backend.deployed()


@pytest.mark.parametrize("value", ["pre$Zq7hidden", "'Zq7open", "-----BEGIN KEY-----\nZq7last=="])
@pytest.mark.parametrize(
    "setting", ["env: [CUT]", "env: {A: 'a ${CUT}'}", "labels: {a: $CUT}", "source: $CUT"]
)
def test_a_cut_value_stops_a_deploy_whose_settings_use_it(run_cli, project, setting, value):
    Path(".env").write_text(f"CUT={value}")
    origin = "" if setting.startswith("source") else "image: a, "
    Path("funker.yaml").write_text(f"functions: {{a: {{{origin}{setting}}}}}")
    code, out, err = run_cli("deploy")
    assert (code, ".env:1: CUT" in err, "Zq7" in out + err) == (2, True, False), err


@pytest.mark.parametrize(
    ("value", "problem"),
    [("pre$Zq7hidden", r"\.env:1: PASS loses a part"), ("${UNSET}", "the variable UNSET isn't")],
)
def test_a_cut_build_secret_stops_the_build(project, value, problem):
    Path(".env").write_text(f"PASS={value}")
    with pytest.raises(SourceError, match=f"the build secret npm: {problem}"):
        read_secret(BuildSecret("npm", env="PASS", dotenv=".env"))
