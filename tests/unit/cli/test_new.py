"""`funker new`."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from funker import packaged
from funker.cli import examples
from funker.cli.commands.new import Language
from funker.images.source.reader import read_source
from funker.project.reader import read_function


def settings_in(directory):
    return read_function({"name": "any", "source": str(directory)}, {}).settings


@pytest.mark.parametrize("target", ["", "deep/er"])
def test_new_creates_a_working_function_and_prints_the_next_steps(
    run_cli, tmp_path, monkeypatch, target
):
    directory = tmp_path / target / "hello"
    code, out, err = run_cli("new", str(directory))
    assert code == 0
    assert out == "".join(
        f"{directory}/{file}\n"
        for file in ("handler.py", "funker.yaml", ".dockerignore", ".gitignore")
    )
    assert settings_in(directory) == {}
    assert [line.partition("#")[0].strip() for line in err.splitlines()] == [
        "Next:",
        f"funker dev {directory}",
        f"funker deploy {directory}",
        "funker call hello name=Ada",
    ]
    names: dict[str, object] = {}
    exec((directory / "handler.py").read_text(), names)
    assert names["handle"](name="Ada") == "Hello, Ada!"
    assert examples.example("hello", read_source(directory)).command == "funker call hello"


def test_new_has_a_function_for_each_language_that_it_names(run_cli, tmp_path):
    assert {*Language} == {entry.name for entry in packaged.directory("languages").iterdir()}
    for language in Language:
        code, out, err = run_cli("new", "--lang", language, str(tmp_path / language))
        assert code == 0
        assert {Path(line).is_file() for line in out.splitlines()} == {True}
        assert f"{language}" in err
        settings = settings_in(tmp_path / language)
        assert ("port" in settings) == ("--public" in err), "web apps have a port"
        source = read_source(tmp_path / language, command=settings.get("command"))
        assert source.python or source.build or source.packages, "it has a library"
        assert any("test" in file.path.lower() or language == "rust" for file in source.files)


def test_new_overwrites_nothing(run_cli, tmp_path):
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "handler.py").write_text("precious")
    (tmp_path / "file").write_text("precious")
    for taken in ("mine", "file"):
        code, _, err = run_cli("new", str(tmp_path / taken))
        assert code == 2
        assert "exists" in err
    assert (tmp_path / "mine" / "handler.py").read_text() == "precious"


def test_new_refuses_a_name_that_can_t_be_a_service_s(run_cli, tmp_path):
    code, _, err = run_cli("new", str(tmp_path / "My Function"))
    assert code == 2
    assert "`my-function`" in err
    assert not (tmp_path / "My Function").exists()


@pytest.mark.parametrize("options", [(), ("--lang", "python")])
def test_a_new_function_leaves_out_secrets_and_virtual_environments(run_cli, tmp_path, options):
    directory = tmp_path / "hello"
    run_cli("new", *options, str(directory))
    before = read_source(directory).files
    (directory / "venv").mkdir()
    for path in (".env", ".env.local", "prod.env", "ci.key", "venv/pyvenv.cfg"):
        (directory / path).write_text("A=b")
    assert read_source(directory).files == before


@pytest.mark.parametrize("ignore_file", [".dockerignore", "Dockerfile.dockerignore"])
@pytest.mark.parametrize("command", ["new", "init"])
def test_an_existing_ignore_file_is_kept(run_cli, fake_backend, tmp_path, command, ignore_file):
    directory = tmp_path / "hello"
    directory.mkdir()
    for name in ("Dockerfile", "handler.js", ignore_file):
        (directory / name).write_text("precious")
    assert run_cli(command, str(directory))[0] == 0
    assert [file.read_text() for file in directory.glob("*.dockerignore")] == ["precious"]


@pytest.mark.parametrize("command", ["new", "init"])
def test_git_ignores_dotenv_afterwards(run_cli, fake_backend, tmp_path, command):
    directory = tmp_path / "hello"
    subprocess.run(["git", "init", "-q", directory], check=True)
    (directory / "handler.js").touch()
    code, _, err = run_cli(command, str(directory))
    assert (code, "warning" in err) == (0, False)
    assert (
        subprocess.run(["git", "check-ignore", ".env"], cwd=directory, check=False).returncode == 0
    )


@pytest.mark.parametrize(
    ("patterns", "warns"),
    [
        ("", True),
        (".env/x\n", True),
        (".env\n!.e*\n", True),
        (".env*\r\n", False),
        ("**/.env", False),
    ],
)
@pytest.mark.parametrize("is_repository", [False, True])
@pytest.mark.parametrize("command", ["new", "init"])
def test_a_gitignore_that_lets_dotenv_through_gets_a_warning(
    run_cli, fake_backend, tmp_path, command, is_repository, patterns, warns
):
    directory = tmp_path / "hello"
    directory.mkdir()
    if is_repository:
        subprocess.run(["git", "init", "-q", directory], check=True)
    (directory / "handler.js").touch()
    (directory / ".gitignore").write_bytes(patterns.encode())
    code, _, err = run_cli(command, str(directory))
    assert (code, ".gitignore doesn't exclude .env" in err) == (0, warns)
    assert (directory / ".gitignore").read_bytes() == patterns.encode()


def test_a_dotenv_that_git_tracks_gets_a_warning(run_cli, tmp_path):
    directory = tmp_path / "hello"
    subprocess.run(["git", "init", "-q", directory], check=True)
    (directory / ".env").touch()
    subprocess.run(["git", "add", ".env"], cwd=directory, check=True)
    assert "git rm --cached" in run_cli("new", str(directory))[2]


def test_new_names_existing_files_that_its_ignore_file_excludes(run_cli, tmp_path):
    directory = tmp_path / "hello"
    directory.mkdir()
    (directory / ".env").write_text("A=b")  # which deploys have left out already
    (directory / "tls.key").write_text("00ff")
    assert f"deploys of {directory} leave out tls.key. " in run_cli("new", str(directory))[2]


def test_a_new_function_can_become_a_project(run_cli, fake_backend, tmp_path):
    directory = tmp_path / "hello"
    run_cli("new", str(directory))
    file = directory / "funker.yaml"
    file.write_text(file.read_text().replace("# timeout", "timeout"))
    assert run_cli("init", str(directory))[0] == 0
    config = json.loads(run_cli("config", "-f", str(directory / "funker.yaml"), "--json")[1])
    assert config["functions"]["hello"]["timeout"] == "30s"
