"""Recognizes Django, FastAPI, Flask and Streamlit apps, and MkDocs sites. Pure.

Their servers listen on 127.0.0.1, so that only Funker can reach a private app.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Mapping

from funker.project.detection.app import App, Files, server

MIGRATE = "python3 manage.py migrate --noinput"

#: The command of each production server, in order of preference. Takes `MODULE:VARIABLE`.
_WSGI_SERVERS = {
    "gunicorn": "gunicorn {} --bind 127.0.0.1:$PORT",
    "waitress": "waitress-serve --listen=127.0.0.1:$PORT {}",
}
_ASGI_SERVERS = {
    "uvicorn": "uvicorn {} --port $PORT",
    "daphne": "daphne --port $PORT {}",
    "hypercorn": "hypercorn {} --bind 127.0.0.1:$PORT",
}
_FLASK_RUN = "flask run --no-debugger --no-reload --host 127.0.0.1 --port $PORT"
_MANIFESTS = ("requirements.txt", "pyproject.toml", "Pipfile", "pylock.toml")
#: The modules that usually define an app.
_MODULES = ("main", "app", "server", "wsgi", "app/main", "app/__init__", "src/main")
_STREAMLIT_SCRIPTS = ("streamlit_app.py", "app.py", "main.py", "Home.py")
#: Matches Django settings whose database may be outside the app's directory.
_has_external_database = re.compile(
    r"dj_database_url|DATABASE_URL|\benv\.db|db\.backends\.(?!sqlite3)"
    r"""|["']NAME["']\s*:.*(?:environ|getenv|env\(|config\(|(?<![\w"'] )["']/)"""
).search
#: Matches settings and code with which Django or another host serves static files in production.
_serves_static_files = re.compile(
    r"(?i)whitenoise|servestatic|django_(on_)?heroku|dj_static|storages\.backends|views\.static"
    r"|STATIC_URL\s*=.*//|runserver"
).search
#: Matches the modules of a package that usually define an app.
_is_package_module = re.compile(r"\w+/__init__\.py|src/\w+/(__init__|main|app|api)\.py").fullmatch
_is_wsgi_module = re.compile(r"\w+/wsgi\.py").fullmatch
#: The option with which a server finds a package in `src`.
_PATH_OPTIONS = {"gunicorn": "--pythonpath", "uvicorn": "--app-dir"}
MKDOCS = "a static MkDocs site"
_NO_SERVER = "it lists no production server, so it runs on {}'s development server. Add gunicorn"


def python_app(files: Files) -> App | None:
    """Return the Python app, without its build command."""
    return _django_app(files) or _framework_app(files, _MODULES, _instance) or _streamlit_app(files)


def packaged_app(files: Files) -> App | None:
    """Return a Flask or FastAPI app that is in a package, or that a factory creates."""
    in_packages = sorted(path.removesuffix(".py") for path in files if _is_package_module(path))
    return _framework_app(files, in_packages, _instance) or _framework_app(
        files, [*_MODULES, *in_packages], _factory
    )


def mkdocs_site(files: Files) -> App | None:
    if not (config := files.get("mkdocs.yml", "") or files.get("mkdocs.yaml", "")):
        return None
    paths = ("requirements.txt", "docs/requirements.txt", "requirements-docs.txt")
    listed = next((path for path in paths if "mkdocs" in files.get(path, "").lower()), "")
    command = "mkdocs build --site-dir site"
    if listed != "requirements.txt":
        package = "mkdocs-material" if re.search(r":\s*['\"]?material\b", config) else "mkdocs"
        command = f"pip install {f'-r {listed}' if listed else package} && {command}"
    return App(MKDOCS, {"build_command": command, "static": "site"})


