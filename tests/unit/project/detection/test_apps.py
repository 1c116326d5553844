"""The settings that a repository's files lead to."""

from __future__ import annotations

import json

import pytest

from funker.images.source.entrypoint import parse_command
from funker.project.detection.app import as_command
from funker.project.detection.apps import app_without_image, detect_app
from funker.project.detection.directory import detect_in
from funker.project.detection.functions import DETECTED_FIELDS
from funker.protocol.errors import FunkerError

MIGRATE = "python3 manage.py migrate --noinput"
COLLECT = "python3 manage.py collectstatic --noinput"
GUNICORN = "gunicorn shop.wsgi:application --bind 127.0.0.1:$PORT"
GUNICORN_IMAGE = "FROM python\nCMD gunicorn shop.wsgi"
NPM_BUILD = {"build_command": "npm run build"}
SINGLE_PAGE = {**NPM_BUILD, "static": "dist", "static_fallback": "index.html"}


def web(command, port=8000, **others):
    return {"command": command, "port": port, **others}


def package(*dependencies, **scripts):
    content = {"scripts": scripts, "dependencies": dict.fromkeys(dependencies, "1")}
    return {"package.json": json.dumps(content)}


def django(settings="", requirements="Django\ngunicorn==23\n"):
    return {
        "manage.py": "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'shop.settings')",
        "shop/settings.py": settings,
        "shop/wsgi.py": "",
        "shop/asgi.py": "",
        "requirements.txt": requirements,
    }


def angular(builder, **options):
    build = {"builder": f"@angular-devkit/build-angular:{builder}", "options": options}
    config = {"projects": {"shop": {"architect": {"build": build}}}}
    return package(start="ng serve", build="ng build") | {"angular.json": json.dumps(config)}


