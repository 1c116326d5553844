"""The build settings, from flags and from `funker.yaml` to the `Source`."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from funker.cli.commands.build import fetch_source
from funker.deploy.pipeline import open_source, require_no_build_settings
from funker.images.errors import SourceError
from funker.images.source.build_inputs import read_secret
from funker.progress_log import progress_handler
from funker.project import last_applied
from funker.project.reader import read_project
from funker.protocol.errors import FunkerError
from funker.spec import FunctionConfig, SpecError
from funker.spec.export import export_settings

VALUE = "s3cr3t-value"


@pytest.fixture(autouse=True)
def shop(tmp_path, monkeypatch):
    files = {
        "shop/api/app.py": "",
        "shop/api/notes.txt": "",
        "shop/api/token": VALUE,
        "shop/api/.dockerignore": "app.py\n",
        "shop/docker/api.Dockerfile": "FROM scratch\n",
        "shop/docker/api.Dockerfile.dockerignore": "notes.txt\n",
        "shop/.env": f"FROM_DOTENV={VALUE}\nCOLOUR=red\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FROM_SHELL", VALUE)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def function(settings, *, top="", source="api", **options):
    file = Path("shop/funker.yaml")
    dockerfile = "../docker/api.Dockerfile" if source == "api" else "docker/api.Dockerfile"
    entry = f"{{source: {source}, dockerfile: {dockerfile}, {settings}}}"
    file.write_text(f"name: shop\n{top}\nfunctions:\n  api: {entry}\n")
    return read_project(file, os.environ, **options).functions[0]


def warnings_of(action):
    warnings = []
    with progress_handler(str, warn=warnings.append):
        action()
    return warnings


def test_a_file_names_the_dockerfile_from_the_source_and_a_flag_from_the_current_directory():
    path = "shop/docker/api.Dockerfile"
    for config in (function("").config, function("", flags={"dockerfile": path}).config):
        source = open_source(config)
        assert (source.dockerfile_path, source.dockerfile()) == (Path(path), "FROM scratch\n")
        assert export_settings(config)["dockerfile"] == "../docker/api.Dockerfile"
        paths = {file.path for file in source.files}
        assert "app.py" in paths
        assert "notes.txt" not in paths  # the Dockerfile's own ignore file applies


@pytest.mark.parametrize(
    "written",
    [
        "{A: 1, FROM_SHELL: , COLOUR: , UNSET: }",
        "[A=1, FROM_SHELL, COLOUR, UNSET]",
        "[A: 1, FROM_SHELL, COLOUR, UNSET]",
    ],
)
def test_arguments_have_the_forms_of_compose(written):
    config = function(f"build_args: {written}").config
    with pytest.raises(SpecError, match="the variable UNSET isn't set"):
        open_source(config)
    config = config.changed(build_args=config.build_args[:-1])
    assert open_source(config).options.args == {"A": "1", "FROM_SHELL": VALUE, "COLOUR": "red"}


def test_arguments_and_secrets_are_merged_by_name():
    top = "defaults: {build_args: {A: 1, B: 1, C: 1}, build_secrets: ['id=a,env=A', 'id=b,env=B']}"
    flags = {"build_args": ["C=3"], "build_secrets": ["id=a,env=OTHER"]}
    config = function("build_args: [B=2]", top=top, flags=flags).config
    assert config.build_args == ("A=1", "B=2", "C=3")
    assert config.build_secrets == ("id=a,env=OTHER", "id=b,env=B")


@pytest.mark.parametrize(
    ("written", "is_file"),
    [
        ("{key: {file: api/token}}", True),
        ("['id=key,src=api/token']", True),
        ("['type=file,id=key,source=api/token']", True),
        ("[{source: declared, target: key}]", True),
        ("[declared]", True),
        ("{key: {environment: FROM_SHELL}}", False),
        ("{key: {environment: FROM_DOTENV}}", False),
        ("['id=key,env=FROM_DOTENV']", False),
        ("['type=env,id=FROM_SHELL']", False),
        ("[FROM_SHELL]", False),
    ],
)
def test_only_the_build_gets_a_secret_s_value(written, is_file):
    top = "secrets: {declared: {file: api/token}}"
    desired = function(f"build_secrets: {written}", top=top)
    source = open_source(desired.config)
    assert [read_secret(secret) for secret in source.options.secrets] == [VALUE.encode()]
    assert VALUE not in repr([source, desired.config, desired.settings])
    assert ("token" in {file.path for file in source.files}) is not is_file


def test_a_secret_s_file_is_left_out_under_every_name():
    Path("shop/link").symlink_to("api/token")
    os.link("shop/api/token", "shop/hard-link")
    secrets = "build_secrets: {a: {file: api/token}, b: {environment: FROM_DOTENV}}"
    paths = {file.path for file in open_source(function(secrets, source=".").config).files}
    assert "api/app.py" in paths
    assert not paths & {"api/token", "link", "hard-link", ".env"}


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("build_args: {A: [1]}", "build_args.A: expected `NAME=VALUE`"),
        ("build_args: [FUNKER_BASE=x]", "FUNKER_BASE is set by Funker"),
        ("build_secrets: {a: {path: x}}", "expected a file or a variable"),
        (f"build_secrets: {{a: {VALUE}}}", "expected a file or a variable"),
        (f"build_secrets: ['token={VALUE}']", "expected the keys id, and src or env"),
        ("build_secrets: ['id=a,src=b,env=C']", "a needs either a file or a variable"),
        ("build_secrets: ['src=b']", "it needs an id"),
        ("target: '--push'", "isn't the name of a stage"),
        ("build: {context: .}", "Write its context as `source`, and beside that `dockerfile`"),
    ],
)
def test_an_invalid_setting_is_reported_with_its_position(settings, message):
    with pytest.raises(FunkerError, match=r"funker.yaml:4:") as caught:
        function(settings)
    text = f"{caught.value.message} {caught.value.hint}"
    assert message in text
    assert VALUE not in text


@pytest.mark.parametrize(
    ("source", "dockerfile", "message"),
    [
        ("shop", "docker/api.Dockerfile", "Did you mean shop/docker/api.Dockerfile?"),
        ("shop", "nothing", "Write its path relative to the current directory."),
        ("shop/api/app.py", "shop/docker/api.Dockerfile", "needs a directory as its context"),
    ],
)
def test_a_wrong_dockerfile_is_an_error(source, dockerfile, message):
    with pytest.raises(FunkerError) as caught:
        open_source(FunctionConfig(source=source, dockerfile=dockerfile))
    assert message in f"{caught.value.message} {caught.value.hint}"


def test_the_dockerfile_of_a_repository_is_relative_to_the_context_and_inside_the_repository():
    Path("outside").write_text("FROM scratch\n")
    Path("shop/linked").symlink_to(Path("outside").absolute())
    identity = ["-c", "user.name=A", "-c", "user.email=a@example.com"]
    for command in (["init", "-q"], ["add", "."], [*identity, "commit", "-qm", "first"]):
        subprocess.run(["git", "-C", "shop", *command], check=True)
    config = FunctionConfig(source=f"file://{Path('shop').absolute()}//api")
    source = open_source(config.changed(dockerfile="../docker/api.Dockerfile"))
    assert source.dockerfile() == "FROM scratch\n"
    for path in ("../linked", "../../outside", str(Path("outside").absolute())):
        with pytest.raises(FunkerError, match="leads out of the repository"):
            open_source(config.changed(dockerfile=path))


@pytest.mark.parametrize("setting", [{"target": "web"}, {"build_args": ["A=1"]}])
def test_a_dockerfile_s_settings_are_refused_without_one(setting):
    Path("handler.py").write_text("def handle(): pass")
    with pytest.raises(SourceError, match="has no effect, because add has no Dockerfile"):
        open_source(FunctionConfig(source="handler.py", name="add", **setting))


@pytest.mark.parametrize(
    "field", ["dockerfile", "target", "build_command", "command", "build_args", "build_secrets"]
)
def test_a_build_s_settings_are_refused_for_an_existing_image(field):
    value = ["A"] if field.endswith("s") else "a"
    with pytest.raises(SpecError, match="nginx is an existing image") as refusal:
        require_no_build_settings(FunctionConfig(image="nginx", **{field: value}))
    assert f"`{field}: null`" in refusal.value.hint


def test_the_stored_options_do_not_depend_on_the_current_directory():
    def stored(prefix, directory):
        settings = {"dockerfile": f"{prefix}docker/D", "build_secrets": [f"id=a,src={prefix}token"]}
        return last_applied.label(settings, directory=directory)

    assert stored("shop/", "shop/api") == stored("", "api") == stored("../", ".")
    assert json.loads(stored("", "api")[last_applied.LABEL])["dockerfile"] == "source://../docker/D"


@pytest.mark.parametrize("environment", ["", "qa"])
@pytest.mark.parametrize("shell", [{}, {"FROM_DOTENV": "overridden"}])
def test_no_function_of_a_project_gets_the_file_of_any_build_secret(
    monkeypatch, environment, shell
):
    for name, value in shell.items():
        monkeypatch.setenv(name, value)
    for name in ("a.txt", "b.txt", "c.txt"):
        Path("shop", name).write_text(name)
    Path("shop/funker.yaml").write_text("""
