"""Handlers and web apps get the same packages, and a build command gets more of them."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace

import pytest

from funker.backends.errors import Unsupported
from funker.backends.local.builder.snapshot import without_build_options
from funker.deploy.pipeline import open_source
from funker.images.dockerfiles.function_dockerfile import context, plan_function
from funker.images.dockerfiles.runtime_dockerfile import plan_runtime
from funker.images.errors import SourceError
from funker.spec import FunctionConfig, SpecError
from funker.spec.export import with_implied_defaults
from tests.unit.images.languages.test_languages import write

RUNTIME = plan_runtime(base_id="sha256:1", platform="linux/amd64", runtime={})
PROJECT = {"pyproject.toml": '[project]\nname = "app"\ndependencies = ["six"]'}
PACKAGE = {
    "package.json": {
        "dependencies": {"next": "1"},
        "devDependencies": {"vite": "1"},
        "scripts": {"start": "next start"},
    }
}
LOCKED = {**PACKAGE, "package-lock.json": "{}"}
OWN_MODULES = {"node_modules/next/package.json": "not read"}
PYTHON = {
    "pip install -r": {"requirements.txt": "six"},
    "--requirements pyproject.toml": PROJECT,
    "uv export": {**PROJECT, "uv.lock": ""},
    "poetry export": {**PROJECT, "poetry.lock": ""},
    "pipenv requirements": {"Pipfile": "", "Pipfile.lock": "{}"},
    "--requirements pylock.toml": {"pylock.toml": ""},
}
JAVASCRIPT = {
    "npm ci": {**LOCKED, **OWN_MODULES},
    "npm ci ": {**PACKAGE, "npm-shrinkwrap.json": "{}", **OWN_MODULES},
    "npm install": PACKAGE,
    "pnpm install": {**PACKAGE, "pnpm-lock.yaml": "", **OWN_MODULES},
    "yarn@1": {**PACKAGE, "yarn.lock": "", **OWN_MODULES},
    "cli-dist@4": {**PACKAGE, "yarn.lock": "__metadata:\n  version: 8", **OWN_MODULES},
}


@pytest.fixture
def read(tmp_path):
    """Reads a source as `deploy` and `dev` do."""

    def read(files, **settings):
        directory = write(tmp_path / "app", files)
        return open_source(FunctionConfig(source=str(directory), **with_implied_defaults(settings)))

    return read


@pytest.mark.parametrize(
    ("files", "is_added"),
    [
        ({"requirements.txt": "six\ngunicorn==20.0.4\r\n"}, True),
        ({"requirements.txt": "Gunicorn[gevent] ~= 19.9"}, True),
        ({"Pipfile": "", "Pipfile.lock": {"gunicorn": {"hashes": [], "version": "==20.1"}}}, True),
        ({"requirements.txt": "gunicorn==20.1.0\nsetuptools==70.0"}, False),
        ({"requirements.txt": "gunicorn==21.2.0"}, False),
    ],
)
def test_an_old_gunicorn_gets_pkg_resources(read, files, is_added):
    assert ("setuptools<81" in read(files, command="gunicorn a:b").python.command) == is_added


def paths(source):
    return {file.path for file in source.files}


@pytest.mark.parametrize(
    ("dockerfile", "version"),
    [
        ("FROM python:3.12-slim-bullseye", "3.12"),
        ("FROM --platform=linux/amd64 docker.io/library/python:3.13.1 AS a\nFROM a", "3.13"),
        ("FROM python:3.12 AS build\nFROM debian", "3.14"),
        ("FROM python:3", "3.14"),
        ("FROM mypython:3.12", "3.14"),
    ],
)
def test_an_app_without_its_image_runs_on_the_python_of_that_image(read, dockerfile, version):
    files = {"Dockerfile": dockerfile, ".python-version": "3.14"}
    app = without_build_options(read(files, command="python3 app.py", port=80))
    assert [request.text for request in app.requested_versions] == [version]


@pytest.mark.parametrize(
    ("setting", "option"),
    [
        ({"target": "web"}, "target"),
        ({"build_args": ["A=1"]}, "build-arg"),
        ({"pull": True}, "pull"),
    ],
)
def test_a_local_deploy_refuses_the_options_of_a_build_and_dev_does_not(read, setting, option):
    source = read({"Dockerfile": "FROM scratch AS web\nARG A"}, command="ls", port=80, **setting)
    with pytest.raises(Unsupported, match=f"^{option}: "):
        without_build_options(source)
    assert without_build_options(replace(source, is_for_development=True)).port == 80


@pytest.mark.parametrize("dockerfile", [{}, {"Dockerfile": "FROM scratch"}], ids=["", "Dockerfile"])
@pytest.mark.parametrize("tool", [*PYTHON, *JAVASCRIPT])
def test_a_web_app_gets_the_packages_of_a_handler(read, tool, dockerfile):
    file, command = ("handler.py", "gunicorn app") if tool in PYTHON else ("handler.js", "node .")
    handler = read({file: "", **(PYTHON | JAVASCRIPT)[tool]})
    app = without_build_options(read(dockerfile, command=command, port=80))
    assert tool in (app.python or app.build).command
    assert (app.python, app.build, app.warnings) == (handler.python, handler.build, ())
    assert paths(app) == paths(handler) | {*dockerfile}
    assert "node_modules" not in paths(app)


def test_a_dockerfile_gets_its_context_and_its_command_unchanged(read):
    app = read({**LOCKED, **OWN_MODULES, "Dockerfile": "FROM scratch"}, command="yarn start")
    assert (app.command, app.warnings) == (("yarn", "start"), ())
    assert {*OWN_MODULES} <= paths(app)


@pytest.mark.parametrize(
    ("files", "kept"),
    [
        (OWN_MODULES, "node_modules"),
        ({**PACKAGE, **OWN_MODULES}, "node_modules"),
        ({**PACKAGE, **OWN_MODULES, "bun.lock": ""}, "node_modules"),
        ({**LOCKED, **OWN_MODULES, "out/node_modules/a.js": ""}, "out/node_modules"),
    ],
)
def test_modules_that_no_lock_file_replaces_are_copied_with_a_warning(read, files, kept):
    app = read(files, command="node .")
    assert {path for path in paths(app) if path.endswith("node_modules")} == {kept}
    assert [warning.partition(" is copied")[0] for warning in app.warnings] == [kept]
    assert (app.build is None) == (kept == "node_modules")


def test_the_root_of_a_workspace_installs_the_packages_of_its_members(read):
    files = {"package.json": {"workspaces": ["api"]}, "api/package.json": PACKAGE["package.json"]}
    app = read(
        {**files, "package-lock.json": "{}", "api/node_modules/a.js": ""}, command="node api"
    )
    assert ("npm ci" in app.build.command, "api/node_modules" in paths(app)) == (True, False)


@pytest.mark.parametrize(
    ("files", "command", "is_installed"),
    [
        (PACKAGE, "next start", True),
        (LOCKED, "./start.sh", True),
        ({**LOCKED, "main.go": "", "app.js": ""}, "node ./app.js", True),
        (PACKAGE, "/bin/sh -c 'exec npm start'", True),
        ({**LOCKED, **PROJECT}, "sh -c 'gunicorn app & node ssr.js'", True),
        ({**LOCKED, **PROJECT, **OWN_MODULES}, "gunicorn app", True),
        ({**LOCKED, **PROJECT}, "gunicorn app", False),
        (LOCKED, "python3 app.py", False),
    ],
)
def test_a_package_json_is_installed_or_named_in_a_warning(read, files, command, is_installed):
    app = read(files, command=command)
    assert (app.build is not None, app.needs_node, not app.warnings) == (is_installed,) * 3
    assert (app.python is not None) == ("pyproject.toml" in files)


@pytest.mark.parametrize(
    ("files", "command", "expected"),
    [
        (PACKAGE, "yarn start -p 1", "yarn start -p 1"),
        (PROJECT, "uv run fastapi run", "fastapi run"),
        (PROJECT, "uv run app.py", "python3 app.py"),
        (PROJECT, "sh -c 'cd a && poetry run serve'", "sh -c 'cd a && serve'"),
        (PROJECT, "echo 'a; uv run b'", "echo 'a; uv run b'"),
        ({"requirements.txt": "uv"}, "uv run serve", "uv run serve"),
    ],
)
def test_a_command_needs_no_package_manager_of_the_build(read, files, command, expected):
    assert shlex.join(read(files, command=command).command) == expected


@pytest.mark.parametrize(
    ("requirements", "is_installed"), [("", True), ("six", True), ("-e .", False), ("App>1", False)]
)
def test_the_project_is_installed_unless_the_requirements_may_have_it(
    read, requirements, is_installed
):
    project = PROJECT["pyproject.toml"] + '\nscripts = {serve = "app:serve"}'
    files = {"pyproject.toml": project, "requirements.txt": requirements}
    step = read(files, command="serve").python
    assert ("app-0-py3-none-any.whl" in step.command) == is_installed
    assert read({"app.py": "# edited"}, command="serve").python == step


def test_the_version_covers_the_build_command_and_what_it_reads(read):
    def tag(files=LOCKED, **settings):
        return plan_function(read(files, command="node .", **settings), RUNTIME).tag

    assert tag(env={"A": "1"}) == tag(env={"A": "2"})
    tags = [
        tag(),
        tag(build_command="a"),
        tag(build_command="b"),
        tag(build_command="b", env={"A": "1"}),
        tag(build_command="b", env={"A": "2"}),
        tag({"tsconfig.json": "{}"}, build_command="b", env={"A": "2"}),
    ]
    assert len({*tags}) == len(tags)
    assert tag(build_command="b", env={"A": "2"}) == tags[-1]


def test_only_the_stage_of_the_build_command_has_variables_and_credentials(read):
    files = {**LOCKED, **PROJECT, ".npmrc": "//a/:_authToken=${TOKEN}"}
    app = read(files, command="gunicorn app", build_command="a\nb", env={"KEY": "sesame"})
    dockerfile = plan_function(app, RUNTIME).dockerfile
    build, final = dockerfile.split("\nFROM ")
    assert [path for path, file in context(app) if b"sesame" in file.read()] == ["build-command.sh"]
    assert [path for path, _ in context(app) if ".npmrc" in path] == ["build/.npmrc"]
    assert "sesame" not in dockerfile + repr(app)
    assert build.index("uv pip install") < build.index("--include=dev") < build.index("sh /tmp/")
    assert "-name .npmrc -delete" in build.splitlines()[-1]
    copies = [line for line in final.splitlines() if line.startswith(("COPY", "ARG"))]
    assert copies == ["COPY python/ /app/", "COPY --from=build /app/ /app/"]


@pytest.mark.parametrize(("ignored", "is_named"), [(".env*", True), ("!.env.production", False)])
def test_a_warning_names_settings_that_the_build_command_lacks(read, ignored, is_named):
    files = {".env.production": "VITE_A=1", ".dockerignore": ignored}
    app = read(files, static="dist", build_command="vite build")
    assert any("doesn't get" in warning for warning in app.warnings) == is_named


def test_a_worker_beside_a_dockerfile_is_still_a_worker_on_the_local_backend(read):
    worker = read({**LOCKED, "Dockerfile": "FROM scratch"}, command="node .", worker=True)
    assert without_build_options(worker).is_background_worker


def test_a_build_command_may_create_the_handler(read):
    app = read(LOCKED, runtime="node", handler="dist/main:handle", build_command="tsc")
    assert (app.handler, app.has_custom_dockerfile) == ("dist/main:handle", False)


def test_a_build_command_gets_the_workspace_members_for_development(tmp_path):
    files = {
        "package.json": {"workspaces": ["app", "config"]},
        "app/package.json": json.dumps({"devDependencies": {"config": "*"}}),
        "config/package.json": {"name": "config"},
        "config/base.json": "{}",
    }
    directory = str(write(tmp_path, files) / "app")
    app = open_source(FunctionConfig(source=directory, command="node .", build_command="tsc"))
    assert "config/base.json" in paths(app)


def test_a_static_site_without_a_build_installs_only_its_server(read):
    site = read({**LOCKED, **PROJECT, "Dockerfile": "FROM scratch"}, static=".")
    assert site.python.command.startswith("python3 -m pip install 'starlette")
    assert (site.port, site.needs_node, site.has_custom_dockerfile) == (8000, False, False)


@pytest.mark.parametrize("directory", ["public", "."])
def test_a_static_site_gets_no_copy_of_what_a_link_out_of_it_leads_to(read, tmp_path, directory):
    write(tmp_path, {"private/key": "", "app/public/page": ""})
    for name, target in {"a": "../../private", "b": "../../private/key", "c": "page"}.items():
        (tmp_path / "app/public" / name).symlink_to(target)
    site = read({}, static=directory)
    assert paths(site) == {"public", "public/page", "public/c"}
    assert [warning.split()[0] for warning in site.warnings] == ["public/a", "public/b"]


@pytest.mark.parametrize(
    ("files", "settings", "message"),
    [
        ({}, {"static": "../other"}, "leads out"),
        ({}, {"static": "/etc"}, "leads out"),
        ({}, {"static": "a/../.."}, "leads out"),
        ({}, {"static": ".", "static_fallback": ".env"}, "hidden"),
        ({}, {"static": ".", "command": "node ."}, "has no command"),
        ({}, {"static_fallback": "index.html"}, "only applies to static sites"),
        ({"a": ""}, {"static": "dist"}, "has no directory dist"),
        ({"dist/a": "", ".dockerignore": "dist"}, {"static": "dist"}, "excludes dist"),
    ],
)
def test_a_static_site_that_cannot_work_is_refused(read, files, settings, message):
    with pytest.raises((SpecError, SourceError), match=message):
        read(files, **settings)
