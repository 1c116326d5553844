"""Which values `dev` and `run` give to unattended code without asking."""

from pathlib import Path

import pytest

from funker.cli import output
from funker.cli.foreground.consent import Consent
from funker.cli.foreground.data_access import Value, may_lead_outside
from funker.cli.foreground.own_data import OwnData
from funker.cli.function_options import FunctionOptions
from funker.cli.selection import Request, select_functions
from funker.deploy.pipeline import open_source
from funker.project.yaml_document import FileError

URL = "postgres://db.example/shop"
SECRET = "secrets: [{source: db, type: env, target: DATABASE_URL}]"
OWN = "dev: {env: {DATABASE_URL: 'postgres://localhost/mine'}}"
VOLUME = "mounts: ['source=db,target=/data']"
APP = "command: serve, port: 8000, release_command: migrate"


@pytest.fixture(autouse=True)
def shop(tmp_path, monkeypatch):
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.delenv("DATABASE_URL", raising=False)
    Path(".env").write_text(f"DATABASE_URL={URL}\n")
    Path(".env.copy").write_text(f"DATABASE_URL='{URL}'\n")
    Path(".env.dev").write_text("DATABASE_URL=postgres://localhost/mine\n")
    Path(".dockerignore").write_text(".env*\n")
    yield
    output.hide([])


def write(entry, *, is_project=True, rest=""):
    text = f"functions: {{shop: {{source: ., {entry}}}}}\n{rest}" if is_project else f"{{{entry}}}"
    Path("funker.yaml").write_text(text)


def permitted(*, yes=False, is_on_swarm=False, environment=None, **options):
    data = OwnData("dev", str(Path.cwd().parent / "state"))
    consent = Consent(yes=yes, is_on_swarm=is_on_swarm, is_own=data.is_own)
    request = Request("", flags=FunctionOptions(**options).settings(), environment=environment)
    selection = consent.with_own_values(select_functions(request), output.warn)
    if is_on_swarm:
        functions = data.on_a_swarm(selection.functions, request.flags, lambda same: same)
    else:
        functions = [data.on_this_machine(function, selection) for function in selection.functions]
    return [consent.permitted(function, open_source(function.config)) for function in functions]


def migrates(**options):
    return bool(permitted(**options)[0].release_command)


@pytest.mark.parametrize("is_project", [True, False])
@pytest.mark.parametrize(
    ("entry", "options"),
    [
        (f"env: {{DATABASE_URL: '{URL}'}}", {}),
        ("env: {ANY: '${DATABASE_URL}'}", {}),
        ("env: [DATABASE_URL]", {}),
        ("env_file: .env", {}),
        (SECRET, {}),
        ("secrets: [db]", {}),
        ("configs: [db]", {}),
        (f"{VOLUME}, {SECRET}", {}),
        ("mounts: ['type=bind,source=/data,target=/data'], env: {A: /data/a.db}", {}),
        ("env_file: .env, dev: {env_file: .env.copy}", {}),
        ("env_file: .env, dev: {env: {DATABASE_URL: '${MINE:-${DATABASE_URL}}'}}", {}),
        (f"{SECRET}, dev: {{{SECRET}}}", {}),
        (f"{SECRET}, dev: {{release_command: seed}}", {}),
        (f"env: {{REPLICA: '{URL}'}}, {OWN}", {}),
        ("", {"env": [f"DATABASE_URL={URL}"]}),
        ("", {"secret": ["db"]}),
        ("", {"config": ["db"]}),
        (OWN, {"env_file": [Path(".env")]}),
        (SECRET, {"release_command": "seed"}),
    ],
)
def test_a_deploy_s_value_needs_consent(entry, options, is_project, capsys):
    write(f"{APP}, {entry}", is_project=is_project)
    assert not migrates(**options)
    message = capsys.readouterr().err
    assert ("skipping the release command" in message, URL in message) == (True, False)
    assert migrates(yes=True, **options)


@pytest.mark.parametrize("is_project", [True, False])
@pytest.mark.parametrize(
    "entry",
    [
        "",
        f"{VOLUME}, env: {{DATABASE_URL: 'sqlite:////data/a.db', DEBUG: 0}}",
        f"{VOLUME}, secrets: [{{source: key, type: env, target: SECRET_KEY}}]",
        f"{SECRET}, {OWN}",
        f"env_file: .env, {OWN}",
        f"{SECRET}, dev: {{env_file: .env.dev}}",
        f"{SECRET}, dev: {{secrets: null}}",
        f"env_file: .env, dev: {{{SECRET}}}",
        "networks: [db]",
    ],
)
def test_own_and_harmless_values_need_none(entry, is_project):
    write(f"{APP}, {entry}", is_project=is_project)
    assert migrates()


@pytest.mark.parametrize(
    ("command", "runs"),
    [
        ("migrate ${DATABASE_URL}", False),
        (f"migrate {URL}?ssl=1", False),
        ("PGHOST=db migrate", False),
        ("psql -h db", False),
        ("migrate --settings=shop.live", False),
        ("sqlite3 /srv/shop.db", False),
        ("sqlite3 /data/shop.db", True),
        ("migrate --database $$FUNKER_VOLUME_DATA/a.db --noinput", True),
    ],
)
def test_values_in_the_release_command_count(command, runs):
    write(f"command: serve, {VOLUME}, release_command: '{command}'")
    assert migrates() == runs


