"""Decides how a source is installed and built, for handlers, programs and web apps alike."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from funker.images.languages import (
    build_command,
    javascript_packages,
    programs,
    python_packages,
    python_project,
    static_site,
)
from funker.images.languages.build_command import BuildCommand
from funker.images.languages.build_step import Packages, Step, Tree
from funker.images.languages.javascript_packages import MODULES
from funker.spec.parse.build_options import BuildOptions

_NODE_PROGRAM = re.compile(rf"(?<![\w./-])({'|'.join(programs.JAVASCRIPT)})(?![\w./-])")
#: Matches the interpreters of other languages than JavaScript, except for shells.
_OTHER_INTERPRETER = re.compile(r"python[\d.]*|java|perl|php|ruby")


@dataclass(frozen=True, kw_only=True)
class Recipe:
    command: tuple[str, ...] = ()
    python: Step | None = None
    build: Step | None = None
    build_command: BuildCommand | None = None
    check: str = ""
    needs_node: bool = False
    #: Environment variables that the command needs.
    variables: Mapping[str, str] = field(default_factory=dict)
    #: Directories of the source that are left out, because a step installs them.
    replaced: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def plan(
    tree: Tree, local: Sequence[str], *, runtime: str, command: Sequence[str], options: BuildOptions
) -> Recipe:
    """Return the steps. `local` are the paths of local packages. Raises `SourceError`."""
    is_static = static_site.is_server(command)
    recipe = Recipe(command=(*command,))
    if options.command or not is_static:
        python = python_packages.packages(tree, local, requirements_only=runtime == "node")
        recipe = replace(recipe, python=python.step, warnings=python.warnings)
        if command:
            step = python_packages.with_pkg_resources(recipe.python, tree)
            recipe = replace(
                recipe,
                command=_without_launchers(recipe.command, tree),
                python=python_project.with_project(step, tree),
            )
        if command and not _starts_node(recipe):
            recipe = _with_program(recipe, tree, local, options)
        recipe = _with_javascript(recipe, tree, local, runtime=runtime, options=options)
    if is_static:
        server = python_packages.with_requirements(recipe.python, *static_site.REQUIREMENTS)
        recipe = replace(recipe, python=server, variables=static_site.variables(tree))
    return recipe


def _with_program(
    recipe: Recipe, tree: Tree, local: Sequence[str], options: BuildOptions
) -> Recipe:
    program = programs.program(tree, recipe.command, local, has_build_command=bool(options.command))
    unsupported = programs.unsupported_manifests(tree, recipe.command)
    output_dir = program.build.output_dir if program.build else ""
    return replace(
        recipe,
        command=program.command,
        replaced=(*tree.directories_named(output_dir),) if output_dir else (),
        build=program.build,
        check=program.check,
        variables=program.variables,
        warnings=(*recipe.warnings, *unsupported, *program.warnings),
    )


def _without_launchers(command: tuple[str, ...], tree: Tree) -> tuple[str, ...]:
    """Rewrite `uv run app` and `poetry run app`, because only the build has these tools."""
    if tree.text(tree.function_path(python_packages.REQUIREMENTS)).strip():
        return command
    rewrites = {r"uv run (?=\S+\.py\b)": "python3 ", f"{python_packages.LAUNCHER_PATTERN}(?!-)": ""}
    is_shell = programs.is_shell_line(command) and len(command) > 2
    text = command[2] if is_shell else shlex.join(command)
    start = r"(^|[;&|]\s*|\bexec )" if is_shell else "(^)"
    for pattern, replacement in rewrites.items():
        text = re.sub(start + pattern, rf"\g<1>{replacement}", text)
    return (*command[:2], text, *command[3:]) if is_shell else (*shlex.split(text),)


def _with_javascript(
    recipe: Recipe, tree: Tree, local: Sequence[str], *, runtime: str, options: BuildOptions
) -> Recipe:
    """Add the packages of package.json, and the build command, which needs more of them."""
    own = tree.directories_named(MODULES)
    packages = Packages()
    covered: Sequence[str] = ()
    if options.command or runtime == "node":
        packages = javascript_packages.packages(tree, local, for_build=bool(options.command))
        covered = own
    elif recipe.command and recipe.build is None:
        covered = javascript_packages.filled_by_install(tree, local, own)
        packages = _packages_of_command(recipe, tree, local, covered)
    replaced = covered if packages.step else javascript_packages.locked(tree, covered)
    warnings = [*recipe.warnings, *packages.warnings]
    if kept := [path for path in own if path not in replaced]:
        warnings.append(
            f"{', '.join(kept)} is copied as it is, and may be outdated or built for another "
            f"system. Install its packages from a lock file, or list **/{MODULES} in .dockerignore"
        )
    uses_node = runtime == "node" or _starts_node(recipe) or _NODE_PROGRAM.search(options.command)
    may_run_own = covered and not replaced and not _starts_other_language(recipe)
    recipe = replace(
        recipe,
        needs_node=bool(uses_node or packages.step or may_run_own),
        replaced=(*recipe.replaced, *replaced),
        warnings=(*warnings,),
    )
    if recipe.needs_node and recipe.command:
        variables = {**recipe.variables, **javascript_packages.variables_for_scripts(tree)}
        recipe = replace(recipe, variables=variables)
    if packages.step:
        variables = {**recipe.variables, **javascript_packages.variables_for_manager(tree)}
        recipe = replace(recipe, variables=variables)
    if options.command:
        return replace(recipe, build_command=build_command.plan(tree, options, packages.step))
    return replace(recipe, build=recipe.build or packages.step)


def _packages_of_command(
    recipe: Recipe, tree: Tree, local: Sequence[str], own: Sequence[str]
) -> Packages:
    """Return the JavaScript packages of a command. `own` are the developer's installations."""
    has_own = any(path in tree and tree.files[path].kind == "directory" for path in own)
    if has_own and not javascript_packages.locked(tree, own):
        return Packages()  # nothing else has the versions that the app works with
    if own or _starts_node(recipe) or _may_run_packages(recipe, tree):
        return javascript_packages.packages(tree, local)
    if not javascript_packages.dependency_names(tree):
        return Packages()
    warning = (
        f"{tree.function_path('package.json')} is ignored: the command doesn't start Node.js. "
        "If the app needs its packages, add a `--build-command`"
    )
    return Packages(None, (warning,))


def _starts_node(recipe: Recipe) -> bool:
    return programs.interpreter_of(recipe.command) in programs.JAVASCRIPT


def _starts_other_language(recipe: Recipe) -> bool:
    return _OTHER_INTERPRETER.fullmatch(programs.interpreter_of(recipe.command)) is not None


def _may_run_packages(recipe: Recipe, tree: Tree) -> bool:
    """Whether a command like `next start` or `./start.sh` may need the packages of package.json."""
    if _starts_other_language(recipe):
        return False
    words = " ".join(recipe.command).split()
    is_package = any(name in words for name in javascript_packages.dependency_names(tree))
    return is_package or (recipe.python is None and javascript_packages.is_locked(tree))
