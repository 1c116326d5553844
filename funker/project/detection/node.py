"""Recognizes web apps and static sites that have a package.json. Pure."""

from __future__ import annotations

import re
from typing import NamedTuple

from funker.project.detection.app import App, Files, json_text, json_value, port_in, server
from funker.project.detection.python import has_manifest


class _Generator(NamedTuple):
    """A tool that builds a static site."""

    name: str
    #: Its command in the `build` script.
    command: str
    directory: str
    is_single_page: bool = False


_GENERATORS = (
    _Generator("Astro", "astro build", "dist"),
    _Generator("Create React App", "react-scripts build", "build", is_single_page=True),
    _Generator("Docusaurus", "docusaurus build", "build"),
    _Generator("Eleventy", "eleventy", "_site"),
    _Generator("Gatsby", "gatsby build", "public"),
    _Generator("Vite", "vite build", "dist", is_single_page=True),
    _Generator("Vue", "vue-cli-service build", "dist", is_single_page=True),
)
#: The command of the server that a build with this package creates.
_BUILT_SERVERS = {
    "@astrojs/node": "node dist/server/entry.mjs",
    "@sveltejs/adapter-node": "node build",
    "nuxt": "node .output/server/index.mjs",
}
#: Does nothing, but any build command causes `devDependencies` to be installed.
_EMPTY_BUILD = "echo installed with devDependencies"
#: Matches a `start` script that runs a generator's development server.
_is_for_development = re.compile(
    r"(\w+=\S+ )*(npx )?"
    r"(astro|react-scripts|docusaurus|(@11ty/)?eleventy|gatsby|ng|vite|vue-cli-service)( |$)"
).match


def build_command(files: Files) -> str:
    """Return the command that runs the package's build script, or ""."""
    names = (name for name in ("heroku-postbuild", "build") if _script(files, name))
    return next((f"npm run {name}" for name in names), "")


def build_steps(files: Files) -> list[str]:
    """Return the commands for the scripts that Heroku runs in a build."""
    before, after = (
        f"npm run {name}" if _script(files, name) else ""
        for name in ("heroku-prebuild", "heroku-cleanup")
    )
    steps = [*filter(None, (before, build_command(files), after))]
    has_tools = json_value(files.get("package.json", ""), "devDependencies")
    if not steps and has_tools and _script(files, "postinstall") and not has_manifest(files):
        return [_EMPTY_BUILD]
    return steps


def node_app(files: Files) -> App | None:
    """Return the app of a package.json, without its build command."""
    start = _script(files, "start")
    if "next build" in _script(files, "build") and _option(files, "next", "output") == "export":
        return App("a static Next.js site", {"static": "out"})
    if re.search(r"\bnux[it] generate", _script(files, "build")):
        return App("a static Nuxt site", {"static": ".output/public"})
    if start and not _is_for_development(start):
        settings = server("npm start")
        return App("a Node.js app", settings | {"port": port_in(start) or settings["port"]})
    for package, command in _BUILT_SERVERS.items():
        if _depends_on(files, package) and build_command(files):
            return App(f"a Node.js app with {package}", server(command))
    if site := _static_site(files):
        return site
    if "package.json" in files and "server.js" in files:  # npm's default for `start`
        return App("a Node.js app", server("node server.js"))
    return None


def _static_site(files: Files) -> App | None:
    if _depends_on(files, "@sveltejs/adapter-static"):
        return App("a static SvelteKit site", {"static": "build"})
    build = _script(files, "build")
    if re.search(r"\bng build", build):
        return _angular_site(files)
    generator = next((candidate for candidate in _GENERATORS if candidate.command in build), None)
    # Without an index.html, Vite builds a library, or the assets of another server.
    if generator is None or (generator.name == "Vite" and "index.html" not in files):
        return None
    settings = {"static": _option(files, generator.name.lower(), "outDir") or generator.directory}
    if generator.is_single_page:
        settings["static_fallback"] = "index.html"
    return App(f"a static {generator.name} site", settings)


def _angular_site(files: Files) -> App | None:
    """Return the site of an angular.json with one project, unless a server renders its pages."""
    config = files.get("angular.json", "")
    projects = json_value(config, "projects")
    if not isinstance(projects, dict) or len(projects) != 1:
        return None
    (name,) = projects
    build = ("projects", name, "architect", "build")
    options = (*build, "options")
    if json_value(config, *options, "ssr"):
        return None
    output = (*options, "outputPath")
    directory = json_text(config, *output) or json_text(config, *output, "base") or f"dist/{name}"
    if json_text(config, *build, "builder").endswith(":application"):
        browser = json_value(config, *output, "browser")
        directory = f"{directory}/{'browser' if browser is None else browser}".rstrip("/")
    return App("a static Angular site", {"static": directory, "static_fallback": "index.html"})


def _script(files: Files, name: str) -> str:
    return json_text(files.get("package.json", ""), "scripts", name)


def _depends_on(files: Files, package: str) -> bool:
    manifest = files.get("package.json", "")
    return any(json_value(manifest, kind, package) for kind in ("dependencies", "devDependencies"))


def _option(files: Files, tool: str, name: str) -> str:
    """Return an option in a tool's configuration file if it is a string literal, or else ""."""
    suffixes = ("js", "mjs", "ts", "mts")
    text = "\n".join(files.get(f"{tool}.config.{suffix}", "") for suffix in suffixes)
    match = re.search(rf"""(?m)^[^/\n]*\b{name}\s*:\s*["'](?:\./)?([\w./-]+)["']""", text)
    return match[1] if match else ""