VITE = package(build="tsc -b && vite build") | {"index.html": ""}
APPS = {
    "Procfile": ({"Procfile": "web: gunicorn app:app"}, web("gunicorn app:app")),
    "fixed port": ({"Procfile": "web: gunicorn -b :5000 a"}, web("gunicorn -b :5000 a", 5000)),
    "release": ({"Procfile": "release: a && b\nweb: c"}, web("c", release_command="a && b")),
    "Procfile first": (
        {"Procfile": "web: a", **package(start="b", build="c")},
        web("a") | NPM_BUILD,
    ),
    "only release": (
        {"Procfile": "release: a", **package(start="b")},
        web("npm start", release_command="a"),
    ),
    "Express": (package(start="node index.js"), web("npm start")),
    "npm's default": (package() | {"server.js": ""}, web("node server.js")),
    "Next.js": (
        package(start="next start -p 3000", build="next build"),
        web("npm start", 3000) | NPM_BUILD,
    ),
    "Next.js export": (
        package(start="next start", build="next build") | {"next.config.ts": "{output: 'export'}"},
        {**NPM_BUILD, "static": "out"},
    ),
    "Vite": (VITE, SINGLE_PAGE),
    "Vite's outDir": (
        VITE | {"vite.config.js": "outDir: './www'"},
        SINGLE_PAGE | {"static": "www"},
    ),
    "development server": (
        package(start="react-scripts start", build="react-scripts build"),
        SINGLE_PAGE | {"static": "build"},
    ),
    "Astro": (package(start="astro dev", build="astro build"), {**NPM_BUILD, "static": "dist"}),
    "Astro's server": (
        package("@astrojs/node", build="astro build"),
        web("node dist/server/entry.mjs") | NPM_BUILD,
    ),
    "Django": (django("STATIC_ROOT = 'a'"), web(GUNICORN, build_command=COLLECT)),
    "Django with assets": (
        django("STATIC_ROOT = 'a'") | VITE,
        web(GUNICORN, build_command=f"npm run build && {COLLECT}"),
    ),
    "Django's Procfile": (
        django("STATIC_ROOT = 'a'") | {"Procfile": "web: a"},
        web("a", build_command=COLLECT),
    ),
    "settings that only wsgi.py names": (
        django("STATIC_ROOT = 'a'")
        | {
            "manage.py": "main()",
            "shop/wsgi.py": django()["manage.py"],
            "Procfile": "web: a shop.wsgi",
        },
        web("a shop.wsgi", build_command=COLLECT),
    ),
    "Flask without a server": (
        {"app.py": "app = Flask(__name__)", "requirements.txt": "flask==2.1.3"},
        web(
            "env FLASK_APP=app:app flask run --no-debugger --no-reload "
            "--host 127.0.0.1 --port $PORT"
        ),
    ),
    "database server": (django("dj_database_url.config()"), web(GUNICORN, release_command=MIGRATE)),
    "SQLite in a volume": (
        django("'django.db.backends.sqlite3',\n'NAME': os.environ['DB']"),
        web(GUNICORN, release_command=MIGRATE),
    ),
    "SQLite in the source": (
        django("'django.db.backends.sqlite3',\n'NAME': BASE_DIR / 'db'\n# STATIC_ROOT = 1"),
        web(f"sh -c '{MIGRATE} && exec {GUNICORN}'"),
    ),
    "ASGI": (django("", "uvicorn[standard]"), web("uvicorn shop.asgi:application --port $PORT")),
    "no server": (
        django("", "# gunicorn\ngunicorn-helper"),
        web("python3 manage.py runserver --noreload 127.0.0.1:$PORT"),
    ),
    "FastAPI": (
        {
            "app/main.py": "api = FastAPI()",
            "pyproject.toml": 'dependencies = ["fastapi[standard]"]',
        },
        web("uvicorn app.main:api --port $PORT"),
    ),
    "Flask": (
        {
            "app.py": "app = Flask(__name__)",
            "requirements.txt": "-r web.txt",
            "web.txt": "gunicorn",
        },
        web("gunicorn app:app --bind 127.0.0.1:$PORT"),
    ),
    "Flask-Migrate": (
        {
            "app.py": "app = Flask(__name__)",
            "requirements.txt": "gunicorn\nFlask-Migrate==4.1",
            "migrations/env.py": "",
        },
        web(
            "gunicorn app:app --bind 127.0.0.1:$PORT",
            release_command="env FLASK_APP=app:app flask db upgrade",
        ),
    ),
    "Flask-Migrate without migrations": (
        {"app.py": "app = Flask(__name__)", "requirements.txt": "gunicorn\nflask_migrate"},
        web("gunicorn app:app --bind 127.0.0.1:$PORT"),
    ),
    "Streamlit": (
        {"app.py": "import streamlit as st"},
        web(
            "streamlit run app.py --server.address 127.0.0.1 --server.port $PORT "
            "--server.headless true",
            sticky=True,
        ),
    ),
    "index.html": ({"index.html": "", "app.js": ""}, {"static": "."}),
    "public": ({"public/index.html": ""}, {"static": "public"}),
    "EXPOSE": (
        {"Dockerfile": "FROM a AS b\nEXPOSE 80\nFROM b", "Procfile": "web: a"},
        {"port": 80},
    ),
    "server by its path": (
        {"Dockerfile": 'FROM a\nCMD ["/app/.venv/bin/fastapi", "run", "main.py", "--port", "80"]'},
        {"port": 80},
    ),
    "settings module in a variable": (
        django("dj_database_url.config()")
        | {"manage.py": "os.environ.setdefault('DJANGO_SETTINGS_MODULE', module)"},
        web(GUNICORN, release_command=MIGRATE),
    ),
    "nuxt generate": (
        package("nuxt", build="nuxt generate", start="nuxt start"),
        NPM_BUILD | {"static": ".output/public"},
    ),
    "Angular": (angular("application"), SINGLE_PAGE | {"static": "dist/shop/browser"}),
    "Angular's own directory": (
        angular("application", outputPath={"base": "dist", "browser": ""}),
        SINGLE_PAGE,
    ),
    "Angular with webpack": (angular("browser", outputPath="dist"), SINGLE_PAGE),
    "known server": ({"Dockerfile": 'FROM a\nCMD ["uv", "run", "fastapi", "run"]'}, {"port": 8000}),
}


@pytest.mark.parametrize(("files", "settings"), APPS.values(), ids=APPS)
def test_an_app_gets_the_settings_that_its_files_describe(files, settings):
    assert detect_app(files).settings == settings
    assert settings.keys() <= {*DETECTED_FIELDS} - {"public"}


@pytest.mark.parametrize(
    "files",
    [
        {},
        {"Procfile": "# nothing"},
        {"package.json": "[{"},
        {"package.json": '{"scripts": {"start": 1}}'},
        package(build="vite build"),
        angular("application", ssr={"entry": "server.ts"}),
        package(build="webpack") | {"index.html": ""},
        *({"index.html": "", name: ""} for name in ("app.py", "index.php", "server.js")),
        {"Dockerfile": "FROM ${FUNKER_BASE}\nEXPOSE 80"},
        {"Dockerfile": "FROM a\nEXPOSE 80\nFROM b", "Procfile": "web: a"},
    ],
)
def test_other_directories_are_not_apps(files):
    assert detect_app(files) is None


