"""Chooses the kind of app that a directory's files describe. Pure.

The first of these that applies gives the command:

    Procfile        `web`, `release`, and the process types that are known workers
    Python          Django, FastAPI, Flask or Streamlit
    package.json    its `start` script, or the output of a known build tool
    Python package  a Flask factory, or an app in a package
    index.html      a static site, unless there is a server's code beside it
    mkdocs.yml      the site that MkDocs builds

No result makes an app public.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from funker.images.languages.programs import JAVASCRIPT
from funker.project.detection import compiled, node, python
from funker.project.detection.app import App, Files, as_command, server
from funker.project.detection.container import container_app, read_container
from funker.project.detection.procfile import ProcfileError, keeps_running, parse_procfile
from funker.spec.parse.text_files import TextError

#: Process types that aren't workers. Consoles are started by hand.
_NOT_WORKERS = ("web", "release", "console", "rake")
#: The endings of files that show that an index.html belongs to a server, whose code is private.
_SERVER_FILES = (".py", ".php", ".rb", ".go", ".java", ".csproj", "Gemfile", "requirements.txt")
_PHP_WARNING = (
    "the server in its Procfile exists only on Heroku. Add a Dockerfile with Apache or nginx, or "
    "for a trial, set the command `php -S 127.0.0.1:$PORT -t DIRECTORY`"
)
#: The settings that take the place of an image.
_IMAGE_FIELDS = ("command", "build_command", "static", "static_fallback")


def detect_app(files: Files, *, target: str = "") -> App | None:
    """Return the app, or None. `target` is a Dockerfile's stage. Raises `ProcfileError`."""
    if "Dockerfile" in files:
        app = container_app(files, target=target)
        warnings = _unused_processes(files)
        container = read_container(files["Dockerfile"], target=target)
        if container and container.is_python:  # a shell script may migrate
            warnings += python.migration_warnings(files, files["Dockerfile"])
        return app and app._replace(warnings=(*app.warnings, *warnings))
    return _source_app(files)


def compiled_app(files: Files, *, target: str = "") -> App | None:
    """Return the app of a Go, Rust or Java project that is a server. Raises `ProcfileError`."""
    if "web" in parse_procfile(files.get("Procfile", "")):
        return detect_app(files, target=target)
    return compiled.go_server(files)


def _unused_processes(files: Files) -> tuple[str, ...]:
    """Return a warning if a Procfile beside a Dockerfile has more than the web server."""
    try:
        processes = parse_procfile(files.get("Procfile", ""))
    except ProcfileError, TextError:  # the Dockerfile doesn't depend on it
        return ()
    unused = [f"`{name}`" for name in processes if name == "release" or name not in _NOT_WORKERS]
    warning = (
        f"with a Dockerfile, these lines of the Procfile don't run: {', '.join(unused)}. Set a "
        "`release_command`, or add a function with `worker: true`, in funker.yaml"
    )
    return (warning,) if unused else ()


def app_without_image(files: Files, *, target: str = "") -> App | None:
    """Return how to run the web server of a Dockerfile from its source, or None.

    Raises `ProcfileError`.
    """
    container = read_container(files["Dockerfile"], target=target)
    if container is None:
        return None
    # The CMD of a Node.js app often names a file that only the Dockerfile's own steps create.
    app = None if container.is_python else _source_app(files)
    if app is None and (container.is_python or container.program in JAVASCRIPT):
        line = container.line_outside_image()
        warnings = python.migration_warnings(files, line, may_release=True)
        app = _with_build(App("a web app", server(line), warnings=warnings), files)
    if app is None or not app.settings:
        return None
    # A swarm wouldn't run a Procfile's release command and workers either.
    settings = {name: value for name, value in app.settings.items() if name in _IMAGE_FIELDS}
    if len(container.exposed_ports) == 1:
        settings["port"] = container.exposed_ports[0]
    if variables := ", ".join(container.variables):
        app = app._replace(
            warnings=(*app.warnings, f"the Dockerfile's variables aren't set: {variables}")
        )
    return app._replace(settings=settings, workers={})


def _source_app(files: Files) -> App | None:
    usual = python.python_app(files) or node.node_app(files)
    processes = parse_procfile(files.get("Procfile", ""))
    app = _procfile_app(processes, usual, files) if processes else usual
    if app := app or python.packaged_app(files):
        warnings = python.static_files_warnings(files, app.settings.get("command", ""))
        return _with_build(app._replace(warnings=(*app.warnings, *warnings)), files)
    return _plain_site(files) or python.mkdocs_site(files)


def _procfile_app(processes: Mapping[str, str], usual: App | None, files: Files) -> App | None:
    """Return the app of a Procfile. `usual` is the app that the other files describe."""
    processes = {
        process: compiled.with_program_path(line, files) for process, line in processes.items()
    }
    others = [process for process in processes if process not in _NOT_WORKERS]
    app_json = files.get("app.json", "")
    workers: dict[str, dict[str, Any]] = {
        process: {"command": as_command(processes[process]), "worker": True}
        for process in others
        if keeps_running(process, processes[process], app_json)
    }
    not_started = tuple(process for process in others if process not in workers)
    settings: dict[str, Any] = {}
    warnings: tuple[str, ...] = ()
    if "web" in processes:
        settings = server(processes["web"])
        if "release" not in processes:
            warnings = python.migration_warnings(files, processes["web"])
        if "heroku-php-" in processes["web"]:
            warnings = (_PHP_WARNING,)
    # A bot's package.json has a `start` script, too, which must not run a second time.
    elif usual and (not others or python.python_app(files)):
        settings, warnings = dict(usual.settings), usual.warnings
    if not (settings or workers):
        if not_started:
            raise ProcfileError(
                f"Procfile: `{not_started[0]}` is neither `web` nor a known worker",
                hint=f"If it should keep running, rename it to `{not_started[0]}_worker`.",
            )
        return None
    if "release" in processes:  # it runs once, with the first function
        (settings or next(iter(workers.values())))["release_command"] = processes["release"]
    return App(
        "an app with a Procfile",
        settings,
        workers,
        warnings,
        processes=processes,
        not_started=not_started,
    )


def _with_build(app: App, files: Files) -> App:
    # Unlike a build, a server that collects its own static files has the app's secrets.
    is_collected = "collectstatic" in app.settings.get("command", "")
    commands = (*node.build_steps(files), "" if is_collected else python.build_command(files))
    command = " && ".join(filter(None, commands))
    build = {"build_command": command} if command else {}
    return app._replace(
        settings={**build, **app.settings} if app.settings else {},
        workers={process: {**build, **settings} for process, settings in app.workers.items()},
    )


def _plain_site(files: Files) -> App | None:
    if node.build_command(files) or any(
        path.endswith(_SERVER_FILES) and "/" not in path for path in files
    ):
        return None
    if "index.html" in files and "server.js" not in files:
        return App("a static site", {"static": "."})
    return App("a static site", {"static": "public"}) if "public/index.html" in files else None
