"""Reads a function's source, a directory or a single file."""

from __future__ import annotations

import difflib
import json
import os
import re
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from funker.images.errors import SourceError
from funker.images.files.dockerignore import DOCKERIGNORE, ignore_file_of
from funker.images.files.left_out import Context, is_private
from funker.images.files.secret_files import REGISTRY_CONFIGS
from funker.images.files.selection import (
    SourceFile,
    describe,
    generated,
    select_files,
    text_of,
    without_ignored,
)
from funker.images.languages import programs, python_packages, recipe, static_site
from funker.images.languages.build_command import BuildCommand, missing_inputs
from funker.images.languages.build_step import Step, Tree, is_within, join
from funker.images.languages.javascript_packages import MODULES
from funker.images.languages.language_versions import DEFAULT_BASE, DEFAULT_NODE_IMAGE
from funker.images.languages.requested_versions import (
    NODE_JS,
    PYTHON,
    RequestedVersion,
    node_request,
    python_request,
    required_python,
)
from funker.images.source.build_inputs import (
    located,
    path_of,
    without_secrets,
)
from funker.images.source.entrypoint import (
    DEFAULT_HANDLER,
    SUFFIXES,
    Entry,
    Runtime,
    check_handler,
    check_runtime,
    find_entry,
    parse_command,
    subscriptions,
)
from funker.images.source.typed_usage import uses_typed
from funker.images.source.workspaces import find_external_files
from funker.spec.parse.build_options import IN_SOURCE, NO_OPTIONS, BuildOptions
from funker.spec.parse.text_files import TextError, decoded_leniently
from funker.spec.parse.values import check_name

#: The maximum length of a shebang (`#!`) line on Linux.
_MAX_SHEBANG_BYTES = 256
#: The wording depends on Python's version.
_ENCODING_ERRORS = ("'utf-8' codec", "Non-UTF-8", "null bytes")
_ENCODING_HINT = "Save the file as UTF-8."
#: Matches a Debian package as apt takes it: `NAME[:ARCH][=VERSION|/RELEASE]`.
_PACKAGE = re.compile(r"[a-z0-9][a-z0-9+.\-]+(?::[a-z0-9]+)?(?:[=/][A-Za-z0-9.+:~\-]+)?")


@dataclass(frozen=True)
class Source:
    """A function's source files and build steps. Paths are relative to the root of the tree."""

    location: Path  # as the user wrote it, for messages
    name: str
    handler: str  # `module:callable`
    handler_file: str | None  # None for a program, or if the image provides the handler
    files: tuple[SourceFile, ...]  # sorted by path
    function_dir: str = ""  # the function's directory in the tree; empty if it is the root
    packages: tuple[str, ...] = ()  # Debian packages
    python: Step | None = None  # installs Python packages
    build: Step | None = None  # installs other packages or builds a program, in the tree itself
    build_command: BuildCommand | None = None  # runs after both
    needs_node: bool = False
    requested_versions: tuple[RequestedVersion, ...] = ()  # of the languages that it uses
    warnings: tuple[str, ...] = ()  # about files that are ignored, or shouldn't be copied
    check: str = ""  # a shell command that finds syntax errors in the program
    dockerfile_path: Path | None = None  # of a custom Dockerfile, which may be outside the tree
    options: BuildOptions = NO_OPTIONS
    runtime: Runtime = "python"
    command: tuple[str, ...] = ()  # for the `exec` runtime; empty if the Dockerfile sets it
    port: int | None = None  # set for a web server
    is_background_worker: bool = False
    is_for_development: bool = False  # under `funker dev` or `run`
    variables: Mapping[str, str] = field(default_factory=dict)  # that its command needs
    commit: str = ""  # set if the source was fetched from git
    subject: str = ""  # of that commit
    #: Reads the source as if it had no Dockerfile, for a backend that builds no images.
    without_dockerfile: Callable[[], Source] | None = field(default=None, compare=False, repr=False)

    @property
    def has_custom_dockerfile(self) -> bool:
        return self.dockerfile_path is not None

    @property
    def default_base(self) -> str:
        """The image to build on without `--base`."""
        return self._requested_image(PYTHON) or DEFAULT_BASE

    @property
    def node_image(self) -> str:
        """The image that provides Node.js if the base image has none."""
        return self._requested_image(NODE_JS) or DEFAULT_NODE_IMAGE

    def _requested_image(self, language: str) -> str:
        images = (each.image() for each in self.requested_versions if each.language == language)
        return "" if self.has_custom_dockerfile else next(images, "")

    def default_variables(self) -> dict[str, str]:
        """Return the variables that the image sets. The function's own override them."""
        if self.has_custom_dockerfile:
            return {}
        variables = {**self.variables}
        if self.needs_node and not self.is_for_development:
            variables["NODE_ENV"] = "production"
        if self.port is not None or self.is_background_worker:
            variables["WEB_CONCURRENCY"] = "1"  # an app scales by replicas
        return variables

    def hashed_files(self) -> list[list[object]]:
        """Return what a hash of the source covers of each file, sorted by path."""
        return [[file.path, file.kind, file.executable, file.digest] for file in self.files]

    def dockerfile(self) -> str:
        """Return the text of the custom Dockerfile. Raises `SourceError`."""
        assert self.dockerfile_path is not None
        return text_of(self.dockerfile_path)

    def context_files(self) -> list[SourceFile]:
        """Return the files that a custom Dockerfile can copy."""
        return without_ignored(self.files, ignore_file_of(self.location, self.dockerfile_path))

    def subscriptions(self) -> list[str]:
        """Return the event patterns that the handler's module subscribes to with decorators."""
        if self.runtime != "python":
            return []
        return [
            pattern
            for file in self.files
            if file.path == self.handler_file and file.kind == "file"
            for pattern in subscriptions(file.read())
        ]


