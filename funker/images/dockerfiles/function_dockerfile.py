"""Generates a function's Dockerfile and build context.

Layers are ordered for caching: Debian packages, language packages, then the source, so that
changing only the source reinstalls nothing. Steps that need credentials or compilers run in a
separate build stage, which keeps both out of the final image.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from funker.images.dockerfiles.custom_dockerfile import (
    command_lines,
    finish_dockerfile,
    handler_lines,
    port_lines,
)
from funker.images.dockerfiles.runtime_dockerfile import APT_INSTALL, COMPILE, INSTALL_PACKAGES, UID
from funker.images.files.selection import SourceFile, in_memory
from funker.images.languages import javascript_packages
from funker.images.languages.build_command import BuildCommand
from funker.images.languages.build_step import Step
from funker.images.languages.language_versions import UV
from funker.images.languages.programs import INTERPRETERS, interpreter_of
from funker.images.plan import (
    LABEL_HANDLER,
    LABEL_RUNTIME,
    LABEL_SOURCE,
    Plan,
    digest,
    join_lines,
    tag_of,
)
from funker.images.source.entrypoint import Runtime
from funker.images.source.reader import Source

# Points a variable at the system CA bundle, which may include a company's private CA. pip and apt
# use the bundle by default, but other tools don't.
_CERTIFICATES = "{}=/etc/ssl/certs/ca-certificates.crt"
#: A shell template that installs uv temporarily, runs the command `{}`, and removes uv.
_WITH_UV = (
    f"export UV_SYSTEM_PYTHON=1 UV_BREAK_SYSTEM_PACKAGES=1 UV_NO_CACHE=1 UV_PYTHON_DOWNLOADS=never "
    f"{_CERTIFICATES.format('SSL_CERT_FILE')} PATH=/tmp/uv/bin:$PATH "
    f"&& python3 -m pip install -q --target /tmp/uv '{UV}' && {{}} && rm -r /tmp/uv"
)
#: The virtual environment for Python packages that need credentials, built in a separate stage.
_VENV_DIR = "/opt/packages"
_CREATE_VENV = (
    f"python3 -m venv --without-pip --system-site-packages {_VENV_DIR} "
    f"&& export UV_PYTHON={_VENV_DIR}/bin/python3 PATH={_VENV_DIR}/bin:$PATH"
)
#: Name of the build stage for Python packages, and of its directory in the build context.
_PYTHON_STAGE = "python"
#: Name of the build stage for all other languages, and of its directory in the build context.
_TOOLS_STAGE = "tools"
#: Name of the stage that runs the build command, and of its JavaScript manifests in the context.
_BUILD_STAGE = "build"
#: The build command with the function's variables. Only that stage gets this file.
_BUILD_SCRIPT = "build-command.sh"
#: Package manager config files, which may contain tokens. Only the build step gets them, if any.
_CREDENTIAL_FILES = (".npmrc", ".yarnrc.yml")

# `node --check` would read the file as JavaScript.
_CHECK_TYPESCRIPT = (
    "node --disable-warning=ExperimentalWarning -e 'const file = process.argv[1]; try { "
    'require("node:module").stripTypeScriptTypes(require("node:fs").readFileSync(file, "utf8")) '
    "} catch (error) { "
    "console.error(`SyntaxError: ${file}: ${error.message}`); process.exit(1) }'"
)


def base_language(source: Source) -> str:
    return "node" if source.needs_node else "python"


def plan_function(source: Source, runtime: Plan, bases: Sequence[str] = ()) -> Plan:
    """Plan a function's image on top of the runtime image.

    For a source with a custom Dockerfile, the planned Dockerfile has no `FROM` line yet, and
    `bases` identifies the images that the custom one names.
    """
    if source.has_custom_dockerfile:
        dockerfile = finish_dockerfile(
            user="", command=source.command, port=source.port, runtime=source.runtime
        )
    else:
        dockerfile = _dockerfile(source, runtime.tag)
    files = sorted(source.hashed_files())
    inputs = [dockerfile, runtime.labels[LABEL_RUNTIME], source.handler, files]
    if source.has_custom_dockerfile:
        inputs += [source.dockerfile(), *source.options.hashed(), [*bases]]
    elif source.build_command is not None:
        inputs.append(source.build_command.script())
    version = digest(inputs)
    return Plan(
        tag=tag_of(source.name, version),
        dockerfile=dockerfile,
        labels={**runtime.labels, LABEL_SOURCE: version, LABEL_HANDLER: source.handler},
    )


def context(source: Source) -> Iterator[tuple[str, SourceFile]]:
    """Yield the build context of a source: each file with its path in the context."""
    build_command = source.build_command
    modules = build_command.modules if build_command else None
    for file in source.files:
        if PurePosixPath(file.path).name not in _CREDENTIAL_FILES or not (source.build or modules):
            yield f"app/{file.path}", file
    steps = {_PYTHON_STAGE: source.python, _TOOLS_STAGE: source.build, _BUILD_STAGE: modules}
    for stage, step in steps.items():
        if step is None:
            continue
        for file in step.files(source.files):
            is_secret = (
                stage != _PYTHON_STAGE and PurePosixPath(file.path).name in _CREDENTIAL_FILES
            )
            # A step without `inputs` gets all other files from `app/`.
            if step.inputs is not None or is_secret or file in step.overrides:
                yield f"{stage}/{file.path}", file
    if build_command is not None:
        yield _BUILD_SCRIPT, in_memory(_BUILD_SCRIPT, os.fsencode(build_command.script()))


def _dockerfile(source: Source, runtime_tag: str) -> str:
    packages = []
    if source.packages:
        packages.append(f"RUN {APT_INSTALL.format(shlex.join(source.packages))}")
    earlier_stages: list[str] = []
    # The steps that the final stage and that of the build command share, and so run only once.
    installed = [*packages]
    if needed := INTERPRETERS.get(interpreter_of(source.command)):
        installed.append(f"RUN {_install_missing(needed)}")
    python = source.python
    source_dir = _source_directory(source)
    if python is not None and python.variables:
        install = f"{_CREATE_VENV} && {_python_command(python)}"
        venv_step = replace(python, command=install, programs={})
        stage = _separate_stage(source, venv_step, _PYTHON_STAGE)
        earlier_stages += [f"FROM {runtime_tag} AS {_PYTHON_STAGE}", *packages, *stage]
        installed += [
            f"COPY --from={_PYTHON_STAGE} {_VENV_DIR}/ {_VENV_DIR}/",
            f"ENV PATH={_VENV_DIR}/bin:$PATH",
        ]
    elif python is not None:
        if python.inputs is None:
            installed.append(f"COPY app/ {source_dir}/")
        elif python.inputs or python.overrides:
            installed.append(f"COPY {_PYTHON_STAGE}/ {source_dir}/")
        installed += _install_python(source, python)
    files = [f"COPY app/ {source_dir}/"]
    if source.build is not None:
        stage = _separate_stage(source, source.build, _TOOLS_STAGE)
        earlier_stages += [f"FROM {runtime_tag} AS {_TOOLS_STAGE}", *packages, *stage]
        earlier_stages.append(_remove_credentials(source_dir))
        files.insert(0, f"COPY --from={_TOOLS_STAGE} {source_dir}/ {source_dir}/")
    elif python is not None and python.inputs is None and not python.variables:
        files = []
    if source.build_command is not None:
        stage = _build_command_stage(source, source.build_command, files)
        earlier_stages += [f"FROM {runtime_tag} AS {_BUILD_STAGE}", *installed, *stage]
        files = [f"COPY --from={_BUILD_STAGE} {source_dir}/ {source_dir}/"]
    lines = [*earlier_stages, f"FROM {runtime_tag}", *installed, *files]
    if source.function_dir:  # link /app to the function's directory in the workspace
        function_dir = shlex.quote(f"{source_dir}/{source.function_dir}")
        lines += ["WORKDIR /", f"RUN rmdir /app && ln -s {function_dir} /app", "WORKDIR /app"]
    if source.handler_file:
        path = shlex.quote(f"{source_dir}/{source.handler_file}")
        lines.append(_check_handler(source.runtime, path))
    if source.check:
        lines.append(f"RUN cd /app && {source.check}")
    if source.needs_node:
        # The manager comes first, because a base image may have another version of Yarn.
        first, last = javascript_packages.MANAGER_PROGRAMS, javascript_packages.PROGRAMS
        lines.append(f"ENV PATH=/app/{first}:$PATH:/app/{last}")
    if variables := source.default_variables():
        lines.append("ENV " + " ".join(f"{name}={value}" for name, value in variables.items()))
    lines += [
        *handler_lines(source.handler),
        *port_lines(source.port),
        *command_lines(source.command),
    ]
    return join_lines(*lines, f"USER {UID}:{UID}")


def _build_command_stage(
    source: Source, build: BuildCommand, files: Sequence[str]
) -> Iterator[str]:
    """Yield the steps after Python's packages. `files` are those that copy the source."""
    source_dir = _source_directory(source)
    if source.build is not None and (install := _install_missing(source.build.programs)):
        yield f"RUN {install}"
    if build.modules is not None:
        yield from _separate_stage(source, build.modules, _BUILD_STAGE)
    yield from files
    if build.modules is not None and build.modules.overrides:  # `files` has restored the originals
        yield f"COPY {_BUILD_STAGE}/ {source_dir}/"
    yield f"COPY {_BUILD_SCRIPT} /tmp/"
    yield _workdir(f"{source_dir}/{build.step.directory}")
    certificates = _CERTIFICATES.format("NODE_EXTRA_CA_CERTS")
    # The build runs as root, and replicas don't.
    readable = f"find {source_dir} ! -type l ! -perm -004 -exec chmod a+rX {{}} +"
    yield f"RUN export {certificates} && sh /tmp/{_BUILD_SCRIPT} && {readable}"
    yield _remove_credentials(source_dir)


