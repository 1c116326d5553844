"""Each command that copies a source refuses its secret files. The table runs without a backend.

`run`, `dev` and terminals are in `tests/integration/local/test_copied_secrets.py`, and images in
`tests/swarm/test_builder.py`.
"""

import subprocess
from pathlib import Path

import pytest

from tests.unit.deploy.key_transport import controller  # noqa: F401
from tests.unit.images.source.test_copied_files import write

REFUSAL = "files that may hold secrets would be copied into the function: tls.key"
PROJECT = "name: shop\nfunctions:\n  site: {source: site}\n"


@pytest.fixture(params=["handler.py", "Dockerfile"])
def source_backend(request, fake_backend, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("FUNKER_BASE", raising=False)  # set for tests with an engine
    Path("site").mkdir()
    dockerfile = "FROM funker-python\nCOPY . .\n"
    content = "def handle(): ...\n" if request.param == "handler.py" else dockerfile
    Path("site", request.param).write_text(content)
    Path("site/tls.key").write_text("TOKEN=made-up\n")
    return fake_backend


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
def test_the_command_is_refused_before_the_copy(
    run_cli, source_backend, monkeypatch, project, command
):
    if project:
        Path("funker.yaml").write_text(project)
    monkeypatch.setattr(source_backend, "prepare", lambda *_, **__: pytest.fail("it was copied"))
    code, out, err = run_cli(*command.split())
    assert (code, REFUSAL in out + err) == (2, True)
    assert "site/.dockerignore" in out + err
    assert "made-up" not in out + err


@pytest.mark.usefixtures("controller")
def test_a_deploy_with_a_key_is_refused_before_it_builds(run_cli, source_backend):
    assert REFUSAL in run_cli("deploy", "site", "--key", "ci.key")[2]


def test_the_error_for_a_git_source_names_the_repository(run_cli, source_backend, tmp_path):
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
    for words in (["init"], ["add", "--force", "site"], ["commit", "-m", "Add"]):
        subprocess.run(["git", *identity, *words], check=True, capture_output=True)
    code, _, err = run_cli("deploy", f"file://{tmp_path}//site")
    assert (code, REFUSAL in err) == (2, True)
    assert f"file://{tmp_path}//site/.dockerignore" in err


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
        if refused != ".env" and "Add the line `.env` to " in err:  # it copies both files
            Path(".dockerignore").write_text(".env\n")
            err = run_cli(*command.split())[2]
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
