"""Each command that copies a source names its secret files. The table runs without a backend.

`run`, `dev` and terminals are in `tests/integration/local/test_copied_secrets.py`, and images in
`tests/swarm/test_builder.py`.
"""

import subprocess
from pathlib import Path

import pytest

from funker.backends.errors import DeployFailed
from funker.cli import output
from tests.ports import free_port

WARNING = "files that may hold secrets are copied into the function: .env. "
PROJECT = "name: shop\nfunctions:\n  site: {source: site}\n"


@pytest.fixture(params=["handler.py", "Dockerfile"])
def source_backend(request, fake_backend, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FUNKER_BASE", raising=False)  # set for tests with an engine
    Path("site").mkdir()
    content = "def handle(): ...\n" if request.param == "handler.py" else "FROM funker-python\n"
    Path("site", request.param).write_text(content)
    Path("site/.env").write_text("TOKEN=made-up\n")
    return fake_backend


def warnings_in(stderr):
    return [line for line in stderr.splitlines() if line.startswith("warning:") and WARNING in line]


@pytest.mark.parametrize(
    ("project", "command"),
    [
        ("", "deploy site"),
        ("", "deploy site --json"),
        ("", "deploy site --dry-run"),
        ("", "build site"),
        ("", "push ./site --registry registry.test"),
        (PROJECT, "deploy"),
        (PROJECT, "deploy site"),
        (PROJECT, "deploy --dry-run"),
        (PROJECT, "config --compose"),
    ],
)
def test_the_warning_is_printed_once_and_before_the_copy(
    run_cli, source_backend, monkeypatch, project, command
):
    if project:
        Path("funker.yaml").write_text(project)
    prepare = source_backend.prepare

    def logging_prepare(*arguments, **options):
        output.note("copying")
        return prepare(*arguments, **options)

    monkeypatch.setattr(source_backend, "prepare", logging_prepare)
    _, out, err = run_cli(*command.split())
    (warning,) = warnings_in(err)
    assert "site/.dockerignore" in warning
    assert err.index(warning) < err.index("copying")
    assert WARNING not in out
    assert "made-up" not in out + err


@pytest.mark.parametrize("project", ["", PROJECT])
def test_a_failed_deploy_warns_too(run_cli, source_backend, monkeypatch, project):
    def fail(*_, **__):
        raise DeployFailed("it crashed")

    if project:
        Path("funker.yaml").write_text(project)
    monkeypatch.setattr(source_backend, "deploy", fail)
    code, _, err = run_cli("deploy", "site")
    assert code != 0
    assert len(warnings_in(err)) == 1


def test_a_deploy_with_a_key_warns_before_it_builds(run_cli, source_backend, monkeypatch):
    monkeypatch.setenv("FUNKER_ROUTER", f"tcp://127.0.0.1:{free_port()}")
    fields = ("ROUTER_PUBLIC", "CLIENT_PUBLIC", "CLIENT_SECRET")
    Path("ci.key").write_text("".join(f"{field}={'a' * 40}\n" for field in fields))
    _, _, err = run_cli("deploy", "site", "--key", "ci.key")
    assert "needs a registry" in err
    assert len(warnings_in(err)) == 1


def test_the_warning_for_a_git_source_names_the_repository(run_cli, source_backend, tmp_path):
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
    for words in (["init"], ["add", "--force", "site"], ["commit", "-m", "Add"]):
        subprocess.run(["git", *identity, *words], check=True, capture_output=True)
    code, _, err = run_cli("deploy", f"file://{tmp_path}//site")
    (warning,) = warnings_in(err)
    assert code == 0
    assert f"{tmp_path}/site/.dockerignore" in warning


def test_init_excludes_secret_files_with_a_warning(run_cli, source_backend):
    Path("site/handler.py").write_text("def handle(): ...\n")
    Path("site/venv/lib").mkdir(parents=True)
    code, out, err = run_cli("init")
    assert (code, out) == (0, "funker.yaml\n")
    assert "warning: from now on, deploys of site leave out .env, venv. " in err
    assert "created site/.dockerignore" in err
    assert "warning" not in run_cli("deploy", "site")[2]