def _source_directory(source: Source) -> str:
    return "/workspace" if source.function_dir else "/app"


def _separate_stage(source: Source, step: Step, stage: str) -> Iterator[str]:
    source_dir = _source_directory(source)
    if install := _install_missing(step.programs):
        yield f"RUN {install}"
    yield from (f"ARG {name}" for name in step.variables)
    if step.inputs is None:
        yield f"COPY app/ {source_dir}/"
    if any(path.startswith(f"{stage}/") for path, _ in context(source)):
        yield f"COPY {stage}/ {source_dir}/"
    yield _workdir(f"{source_dir}/{step.directory}")
    yield f"RUN export {_CERTIFICATES.format('NODE_EXTRA_CA_CERTS')} && {step.command}"


def _remove_credentials(source_dir: str) -> str:
    """Return the last step of a stage whose entire directory the final image copies."""
    names = " -o ".join(f"-name {name} -delete" for name in _CREDENTIAL_FILES)
    return f"RUN find {source_dir} {names}"


def _install_python(source: Source, step: Step) -> list[str]:
    workdir = _workdir(f"{_source_directory(source)}/{step.directory}")
    return [workdir, f"RUN {_python_command(step)}", "WORKDIR /app"]


def _python_command(step: Step) -> str:
    command = _WITH_UV.format(step.command) if "uv" in step.programs else step.command
    return INSTALL_PACKAGES.format(command)


def _install_missing(programs: Mapping[str, str]) -> str:
    return " && ".join(
        f"{{ command -v {program} > /dev/null || {{ {APT_INSTALL.format(packages)}; }}; }}"
        for program, packages in programs.items()
        if packages
    )


def _workdir(directory: str) -> str:
    """Return a `WORKDIR` line, escaped so that Docker doesn't expand variables in it."""
    literal = re.sub(r"([$\\])", r"\\\1", directory)
    return f"WORKDIR {literal}".rstrip("/")


def _check_handler(runtime: Runtime, path: str) -> str:
    """Return a `RUN` line that checks only the handler's syntax. Other files may be templates."""
    if runtime == "node" and path.rstrip("'").endswith("ts"):
        return f"RUN {_CHECK_TYPESCRIPT} {path}"
    if runtime == "node":
        return f"RUN node --check {path}"
    return f"RUN {COMPILE} {path} && {{ {COMPILE} -q /app || true; }}"