def static_files_warnings(files: Files, command: str) -> tuple[str, ...]:
    """Return a warning if a Django app has static files that its server's command won't serve."""
    settings = _django_settings(files)
    if not command or "django.contrib.staticfiles" not in settings:
        return ()
    package = _settings_module(files).partition(".")[0]
    modules = ("wsgi", "asgi", "urls", "settings/production", "settings/prod")
    code = "\n".join(files.get(f"{package}/{module}.py", "") for module in modules)
    if _serves_static_files(f"{settings}\n{_without_comments(code)}\n{command}"):
        return ()
    warning = (
        "nothing serves its static files, such as the admin's CSS. Add the package whitenoise, "
        "put `whitenoise.middleware.WhiteNoiseMiddleware` into MIDDLEWARE, and set STATIC_ROOT"
    )
    return (warning,)


def migration_warnings(
    files: Files, commands: str, *, may_release: bool = False
) -> tuple[str, ...]:
    """Return a warning if none of the commands creates a Django app's tables.

    With `may_release`, the app may have a release command that isn't among them.
    """
    if not _is_django(files) or "migrate" in commands:
        return ()
    settings = _django_settings(files)
    if "sqlite3" not in settings or _has_external_database(settings):
        warning = f"no migrations run. For those, set `release_command: {MIGRATE}`"
        return () if may_release else (warning,)
    warning = (  # the files of a release command are discarded
        "no migrations run, so pages that use its SQLite database will fail. Start its server "
        f"with `{MIGRATE} && ...`"
    )
    return () if "db.sqlite3" in files else (warning,)


def build_command(files: Files) -> str:
    """Return the command that collects a Django app's static files, or ""."""
    if re.search(r"(?m)^\s*STATIC_ROOT\b|django_heroku\.settings", _django_settings(files)):
        return "python3 manage.py collectstatic --noinput"
    return ""


def has_manifest(files: Files) -> bool:
    return any(name in files for name in _MANIFESTS)


def _is_django(files: Files) -> bool:
    return bool(_settings_module(files))


def _django_app(files: Files) -> App | None:
    if not _is_django(files):
        return None
    package = _settings_module(files).partition(".")[0]
    warnings = []
    line = ""
    for interface, servers in (("wsgi", _WSGI_SERVERS), ("asgi", _ASGI_SERVERS)):
        if not line and f"{package}/{interface}.py" in files:
            line = _server_line(files, servers, f"{package}.{interface}:application")
    if not line:
        line = "python3 manage.py runserver --noreload 127.0.0.1:$PORT"
        warnings.append(_NO_SERVER.format("Django"))
    django_settings = _django_settings(files)
    if _has_external_database(django_settings):
        settings = server(line) | {"release_command": MIGRATE}
    elif "sqlite3" in django_settings:  # the files of a release command are discarded
        settings = server(f"{MIGRATE} && exec {line}")
    else:
        settings = server(line)
    return App("a Django app", settings, warnings=tuple(warnings))


def _settings_module(files: Files) -> str:
    pattern = r"""DJANGO_SETTINGS_MODULE["']\s*(?:,|\]\s*=)\s*["'](\w+(?:\.\w+)*)["']"""
    if not (script := files.get("manage.py", "")):
        return ""
    if match := re.search(pattern, script):
        return match[1]
    # The script may choose the module at run time, so the server's own module has to tell.
    served = re.search(r"(\w+)\.([aw]sgi)\b", files.get("Procfile", ""))
    paths = [f"{served[1]}/{served[2]}.py"] if served else [*filter(_is_wsgi_module, files)]
    if len(paths) != 1 or paths[0] not in files:
        return ""
    if match := re.search(pattern, files[paths[0]]):
        return match[1]
    return f"{paths[0].partition('/')[0]}.settings" if "django" in script.lower() else ""


def _django_settings(files: Files) -> str:
    """Return the text of the settings module, and of the modules that it usually imports."""
    if not (path := _settings_module(files).replace(".", "/")):
        return ""
    paths = [f"{path}.py", f"{path}/__init__.py"]
    for directory in (path, path.rpartition("/")[0]):
        paths += [f"{directory}/base.py", f"{directory}/common.py"] if directory else []
    return _without_comments("\n".join(files.get(path, "") for path in paths))


