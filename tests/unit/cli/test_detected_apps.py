"""`init`, `config` and `deploy` in a repository without a handler."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from funker.backends.errors import ReleaseCommandFailed
from funker.images.build_log import BuildLog
from funker.images.buildx import Buildx
from funker.images.errors import BuildError
from funker.images.source.reader import read_source
from funker.project.deploy_order import prerequisites
from funker.project.reader import DesiredFunction
from funker.spec import FunctionConfig

PROCFILE = "web: gunicorn shop.wsgi -b :$PORT\nrelease: ./migrate $DB\nmail: python3 mail.py\n"
FORMATION = '{"formation": {"mail": {"quantity": 1}, "idle_worker": {"quantity": 0}}}'


@pytest.fixture(autouse=True)
def shop(fake_backend, tmp_path, monkeypatch):
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    Path("app.json").write_text(FORMATION)
    return fake_backend


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def functions(run_cli, *arguments):
    code, out, err = run_cli("config", "--json", *arguments)
    assert code == 0, err
    listed = json.loads(out)["functions"]
    return {name: settings for name, settings in listed.items() if "source" in settings}


@pytest.mark.parametrize("own", ["", "port: 5000\nenv: {A: b}\n"])
@pytest.mark.parametrize("directory", [".", "api"])
def test_init_writes_the_settings_that_a_deploy_would_detect(run_cli, directory, own):
    write({f"{directory}/Procfile": PROCFILE, f"{directory}/manage.py": ""})
    write({f"{directory}/app.json": FORMATION})
    write({f"{directory}/funker.yaml": own} if own else {})
    detected = functions(run_cli, directory)
    code, _, err = run_cli("init")
    assert (code, "  command: gunicorn shop.wsgi -b :$PORT\n" in err) == (0, True)
    written = functions(run_cli)
    assert written == detected
    web, worker = written.values()
    assert (web["release_command"], worker["worker"]) == ("./migrate $DB", True)
    assert worker.get("env") == ({"A": "b"} if own else None)


@pytest.mark.parametrize("flags", [(), ("--public", "--min", "0")])
def test_a_deploy_runs_each_process_and_only_a_flag_makes_it_public(run_cli, shop, flags):
    write({"Procfile": PROCFILE})
    code, _, err = run_cli("deploy", "-e", "A=b", *flags)
    assert code == 0, err
    assert "shop is an app with a Procfile:" in err
    web, worker = shop.deployed()["shop"], shop.deployed()["shop-mail"]
    assert (web.port, web.public, web.release_command) == (8000, bool(flags), "./migrate $DB")
    assert (worker.worker, worker.public, worker.env) == (True, False, {"A": "b"})


def test_a_build_takes_the_web_server_of_a_procfile(run_cli):
    write({"Procfile": PROCFILE, "manage.py": ""})
    code, _, err = run_cli("build", ".")
    assert (code, "Rename" in err) == (0, False)


@pytest.mark.parametrize(
    "files",
    [
        {"handler.py": ""},
        {"handler.sh": "", "go.mod": ""},
        {"handler.sh": ""},
        {"Dockerfile": "FROM node\nEXPOSE 80"},
        {"Dockerfile": "FROM ${FUNKER_BASE}\nCMD gunicorn"},
        {"funker.yaml": "command: cat"},
        {"funker.yaml": "handler: app:main"},
    ],
)
def test_nothing_is_detected_where_a_deploy_knows_what_to_run(run_cli, files):
    write({"Procfile": PROCFILE, **files})
    (settings,) = functions(run_cli, ".").values()
    assert not settings.keys() & {"port", "release_command"}


def test_a_deploy_follows_a_changed_procfile(run_cli, shop):
    write({"Procfile": "web: a\nrelease: old"})
    run_cli("deploy", "--public")
    write({"Procfile": "web: a\nrelease: new"})
    assert run_cli("deploy")[0] == 0
    deployed = shop.deployed()["shop"]
    assert (deployed.release_command, deployed.public) == ("new", True)


@pytest.mark.parametrize(
    ("paths", "names"),
    [
        (["index.html", "docs/index.html"], ["shop"]),
        (["index.html", "api/handler.py"], ["api"]),
        (["a/Procfile", "a/b/Procfile", "a/c/handler.py", "docs/index.html"], ["a", "c"]),
    ],
)
def test_init_lists_neither_parts_of_an_app_nor_a_site_that_has_functions(run_cli, paths, names):
    write(dict.fromkeys(paths, "web: a"))
    assert run_cli("init")[0] == 0
    assert [*functions(run_cli)] == names


@pytest.mark.parametrize("command", [["init"], ["deploy", "."]])
def test_the_hint_for_an_unknown_app_asks_for_its_command(run_cli, command):
    write({"manage.py": ""})
    err = run_cli(*command)[2]
    assert ("`command`" in err, "Rename" in err) == (True, False)


def test_a_public_deploy_after_init_leaves_other_functions_alone(run_cli, shop):
    write({"Procfile": "web: a"})
    run_cli("init")
    assert run_cli("deploy", "--public")[0] == 0
    assert [name for name, spec in shop.deployed().items() if spec.public] == ["shop"]
    assert "add" in shop.deployed()


def test_public_is_for_the_web_server_and_stays_until_a_deploy_closes_it(run_cli, shop):
    write({"Procfile": PROCFILE})
    run_cli("init")
    assert "warning" not in run_cli("deploy", "--public")[2]
    assert [name for name, spec in shop.deployed().items() if spec.public] == ["shop"]
    assert run_cli("deploy", "--dry-run")[0] == 0
    assert ", private" in run_cli("deploy", "--no-public")[2]
    assert not shop.deployed()["shop"].public


@pytest.mark.parametrize("has_file", [True, False])
def test_each_process_keeps_its_options(run_cli, shop, has_file):
    write({"Procfile": PROCFILE})
    if has_file:
        run_cli("init")
    assert run_cli("deploy", "-e", "A=b", "--mount", "source=dd,target=/data")[0] == 0
    assert run_cli("update", "shop-mail", "-e", "QUEUE=mail")[0] == 0
    assert run_cli("deploy")[0] == 0
    web, worker = (shop.deployed()[name] for name in ("shop", "shop-mail"))
    assert (web.env, worker.env) == ({"A": "b"}, {"A": "b", "QUEUE": "mail"})
    assert [mount.source for mount in (*web.mounts, *worker.mounts)] == ["dd", "dd"]


@pytest.mark.parametrize("has_file", [True, False])
def test_requests_that_wake_nothing_are_set_only_for_the_web_server(run_cli, shop, has_file):
    write({"Procfile": PROCFILE})
    if has_file:
        run_cli("init")
    code, _, err = run_cli("deploy", "--no-wake-path", "/health")
    assert code == 0, err
    assert [name for name, spec in shop.deployed().items() if spec.no_wake_paths] == ["shop"]


def test_a_new_worker_gets_the_options_of_its_app(run_cli, shop):
    write({"Procfile": "web: a"})
    run_cli("deploy", "--public", "-e", "A=b")
    write({"Procfile": PROCFILE})
    assert run_cli("deploy")[0] == 0
    assert (shop.deployed()["shop"].public, shop.deployed()["shop-mail"].env) == (True, {"A": "b"})


def test_an_update_of_an_app_reaches_its_workers_and_keeps_what_was_detected(run_cli, shop):
    write({"Procfile": PROCFILE})
    run_cli("deploy")
    before = shop.deployed()["shop"]
    assert run_cli("update", "shop", "--public", "-e", "A=b")[0] == 0
    web, worker = (shop.deployed()[name] for name in ("shop", "shop-mail"))
    assert (web.public, web.port, web.release_command) == (
        True,
        before.port,
        before.release_command,
    )
    assert (worker.public, worker.env, worker.worker) == (False, {"A": "b"}, True)
    assert run_cli("deploy", "--dry-run")[0] == 0


def test_an_option_can_move_into_the_file(run_cli, shop):
    write({"Procfile": PROCFILE})
    run_cli("init")
    text = Path("funker.yaml").read_text()
    write({"funker.yaml": text + "defaults: {env: {OLD: x}}"})
    run_cli("deploy", "-e", "A=b", "--mount", "source=dd,target=/data")
    mounts = "mounts: [{type: volume, target: /data, source: dd}]"
    write({"funker.yaml": text + f"defaults: {{env: {{A: b}}, {mounts}}}"})
    assert run_cli("deploy")[0] == 0
    assert (shop.deployed()["shop"].env, len(shop.deployed()["shop"].mounts)) == ({"A": "b"}, 1)


@pytest.mark.parametrize("has_file", [True, False])
def test_no_process_changes_before_or_without_the_release_command(
    run_cli, shop, monkeypatch, has_file
):
    write({"Procfile": PROCFILE})
    if has_file:
        run_cli("init")
    deploy, is_failing = shop.deploy, True

    def deploy_with_release(spec, **options):
        if spec.release_command and is_failing:
            raise ReleaseCommandFailed(spec.name, "exited with status 1")
        assert spec.release_command or "shop" in shop.deployed()
        return deploy(spec, **options)

    monkeypatch.setattr(shop, "deploy", deploy_with_release)
    code, _, err = run_cli("deploy")
    assert (code, "shop-mail" in shop.deployed()) == (1, False)
    assert "shop-mail wasn't changed, because shop failed" in err
    is_failing = False
    assert run_cli("deploy")[:2] == (0, "shop\nshop-mail\n")


def test_a_worker_that_is_deployed_alone_warns_of_the_release_command(run_cli):
    write({"Procfile": PROCFILE})
    run_cli("init")
    assert "without the release command of shop" in run_cli("deploy", "shop-mail")[2]


def test_functions_wait_only_for_the_release_commands_of_their_own_code():
    entries = {"a": ("x", ""), "b": ("x", "one"), "c": ("x", "two"), "d": ("y", "")}
    functions = [
        DesiredFunction(name, FunctionConfig(name=name, image=image, release_command=command), {})
        for name, (image, command) in entries.items()
    ]
    assert [prerequisites(each, functions) for each in functions] == [["b", "c"], [], ["b"], []]


@pytest.mark.parametrize(
    ("old", "new", "warning"),
    [
        ("web:", "console: sh\n# a comment\nweb: ", ""),
        ("shop.wsgi", "shop.app", "no function has the `command` of `web`"),
        ("mail:", "clock: tick\nmail:", "no function has the `command` of `clock`"),
        ("./migrate", "./upgrade", "no function has the `release_command` of `release`"),
        ("release:", "# release:", "the Procfile has no `release`"),
        ("mail:", "# mail:", "no line has the command of shop-mail"),
        ("mail:", "mail", "Procfile:3: expected a process type"),
    ],
)
def test_a_procfile_that_differs_from_the_written_file_gets_a_warning(run_cli, old, new, warning):
    write({"Procfile": PROCFILE})
    run_cli("init")
    write({"Procfile": PROCFILE.replace(old, new)})
    code, _, err = run_cli("deploy")
    assert (code, warning in err, "Procfile" in err) == (0, True, bool(warning))


def test_an_entry_with_only_a_source_is_told_that_its_procfile_does_not_apply(run_cli):
    write({"Procfile": PROCFILE, "funker.yaml": "functions: {admin: {source: .}}"})
    code, _, err = run_cli("deploy")
    assert (code, "no function has the `command` of `web`" in err) == (2, True), err


@pytest.mark.parametrize(
    ("setting", "code"),
    [("", 2), ("release_command: ./upgrade", 0), ('release_command: ""', 0)],
)
def test_a_procfile_s_release_line_needs_a_decision_in_the_project_file(run_cli, setting, code):
    entry = f"source: ., command: gunicorn shop.wsgi, port: 8000, {setting}"
    write({"Procfile": PROCFILE, "funker.yaml": f"functions: {{admin: {{{entry}}}}}"})
    status, _, err = run_cli("deploy")
    assert (status, "Copy its command to `release_command` of admin" in err) == (code, code == 2)


def test_init_names_the_processes_that_a_dockerfile_leaves_out(run_cli):
    write({"Procfile": PROCFILE, "Dockerfile": "FROM scratch\nEXPOSE 80"})
    assert "of the Procfile don't run: `release`, `mail`" in run_cli("init")[2]


def test_the_base_image_of_this_machine_overrides_the_source_s_own(run_cli, shop, monkeypatch):
    write({"Procfile": "web: python3 a.py", "runtime.txt": "python-3.11.4"})
    prepare, bases = shop.prepare, []

    def record_base(source, **options):
        bases.append(options["base"] or source.default_base)
        return prepare(source, **options)

    monkeypatch.setattr(shop, "prepare", record_base)
    for setup in (["ls"], ["init"]):
        run_cli(*setup)
        monkeypatch.delenv("FUNKER_BASE", raising=False)
        run_cli("deploy")
        monkeypatch.setenv("FUNKER_BASE", "mine")
        run_cli("deploy")
    assert bases == ["python:3.11-slim", "mine"] * 2


def test_a_canary_of_all_processes_is_refused_with_the_command_that_works(run_cli):
    write({"Procfile": PROCFILE})
    run_cli("init")
    code, _, err = run_cli("deploy", "--canary", "50%")
    assert (code, "`funker deploy --canary SHARE shop`" in err) == (2, True)


def test_rm_without_a_name_shows_how_to_remove_the_project(run_cli):
    write({"Procfile": PROCFILE})
    run_cli("init")
    assert "`funker rm shop shop-mail`" in run_cli("rm", "-y")[2]


@pytest.mark.parametrize(
    ("line", "is_enabled"),
    [
        ("worker: ./a", True),
        ("clock: ./a", True),
        ("jobs: celery -A shop worker", True),
        ("mail: ./a", True),
        ("idle_worker: ./a", False),
        ("digest: ./a", False),
        ("purge: celery -A shop purge", False),
        ("restart_workers: ./a", False),
    ],
)
def test_only_what_is_clearly_a_worker_starts(run_cli, shop, line, is_enabled):
    write({"Procfile": f"web: ./serve\n{line}\n"})
    assert ("doesn't start" in run_cli("deploy")[2]) != is_enabled
    assert any(name.startswith("shop-") for name in shop.deployed()) == is_enabled
    assert ("doesn't start" in run_cli("init")[2]) != is_enabled
    assert len(functions(run_cli)) == 1 + is_enabled
    assert "warning" not in run_cli("config")[2]


def test_another_line_starts_if_the_project_s_file_lists_it(run_cli, shop):
    entries = "  shop: {source: ., command: ./serve, port: 80}\n"
    entries += "  digest: {source: ., command: ./a, worker: true}\n"
    write({"Procfile": "web: ./serve\ndigest: ./a", "funker.yaml": f"functions:\n{entries}"})
    assert "Procfile" not in run_cli("deploy")[2]
    assert shop.deployed()["digest"].worker


def test_a_procfile_in_which_nothing_starts_is_refused_with_a_name_that_does(run_cli, shop):
    write({"Procfile": "digest: node a.js", "package.json": '{"scripts": {"start": "node a.js"}}'})
    code, _, err = run_cli("deploy")
    assert (code, "`digest_worker`" in err, "shop" in shop.deployed()) == (2, True, False)
    write({"Procfile": "digest_worker: node a.js"})
    assert run_cli("deploy")[0] == 0


GO = {"go.mod": "module example.com/me/shop/v2\n", "main.go": "package main"}


@pytest.mark.parametrize(
    ("files", "line", "build"),
    [
        (GO, "shop", "-o ./bin/shop ."),
        (GO, "MODE=a bin/shop -v $B", "-o ./bin/shop ."),
        (GO | {"cmd/api/main.go": "package main"}, "api", "-o ./bin/api ./cmd/api"),
        ({"Cargo.toml": ""}, "target/release/api", "--bin api"),
        ({"pom.xml": ""}, "java $JAVA_OPTS -jar target/*.jar", "mvn "),
        ({"Gemfile": "gem 'puma'"}, "bundle exec puma", "bundle install"),
    ],
)
def test_a_web_line_makes_a_server_unless_there_is_a_handler(run_cli, files, line, build):
    write(files | {"Procfile": f"web: {line}"})
    settings = functions(run_cli, ".")["shop"]
    assert settings["port"] == 8000
    assert build in read_source(".", command=settings["command"]).build.command
    write({"handler.sh": ""})
    assert "port" not in functions(run_cli, ".")["shop"]


FACTORY = "def create_app(config=None):\n    return Flask(__name__)"


@pytest.mark.parametrize(
    ("files", "requirement", "expected"),
    [
        ({"blog/__init__.py": FACTORY}, "gunicorn", "blog:create_app()"),
        ({"app.py": FACTORY}, "waitress", "--call"),
        ({"src/api/main.py": "app = FastAPI()"}, "uvicorn", "api.main:app --port $PORT --app-dir"),
        ({"mkdocs.yml": "theme: material"}, "", "pip install mkdocs-material && mkdocs build"),
        ({"mkdocs.yml": "a: b", "docs/requirements.txt": "mkdocs"}, "", "-r docs/requirements.txt"),
        (GO | {"app.go": 'http.ListenAndServe(os.Getenv("PORT"), nil)'}, "", "a Go server"),
        (GO | {"Procfile": "web: shop", "Dockerfile": "FROM a\nCMD shop"}, "", "port: 8000"),
    ],
)
def test_factories_packages_and_documentation_are_detected(run_cli, files, requirement, expected):
    write(files | {"requirements.txt": requirement})
    assert expected in run_cli("init")[2]


@pytest.mark.parametrize(
    "file",
    ["fly.toml", "render.yaml", "railway.json", "app.json", "heroku.yml", "bin/post_compile"],
)
@pytest.mark.parametrize("app", [{}, {"Dockerfile": "FROM scratch\nEXPOSE 80"}])
def test_another_platform_s_file_is_named_until_there_is_a_funker_yaml(run_cli, file, app):
    write({"Procfile": "web: a", file: '{"deploy": {"startCommand": "zq7"}}'} | app)
    for command in (("config", "."), ("init",)):
        err = run_cli(*command)[2]
        assert f"are ignored: {file}" in err
        assert "zq7" not in err
    assert file not in run_cli("config")[2]


@pytest.mark.parametrize("middleware", ["", "whitenoise.middleware.WhiteNoiseMiddleware"])
def test_django_without_a_server_for_static_files_gets_a_hint(run_cli, middleware):
    write({"Procfile": PROCFILE, "manage.py": "('DJANGO_SETTINGS_MODULE', 'shop.settings')"})
    write({"shop/settings.py": f"'django.contrib.staticfiles', '{middleware}'"})
    assert ("nothing serves its static files" in run_cli("init")[2]) == (not middleware)


@pytest.mark.parametrize(
    ("output", "remedy"),
    [
        ("/bin/sh: apt-get: not found", "Debian"),
        ("Error: pg_config executable not found.", "psycopg2-binary"),
        ("error: command 'gcc' failed: No such file or directory", "build-essential"),
    ],
)
def test_a_known_failure_of_a_build_gets_its_remedy(output, remedy):
    log = BuildLog()
    list(log.feed({"stream": output}))
    assert remedy in log.hint()
    lines = f"#5 [2/2] RUN a\n#5 0.1 {output}\n#5 ERROR: exit code: 1\nERROR: exit code: 1"
    command = ("/bin/sh", "-c", 'echo "$LOG"; exit 1')
    buildx = Buildx(command, {"DOCKER_CONTEXT": "unused", "LOG": lines})
    with pytest.raises(BuildError) as caught:
        buildx.build_generated("", [], args={}, tag="a", platform="linux/amd64")
    assert remedy in caught.value.hint


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_terminal_gets_only_the_function_that_has_changed(run_cli, monkeypatch, is_terminal):
    write({f"{name}/handler.py": "def handle(): pass" for name in ("cart", "stock")})
    write({"funker.yaml": "functions:\n  stock: {source: stock}\n  cart:\n    source: cart\n"})
    run_cli("deploy")
    write({"funker.yaml": Path("funker.yaml").read_text() + "    timeout: 5s\n"})
    for stream in (sys.stdout, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: is_terminal)
    _, out, err = run_cli("deploy")
    assert sorted(out.split()) == ([] if is_terminal else ["cart", "stock"])
    assert ("cart updated" in err, "unchanged" in err) == (True, not is_terminal)


def test_a_warning_about_a_source_appears_once_for_all_its_functions(run_cli):
    write({"Procfile": PROCFILE, "requirements.txt": "gunicorn", "uv.lock": ""})
    assert run_cli("deploy")[2].count("uv.lock is ignored") == 1