def read_source(
    path: Path | str,
    *,
    name: str | None = None,
    handler: str | None = None,
    runtime: str | None = None,
    command: str | None = None,
    within: Path | None = None,
    options: BuildOptions = NO_OPTIONS,
) -> Source:
    """Read a directory with a handler or a Dockerfile, or a single file.

    The entry point is detected from the files (see `entrypoint`), unless `handler`, `runtime` or
    `command` sets it. Workspace files and local packages are included (see `workspaces`), but
    nothing outside of `within`, which is a copy of a commit or a snapshot. Without a Dockerfile,
    some files are left out (see `left_out`). Raises `SourceError`, or `SpecError` for an invalid
    name.
    """
    location = Path(path)
    secrets = tuple(located(secret, location) for secret in options.secrets)
    hidden = (*secrets, *(located(secret, location) for secret in options.other_secrets))
    if options.static:
        command = json.dumps(static_site.command(options.static, options.static_fallback))
    if location.is_file():
        if options.static:
            hint = "Give the directory that contains the site."
            raise SourceError(f"--static needs a directory, and {location} is a file", hint=hint)
        if options.dockerfile:
            raise SourceError(
                f"--dockerfile needs a directory as its context, and {location} is a file",
                hint="Give the directory with the files that the Dockerfile copies.",
            )
        entry, files = _read_file(location, handler=handler, runtime=runtime, command=command)
        source = _source(location, name, entry, Tree({file.path: file for file in files}), options)
        return _with_options(source, options)
    if not location.is_dir():
        raise _missing(location)
    name = check_name(name or name_of(location))

    def read_directory(dockerfile: Path | None, ignore_file: Path, *, may_detect: bool) -> Source:
        with read_errors():
            own = location / "Dockerfile"
            is_detected = may_detect and os.path.lexists(own) and not own.is_dir()
            context = Context.COMMITTED if within else Context.WORKING_TREE
            if dockerfile or is_detected:
                context = Context.DOCKER
            named = static_site.directories(location, options.static)
            files = select_files(location, context=context, named=named, ignore_file=ignore_file)
            files = without_secrets(files, hidden)
            paths = {file.path: file.executable for file in files if file.kind != "directory"}
            if dockerfile is not None:
                paths["Dockerfile"] = False  # the image may provide the entry point
            elif is_detected:
                dockerfile = own
            elif options.command and runtime in ("python", "node"):
                paths["Dockerfile"] = False  # and so may the build command
            entry = find_entry(location, paths, handler=handler, runtime=runtime, command=command)
            if dockerfile is not None:
                return _with_dockerfile(location, name, entry, files, options, dockerfile)
            # Only a build of a custom Dockerfile needs .dockerignore itself.
            files = tuple(file for file in files if file.path != DOCKERIGNORE)
            if entry.runtime == "python":
                files = _with_inline_requirements(files, entry.file)
            notices: tuple[str, ...] = ()
            if options.static:
                files, notices = static_site.select(location, files, options)
            if options.command:
                notices += missing_inputs(location, files)
            external = find_external_files(location, within=within, for_build=bool(options.command))
            tree = external.tree(files, context)
            source = _source(location, name, entry, tree, options, external.packages, context)
            return replace(
                source,
                files=without_secrets(source.files, hidden),
                warnings=(*source.warnings, *notices),
            )

    with read_errors():
        dockerfile = _named_dockerfile(options.dockerfile, location, within)
        ignore_file = ignore_file_of(location, dockerfile)
    source = read_directory(dockerfile, ignore_file, may_detect=not options.static)
    if source.has_custom_dockerfile and source.command:
        read_again = partial(read_directory, None, ignore_file, may_detect=False)
        source = replace(source, without_dockerfile=read_again)
    return _with_options(source, replace(options, secrets=secrets, other_secrets=()))