@pytest.mark.parametrize(
    ("files", "warning"),
    [
        (django("", "Django"), "development server"),
        (django() | {"Procfile": "web: a"}, "no migrations run"),
        (django() | {"Dockerfile": GUNICORN_IMAGE}, "set `release_command"),
        (django("sqlite3") | {"Procfile": "web: a"}, "Start its server with"),
        (django("sqlite3") | {"Dockerfile": GUNICORN_IMAGE}, "Start its server with"),
    ],
)
def test_a_risky_setup_gets_a_warning(files, warning):
    (found,) = detect_app(files).warnings
    assert warning in found


def test_a_bot_has_a_worker_and_no_web_server():
    app = detect_app({"Procfile": "bot: node a\nrelease: b\nconsole: c", **package(start="node a")})
    assert not app.settings
    assert app.workers == {"bot": {"command": "node a", "worker": True, "release_command": "b"}}


@pytest.mark.parametrize(
    "line",
    [
        "A=1 b",
        "a && b",
        "a $HOME",
        "a ${PORT:-80}",
        "a # b",
        "exec a",
        "a *.js",
        "a 'b c'",
        "[ a ]",
    ],
)
def test_a_line_with_shell_syntax_runs_in_a_shell(line):
    assert parse_command(as_command(line)) == ("sh", "-c", line)


@pytest.mark.parametrize(
    ("command", "others", "expected"),
    [
        ('["gunicorn", "-b", "0.0.0.0:80", "a"]', {}, {"command": "gunicorn -b 127.0.0.1:$PORT a"}),
        ("gunicorn --bind :80 -w 2 a", {}, {"command": "gunicorn --bind 127.0.0.1:$PORT -w 2 a"}),
        (
            "uv run uvicorn a --host 0.0.0.0",
            {},
            {"command": "uvicorn a --host 127.0.0.1 --port $PORT"},
        ),
        ("node index.js", {}, {"command": "node index.js"}),
        ("node server.js", package(start="a", build="b"), {"command": "npm start", **NPM_BUILD}),
        ("nginx", VITE, SINGLE_PAGE),
        ("/server", {}, None),
    ],
)
def test_a_dockerfiles_server_can_run_from_source(command, others, expected):
    app = app_without_image({"Dockerfile": f"FROM a\nEXPOSE 80\nCMD {command}", **others})
    assert (app and app.settings) == (expected and expected | {"port": 80})


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("ends", [("\n", "\n"), ("\r\n", "\r\n"), ("\r", "\r"), ("\r", "\n")])
def test_a_procfile_may_have_any_bom_and_line_ends(tmp_path, encoding, ends):
    (tmp_path / "Procfile").write_bytes("web: a é{}release:b{}".format(*ends).encode(encoding))
    assert detect_in(tmp_path, detect_app).settings == web("a é", release_command="b")


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"\r\nweb a", "Procfile:2: expected a process type"),
        (b"web:", "Procfile:1: expected"),
        (b"web: a \\\n  b:c", "Procfile:1: .*on one line"),
        (b"web: a\nweb: b", "Procfile:2: `web` is defined twice"),
        ("web: a\N{NO-BREAK SPACE}b".encode(), "Procfile:1: .*U.00A0"),
        ("web: a".encode("utf-16-le"), "Procfile:1: .*NUL"),
        ("web: é".encode("cp1252"), "Procfile:1: .*isn't valid UTF-8"),
    ],
)
def test_an_invalid_procfile_is_refused_with_its_cause(tmp_path, content, cause):
    (tmp_path / "Procfile").write_bytes(content)
    with pytest.raises(FunkerError, match=f"{tmp_path}/{cause}"):
        detect_in(tmp_path, detect_app)


@pytest.mark.parametrize(("line", "is_built"), [("serve", True), (f"{COLLECT} && serve", False)])
def test_static_files_are_collected_by_the_build_unless_the_server_does_it(line, is_built):
    files = {
        "Procfile": f"web: {line}",
        "manage.py": "os.environ.setdefault('DJANGO_SETTINGS_MODULE', 'settings')",
        "settings.py": "STATIC_ROOT = 'static'",
    }
    assert ("build_command" in detect_app(files).settings) == is_built


@pytest.mark.parametrize(
    ("files", "warns"),
    [
        (django("sqlite3"), True),
        (django("sqlite3") | {"db.sqlite3": ""}, False),
        (django("sqlite3") | {"Dockerfile": f"FROM python\nCMD {MIGRATE} && {GUNICORN}"}, False),
        (django("dj_database_url.config()"), False),
    ],
)
def test_a_dockerfile_s_server_gets_a_warning_if_its_database_must_be_empty(files, warns):
    assert bool(app_without_image({"Dockerfile": GUNICORN_IMAGE} | files).warnings) == warns