def _instance(code: str) -> tuple[str, str] | None:
    """Return the framework of a module's app, and the name of its variable."""
    match = re.search(r"(?m)^(\w+)(?:: *[\w.]+)? *= *(?:\w+\.)?(FastAPI|Flask)\(", code)
    return (match[2], match[1]) if match else None


def _factory(code: str) -> tuple[str, str] | None:
    """Like `_instance`, for a factory without required arguments, or a variable with its result."""
    framework = re.search(r"\b(FastAPI|Flask)\(", code)
    if framework and (result := re.search(r"(?m)^(\w+) *= *(create|make)_app\(", code)):
        return framework[1], result[1]
    factory = re.search(r"(?m)^def ((?:create|make)_app)\(\s*(?:[)*]|[^,)]*=)", code)
    return ("Flask", f"{factory[1]}()") if factory and "Flask(" in code else None


def _framework_app(
    files: Files, modules: Iterable[str], find: Callable[[str], tuple[str, str] | None]
) -> App | None:
    for path in modules:
        code = files.get(f"{path}.py", "")
        if (definition := find(code)) is None:
            continue
        framework, expression = definition
        is_in_src = path.count("/") == 2 and not re.search(r"(?m)^(from|import) src\b", code)
        module = path.removeprefix("src/" if is_in_src else "").removesuffix("/__init__")
        target = shlex.quote(f"{module.replace('/', '.')}:{expression}")
        line = _server_line(files, _WSGI_SERVERS if framework == "Flask" else _ASGI_SERVERS, target)
        if line.startswith("waitress") and expression.endswith("()"):
            line = line.replace(target, f"--call {target.replace('()', '')}")
        warnings: tuple[str, ...] = ()
        if not line and framework == "Flask" and _lists(files, "flask"):
            line = f"env FLASK_APP={target} {_FLASK_RUN}"  # `--app` needs Flask 2.2
            warnings = (_NO_SERVER.format("Flask"),)
        if line and is_in_src:
            option = _PATH_OPTIONS.get(line.partition(" ")[0])
            line = f"{line} {option} src" if option else f"PYTHONPATH=src {line}"
        if not line:
            continue
        settings = server(line)
        if _lists(files, "flask[-_]migrate") and "migrations/env.py" in files:
            search_path = "PYTHONPATH=src " if is_in_src else ""
            settings["release_command"] = f"env {search_path}FLASK_APP={target} flask db upgrade"
        return App(f"a {framework} app", settings, warnings=warnings)
    return None


def _streamlit_app(files: Files) -> App | None:
    for path in _STREAMLIT_SCRIPTS:
        if re.search(r"(?m)^import streamlit\b", files.get(path, "")):
            options = "--server.address 127.0.0.1 --server.port $PORT --server.headless true"
            settings = server(f"streamlit run {path} {options}") | {"sticky": True}
            return App("a Streamlit app", settings)
    return None


def _server_line(files: Files, servers: Mapping[str, str], target: str) -> str:
    """Return the command of the first server that the app depends on, or ""."""
    return next((line.format(target) for name, line in servers.items() if _lists(files, name)), "")


def _lists(files: Files, package: str) -> bool:
    """Whether the app depends on a package, according to its manifests."""
    text = "\n".join(files.get(name, "") for name in _MANIFESTS)
    included = re.findall(r"(?m)^-r\s*(\w[\w/-]*\.txt)", text)
    text = _without_comments("\n".join([text, *(files.get(path, "") for path in included)]))
    text = re.sub(r"(?i)fastapi\[(standard|all)", "uvicorn ", text)  # these extras include it
    return re.search(rf"""(?im)(?:^|["']){package}(?![\w-])""", text) is not None


def _without_comments(text: str) -> str:
    return re.sub(r"(?m)^[ \t]*#.*", "", text)
