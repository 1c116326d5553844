"""Each command that copies a source names its secret files. The table runs without a backend.

`run`, `dev` and terminals are in `tests/integration/local/test_copied_secrets.py`, and images in
`tests/swarm/test_builder.py`.
"""

import subprocess
from pathlib import Path

import pytest

from funker.backends.errors import DeployFailed
from funker.cli import output
from tests.unit.deploy.key_transport import controller  # noqa: F401
from tests.unit.images.files.test_copy_warnings import write

WARNING = "files that may hold secrets are copied into the function: tls.key. "
PROJECT = "name: shop\nfunctions:\n  site: {source: site}\n"


@pytest.fixture(params=["handler.py", "Dockerfile"])
def source_backend(request, fake_backend, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FUNKER_BASE", raising=False)  # set for tests with an engine
    Path("site").mkdir()
    content = "def handle(): ...\n" if request.param == "handler.py" else "FROM funker-python\n"
    Path("site", request.param).write_text(content)
    Path("site/tls.key").write_text("TOKEN=made-up\n")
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


@pytest.mark.usefixtures("controller")
def test_a_deploy_with_a_key_warns_before_it_builds(run_cli, source_backend):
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
    assert "warning: from now on, deploys of site leave out tls.key, venv. " in err
    assert "created site/.dockerignore" in err
    assert "warning" not in run_cli("deploy", "site")[2]


SECRETS = """
secrets:
  key: {file: site/private/token}
  pass: {environment: PASS}
functions:
  site: {source: .}
"""


@pytest.mark.parametrize("command", ["deploy", "deploy --dry-run", "build"])
@pytest.mark.parametrize(
    ("instruction", "refused"),
    [
        ("COPY . .", "site/private/token"),
        ("COPY --chown=1 site /app", "site/private/token"),
        ('ADD ["./site/*/t*", "/app/"]', "site/private/token"),
        ("COPY .e* handler.py ./", ".env"),
        ("ARG A\nCOPY $A .", "site/private/token"),
        ("RUN --mount=target=/src make", "site/private/token"),
        ("RUN --mount=type=bind,source=.env,target=/a make", ".env"),
        ("COPY handler.py site/public ./", ""),
        ("COPY --from=other . .", ""),
        ("RUN --mount=type=cache,target=/a make", ""),
    ],
)
def test_a_dockerfile_that_would_copy_a_secret_of_the_project_is_refused(
    run_cli, fake_backend, tmp_path, monkeypatch, command, instruction, refused
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FUNKER_BASE", raising=False)
    files = {"site/private/token": "made-up", ".env": "PASS=made-up".encode("utf-16")}
    write(tmp_path, files | {"funker.yaml": SECRETS, ".gitignore": ".env\ntoken", "handler.py": ""})
    Path("Dockerfile").write_text(f"FROM funker-python\n{instruction}\n")
    code, _, err = run_cli(*command.split())
    assert (code == 2) == bool(refused), err
    if refused:
        assert f"Add the line `{refused}` to " in err
        Path(".dockerignore").write_text("site/private/token\n.env\n")
        assert run_cli(*command.split())[0] != 2


@pytest.mark.parametrize("secret", ["PASS,type=env", "PASS"])
def test_a_dotenv_with_a_secret_is_left_out_and_can_t_be_included(
    run_cli, fake_backend, tmp_path, monkeypatch, secret
):
    monkeypatch.chdir(tmp_path)
    functions = f"functions: {{site: {{source: ., secrets: ['{secret}']}}}}"
    project = f"secrets: {{PASS: {{environment: PASS}}}}\n{functions}"
    write(tmp_path, {"funker.yaml": project, ".env": "PASS=made-up", "handler.py": ""})
    assert run_cli("deploy")[0] == 0
    Path(".dockerignore").write_text("!.env")
    code, _, err = run_cli("deploy")
    assert (code, ".env is part of the function's source" in err) == (2, True)