@contextmanager
def read_errors() -> Iterator[None]:
    """Translate the errors of reading a source's files into `SourceError`."""
    try:
        yield
    except OSError as exc:
        raise SourceError(f"can't read {exc.filename}: {exc.strerror}") from exc
    except TextError as exc:
        raise SourceError(exc.message, hint=exc.hint) from exc


def _named_dockerfile(text: str, context: Path, within: Path | None) -> Path | None:
    """Return the Dockerfile that the option names, if it is set.

    In a repository, which is at `within`, the path is relative to the context.
    """
    if not text:
        return None
    written = text.removeprefix(IN_SOURCE)
    is_in_source = within is not None or written != text
    path = path_of(IN_SOURCE + written if is_in_source else written, context)
    for file in (path, Path(f"{path}{DOCKERIGNORE}")):
        if within and not Path(os.path.realpath(file)).is_relative_to(os.path.realpath(within)):
            raise SourceError(
                f"--dockerfile: {written} leads out of the repository",
                hint=f"Write its path relative to {context}.",
            )
    if path.is_file():
        return path
    start = f"the source, {context}" if is_in_source else "the current directory"
    hint = f"Write its path relative to {start}."
    if (path / "Dockerfile").is_file():
        hint = f"Did you mean {Path(written, 'Dockerfile')}?"
    elif not is_in_source and (context / written).is_file():
        hint = f"Did you mean {context / written}?"
    raise SourceError(f"--dockerfile: no such file: {path}", hint=hint)


def _with_options(source: Source, options: BuildOptions) -> Source:
    """Add the options. Without a Dockerfile, only `pull` applies, and the others are refused."""
    if source.has_custom_dockerfile:
        return replace(source, options=replace(options, dockerfile=""))
    if flags := ", ".join(replace(options, pull=False).flags()):
        raise SourceError(
            f"{flags} has no effect, because {source.name} has no Dockerfile",
            hint="Leave it out. In a project, give it only to the functions with a Dockerfile.",
        )
    return replace(source, options=BuildOptions(pull=options.pull))


def _with_dockerfile(
    location: Path,
    name: str | None,
    entry: Entry,
    files: tuple[SourceFile, ...],
    options: BuildOptions,
    dockerfile: Path,
) -> Source:
    """Create the `Source` of a Dockerfile, whose own steps install the packages."""
    is_node = programs.interpreter_of(entry.command) in programs.JAVASCRIPT
    # A handler keeps its steps, because the local backend runs it without building the Dockerfile.
    steps = recipe.Recipe(command=entry.command, needs_node=is_node) if entry.command else None
    tree = Tree({file.path: file for file in files})
    source = _source(location, name, entry, tree, options, steps=steps)
    return replace(source, dockerfile_path=dockerfile, build=None)


def _source(
    location: Path,
    name: str | None,
    entry: Entry,
    tree: Tree,
    options: BuildOptions,
    local: Sequence[str] = (),
    context: Context = Context.DOCKER,
    *,
    steps: recipe.Recipe | None = None,
) -> Source:
    """Create a `Source` with the build steps for its manifests. `local` has local package paths."""
    steps = steps or recipe.plan(
        tree, local, runtime=entry.runtime, command=entry.command, options=options
    )
    files = tuple(file for file in tree.files.values() if not is_within(file.path, steps.replaced))
    if context is Context.WORKING_TREE and not _installs_modules(steps):
        files = tuple(file for file in files if not _is_private_registry_config(file))
    python = steps.python
    if entry.runtime == "python" and _uses_typed(tree):
        python = python_packages.with_requirements(python, python_packages.PYDANTIC)
    packages_file = tree.function_path("packages.txt")
    return Source(
        location=location,
        name=check_name(name or name_of(location)),
        handler=entry.handler,
        handler_file=entry.file and tree.function_path(entry.file),
        files=files,
        function_dir=tree.function_dir,
        packages=parse_packages(tree.text(packages_file), where=str(location / "packages.txt")),
        python=python,
        build=steps.build,
        build_command=steps.build_command,
        needs_node=steps.needs_node,
        requested_versions=_requested_versions(tree, entry, steps),
        warnings=steps.warnings,
        variables=steps.variables,
        check=steps.check,
        runtime=entry.runtime,
        command=steps.command,
    )