functions:
  a: {source: ., dockerfile: docker/api.Dockerfile, build_secrets: {t: {file: a.txt}}}
  b: {source: ., dockerfile: docker/api.Dockerfile}
environments:
  qa:
    suffix: -qa
    defaults: {build_secrets: {e: {environment: FROM_DOTENV}}}
    functions: {a: {build_secrets: {t: {file: b.txt}}}}
""")
    project = read_project(Path("shop/funker.yaml"), os.environ, environment=environment)
    for desired in project.functions:
        paths = {file.path for file in fetch_source(desired).files}
        assert paths & {"a.txt", "b.txt", "c.txt", ".env"} == {"c.txt"}


def test_a_context_that_differs_from_docker_s_is_reported():
    Path("shop/api/outside").symlink_to("../docker")
    Path("shop/api/inside").symlink_to("app.py")
    Path("shop/api/uploads").mkdir()
    Path("shop/api/uploads").chmod(0o777)
    Path("shop/api").chmod(0o755)
    Path("shop/api/token").chmod(0o600)
    Path("shop/docker/api.Dockerfile").write_text("FROM a\nCOPY . .\n")
    with pytest.raises(SourceError, match=r"`docker build`: outside(\n|$)"):
        open_source(function("").config)
    Path("shop/api/outside").unlink()
    writable, private = open_source(function("").config).warnings
    assert "can't write to uploads. " in writable
    assert "can read token, because" in private


def test_an_ignore_file_may_escape_brackets():
    for name in ("x[1]", "x1"):
        Path("shop/api", name).touch()
    Path("shop/docker/api.Dockerfile.dockerignore").write_text("x\\[1\\]\n")
    paths = {file.path for file in open_source(function("").config).files}
    assert paths & {"x[1]", "x1"} == {"x1"}