@pytest.mark.parametrize(
    ("name", "text", "runs"),
    [
        (".env", f"DATABASE_URL={URL}", False),
        (".env.production", "not a variable", False),
        (".pgpass", "db:5432:shop:me:word", False),
        (".env", "DEBUG=1\nSECRET_KEY=a+b", True),
        (".env.example", f"DATABASE_URL={URL}", True),
    ],
)
def test_copied_files_count(name, text, runs):
    write(f"{APP}, {OWN}")
    Path(name).write_text(text)
    Path(".dockerignore").write_text(f".env*\n!{name}\n")
    assert migrates() == runs


@pytest.mark.parametrize(("mine", "runs"), [(URL, False), ("postgres://localhost/a", True)])
def test_a_project_s_secrets_are_compared_by_content(mine, runs, monkeypatch):
    monkeypatch.setenv("MINE", mine)
    secrets = "secrets: {db: {environment: DATABASE_URL}, mine: {environment: MINE}}"
    write(f"{APP}, secrets: [db], dev: {{secrets: [mine]}}", rest=secrets)
    assert migrates() == runs


def test_an_environment_is_deployable_even_if_it_is_called_dev():
    environments = "environments: {dev: {suffix: -dev, defaults: {env_file: .env}}}\n"
    write(APP, rest=environments)
    assert not migrates(environment="dev")
    write(APP, rest=f"{environments}defaults: {{{OWN}}}")
    (config,) = permitted(environment="dev")
    assert (config.name, config.release_command) == ("shop-dev", "migrate")
    assert "io.funker.environment" in config.labels


@pytest.mark.parametrize(
    ("entry", "options", "runs"),
    [
        (f"{VOLUME}, env: {{DB: /data/a.db}}", {}, True),
        ("", {"mount": ["source=db,target=/data"]}, False),
        ("mounts: ['type=bind,source=/srv,target=/data']", {}, False),
        ("networks: [db]", {}, False),
        ("dockerfile: Custom", {}, False),
    ],
)
def test_on_a_swarm_mounts_networks_and_images_count(entry, options, runs):
    Path("Custom").write_text("FROM scratch\n")
    write(f"{APP}, {entry}")
    assert migrates(is_on_swarm=True, **options) == runs


def test_a_procfile_s_server_starts_without_its_release_command_schedule_and_worker():
    Path("Procfile").write_text("web: serve\nrelease: migrate\nmail: consume\n")
    entry = "env_file: .env, triggers: {schedule: '@daily'}"
    write(entry, is_project=False)
    web, worker = permitted()
    assert (web.release_command, web.triggers.schedule, worker) == ("", "", None)
    write(f"{entry}, dev: {{env_file: .env.dev, release_command: seed}}", is_project=False)
    web, worker = permitted()
    assert (web.release_command, web.triggers.schedule) == ("seed", "@daily")
    assert (worker.command, worker.release_command) == ("consume", "")


@pytest.mark.parametrize(
    "entry",
    ["command: migrate && serve --host 0.0.0.0", "command: a, build_command: flask db upgrade"],
)
def test_an_app_that_migrates_in_another_command_starts_only_with_own_values(entry):
    write(f"{entry}, port: 80, env_file: .env")
    assert permitted() == [None]
    write(f"{entry}, port: 80, env_file: .env, {OWN}")
    assert permitted() != [None]


def test_only_dev_reads_its_section(capsys):
    write(f"{APP}, dev: {{command: 'debug $PORT', env: {{A: '${{UNSET}}'}}, env_file: .env.dev}}")
    assert permitted()[0].command == "debug $PORT"
    assert "UNSET isn't set" in capsys.readouterr().err
    Path(".env.dev").unlink()
    config = select_functions(Request("")).only().config
    assert (config.command, config.env, capsys.readouterr().err) == ("serve", {}, "")


@pytest.mark.parametrize(
    "section", ["a", "[a]", "{timeout: soon}", "{evn: 1}", "{dev: {}}", "{secrets: {a: b}}"]
)
def test_a_mistake_in_the_section_has_its_position(section):
    write(f"{APP}, dev: {section}")
    with pytest.raises(FileError, match=r"functions\.shop\.dev"):
        permitted()


@pytest.mark.parametrize(
    ("variables", "is_outside"),
    [
        ("A=db.example A=192.0.2.1 A=db:5432 A=host=db A=/srv/a.db A=../a.db A=production", True),
        ("A=/data/../a.db A=/data2/a.db A=sqlite:////srv/a.db A=sqlite:///srv/a.db", True),
        ("A=file:/a.db A=file:///a.db A=sqlite://db.example/a", True),
        ("DB_HOST=db DB_HOST=a.db PGDATABASE=shop REDIS_DB=0 RAILS_ENV=live API_TOKEN=a", True),
        ("DB= DB=a.db DB=/data DB=sqlite:///db.sqlite3 DB=file:./a.db DB=file:/data/a?b=c", False),
        ("DEBUG=1 GREETING=hello TZ=Europe/Rome ALLOWED_HOSTS=a.b NODE_ENV=development", False),
    ],
)
def test_which_variables_may_lead_outside(variables, is_outside):
    for variable in variables.split():
        name, _, text = variable.partition("=")
        value = Value(name, text, name, is_sensitive=False)
        assert may_lead_outside(value, ["/data"]) == is_outside, variable