def _installs_modules(steps: recipe.Recipe) -> bool:
    modules = steps.build_command.modules if steps.build_command else steps.build
    return modules is not None and modules.output_dir == MODULES


def _is_private_registry_config(file: SourceFile) -> bool:
    is_confirmed = file.origin and file.origin.is_confirmed
    return file.location.name in REGISTRY_CONFIGS and not is_confirmed and is_private(file.location)


def _requested_versions(
    tree: Tree, entry: Entry, steps: recipe.Recipe
) -> tuple[RequestedVersion, ...]:
    def read(name: str) -> str:
        file = tree.files.get(tree.function_path(name))
        return decoded_leniently(file.read()) if file and file.kind == "file" else ""

    starts_python = programs.interpreter_of(steps.command).startswith("python")
    has_python = bool(entry.runtime == "python" or starts_python or steps.python)
    uses_python = has_python and not static_site.is_server(steps.command)
    file = python_packages.PROJECT
    required = required_python(read(file))
    if entry.file and (
        inline := required_python(python_packages.script_metadata(read(entry.file)))
    ):
        file, required = entry.file, inline
    python = python_request(read, RequestedVersion(PYTHON, required, file)) if uses_python else None
    node = node_request(read) if steps.needs_node else None
    return (*filter(None, (python, node)),)


def _uses_typed(tree: Tree) -> bool:
    return any(
        path.endswith(".py") and file.kind == "file" and uses_typed(file.read())
        for path, file in tree.files.items()
    )


def name_of(location: Path) -> str:
    """Return the default name of a function."""
    return location.resolve().name if location.is_dir() else location.stem


def parse_packages(text: str, *, where: str) -> tuple[str, ...]:
    """Return the Debian packages in a packages.txt. `#` starts a comment."""
    packages: list[str] = []
    for number, line in enumerate(text.splitlines(), start=1):
        for word in line.partition("#")[0].split():
            if not _PACKAGE.fullmatch(word):
                raise SourceError(
                    f'{where}:{number}: "{word}" is not the name of a Debian package',
                    hint="Write names like `ffmpeg`, or `ffmpeg=7:5.1.6-0+deb12u1` for a version.",
                )
            packages.append(word)
    return tuple(packages)


def check_syntax(source: Source) -> None:
    """Raise `SourceError` for invalid Python in the handler's file, or CRLF in an `exec` script.

    This interpreter compiles the Python, so newer syntax fails. Other runtimes aren't checked.
    """
    if source.runtime == "exec":
        _check_line_ends(source)
    if source.runtime != "python":
        return
    handler = next((file for file in source.files if file.path == source.handler_file), None)
    if handler is None:
        return
    # Report the path that the user knows, so that an editor can open it.
    display_path = source.location if source.location.is_file() else source.location / handler.path
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # an invalid escape in a string is only a warning
            compile(handler.read(), str(display_path), "exec", dont_inherit=True)
    except SyntaxError as exc:
        position = f"{display_path}:{exc.lineno}:{exc.offset}" if exc.lineno else str(display_path)
        line = f"\n    {exc.text.strip()}" if exc.text else ""
        is_encoding = any(text in exc.msg for text in _ENCODING_ERRORS)
        hint = _ENCODING_HINT if is_encoding else ""
        raise SourceError(f"{position}: {exc.msg}{line}", hint=hint) from exc
    except UnicodeEncodeError as exc:  # Python can't import such a module either
        problem = f"{display_path}: a docstring has a lone surrogate, {exc.object[exc.start]!a}"
        raise SourceError(problem, hint="Remove it, or make the docstring a raw string.") from exc


