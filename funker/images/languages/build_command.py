"""The user's build command, such as `npm run build`.

It runs in the function's directory with all dependencies, including the `devDependencies` of
package.json, which are removed afterwards. The files that it leaves become the function's.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from funker.images.files.selection import SourceFile
from funker.images.languages import javascript_packages
from funker.images.languages.build_step import Step, Tree
from funker.spec.parse.build_options import BuildOptions

#: The file from which Vite, Next.js and others read the public settings of a build.
_PRODUCTION_ENV = ".env.production"
_ON_FAILURE = (
    "funker: if the error is about a missing variable: builds get no secrets. Put a placeholder "
    "like `SECRET_KEY=unused` before the build command"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class BuildCommand:
    #: Installs the JavaScript packages, including those for development.
    modules: Step | None
    step: Step
    #: The function's variables. Neither an image nor a snapshot's manifest may store them.
    variables: Mapping[str, str] = field(repr=False)

    def script(self) -> str:
        """Return a shell script that runs the step with the variables."""
        assignments = (f"{name}={value}" for name, value in sorted(self.variables.items()))
        return shlex.join(["exec", "env", "--", *assignments, "/bin/sh", "-c", self.step.command])


def plan(tree: Tree, options: BuildOptions, modules: Step | None) -> BuildCommand:
    run = f"/bin/sh -ec {shlex.quote(options.command)}"
    if options.variables.get("NODE_ENV") == "production":
        # Otherwise an install in the command would omit the tools of the build.
        run = f"NPM_CONFIG_PRODUCTION=false {run}"
    commands = [
        f'export PATH="$PWD/{javascript_packages.PROGRAMS}:$PATH"',
        f"{{ {run} || {{ echo {shlex.quote(_ON_FAILURE)} >&2; false; }}; }}",
    ]
    if modules is not None:
        needs_modules = options.static in ("", ".")
        before, after = javascript_packages.around_build(tree, keep_production=needs_modules)
        commands = [*before, *commands, *after]
    step = Step(
        command=" && ".join(commands),
        manual_command=options.command,
        failure="the build command failed",
        directory=tree.function_dir,
    )
    # The function's PATH is for its replicas, and lacks the build's tools.
    variables = {name: value for name, value in options.variables.items() if name != "PATH"}
    if modules is None:  # otherwise its manifests have no `devEngines`
        variables = javascript_packages.variables_for_scripts(tree) | variables
    return BuildCommand(modules=modules, step=step, variables=variables)


def missing_inputs(location: Path, files: Sequence[SourceFile]) -> tuple[str, ...]:
    """Return a warning if an ignored file would make the build's result differ without an error."""
    path = location / _PRODUCTION_ENV
    if not path.is_file() or any(file.path == _PRODUCTION_ENV for file in files):
        return ()
    warning = (
        f"the build command doesn't get {path}, which is left out. Set its variables with "
        f"`env_file`, or if it has no secrets, add the line `!{_PRODUCTION_ENV}` to .dockerignore"
    )
    return (warning,)