def _check_line_ends(source: Source) -> None:
    """Raise `SourceError` for a script that Windows line endings break."""
    command_paths = {join(source.function_dir, word.removeprefix("./")) for word in source.command}
    for file in source.files:
        if file.path not in command_paths or file.kind != "file":
            continue
        with file.open() as content:  # a program may be large
            first_line = content.readline(_MAX_SHEBANG_BYTES).removesuffix(b"\n")
        is_broken = first_line.startswith(b"#!") and first_line.endswith(b"\r")
        if is_broken or (file.path.endswith(".sh") and b"\r\n" in file.read()):
            reason = "shells can't read it"
            if is_broken:
                program = first_line[2:].strip().decode(errors="replace")
                reason = f"the system would look for the interpreter {program}\\r"
            raise SourceError(
                f"{file.location}:1: the line has a Windows line ending, and {reason}",
                hint="Save the file with Unix line endings (LF).",
            )


def _with_inline_requirements(
    files: tuple[SourceFile, ...], handler: str | None
) -> tuple[SourceFile, ...]:
    file = next((file for file in files if file.path == handler and file.kind == "file"), None)
    requirements = () if file is None else _dependencies(file, file.location)
    if file is None or not requirements:
        return files
    existing = next(
        (candidate for candidate in files if candidate.path == python_packages.REQUIREMENTS), None
    )
    text = python_packages.merged(existing.text() if existing else "", requirements)
    merged = generated(python_packages.REQUIREMENTS, text, file)
    return tuple(sorted([*(set(files) - {existing}), merged], key=lambda entry: entry.path))


def _dependencies(file: SourceFile, display_path: Path) -> tuple[str, ...]:
    """Return the requirements in a Python file's PEP 723 block. Raises `SourceError`."""
    text = decoded_leniently(file.read())  # the compiler reports wrong encodings
    try:
        return python_packages.dependencies(text)
    except ValueError as exc:
        raise SourceError(
            f"{display_path}: {exc}",
            hint='Write `# dependencies = ["pillow==11.0"]` between `# /// script` and `# ///`.',
        ) from exc


def _read_file(
    location: Path, *, handler: str | None, runtime: str | None, command: str | None
) -> tuple[Entry, tuple[SourceFile, ...]]:
    chosen_runtime = check_runtime(runtime, command)
    if command is None:
        for language in ("python", "node"):
            if location.suffix in SUFFIXES[language] and chosen_runtime in (None, language):
                return _read_module(location, language, handler)
    if chosen_runtime not in (None, "exec"):
        raise _missing(location)
    file = _source_file(location, location.name)
    words = None if command is None else parse_command(command)
    if words is None and file.executable:
        words = (f"./{location.name}",)
    if words is None:  # a script without a `#!` line
        words = programs.program_of(location.name)
        if not words:
            raise _missing(location)
    return Entry("exec", DEFAULT_HANDLER, command=words), (file,)


def _read_module(
    location: Path, language: Runtime, handler: str | None
) -> tuple[Entry, tuple[SourceFile, ...]]:
    """Use a single file as the module `handler`.

    The file is renamed because its name may shadow a library (`json.py`), or not be an identifier
    (`my-job.py`).
    """
    module, _, callable_name = (handler or DEFAULT_HANDLER).rpartition(":")
    if language == "python" and handler is not None and module not in ("", location.stem):
        raise SourceError(
            f"{location}: the handler {handler} is in another module",
            hint=f"Give the directory, or a handler of this file: {location.stem}:handle.",
        )
    check_handler(f"handler:{callable_name}")
    file = _source_file(location, f"handler{location.suffix}")
    files = _with_inline_requirements((file,), file.path) if language == "python" else (file,)
    return Entry(language, f"handler:{callable_name}", file.path), files


def _source_file(location: Path, path: str) -> SourceFile:
    try:
        file = describe(location.resolve(), path)
    except OSError as exc:
        raise SourceError(f"can't read {location}: {exc.strerror}") from exc
    assert file is not None  # a link was resolved to a regular file
    return file


def _missing(location: Path) -> SourceError:
    if location.is_file():
        return SourceError(
            f"{location} is neither a directory nor a Python file nor executable",
            hint="Give the function's directory, a file whose name ends in .py, or a program "
            f"(chmod +x {location}).",
        )
    parent = location.parent
    siblings = [entry.name for entry in parent.iterdir()] if parent.is_dir() else []
    close = difflib.get_close_matches(location.name, siblings, n=1)
    hint = "Give a directory, a file or a git address."
    if close:
        hint = f"Did you mean {parent / close[0]}?"
    kind = "file" if location.suffix else "directory"
    return SourceError(f"no such {kind}: {location}", hint=hint)
