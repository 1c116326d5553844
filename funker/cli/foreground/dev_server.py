"""The loop of `funker dev`: reads the functions after each change, and deploys those that differ.

Once the loop runs, no mistake in a file ends it or stops a function: the last working version
keeps serving.
"""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, NoReturn

from funker.backends.errors import NameTaken, NoController, SourceChanged, Unsupported
from funker.backends.models import LogLine
from funker.cli import exit_codes, output
from funker.cli.foreground.function import Foreground, show_call
from funker.cli.foreground.group import FunctionGroup
from funker.cli.foreground.settings import free_suffix, on_this_machine, with_suffix
from funker.cli.foreground.usage import Usage
from funker.cli.foreground.watcher import Watcher, is_own_output
from funker.deploy.deployer import with_error_location
from funker.deploy.pipeline import open_source
from funker.images.source.reader import Source
from funker.progress_log import progress_handler, progress_prefix
from funker.project.contents import Content
from funker.project.reader import FILES, DesiredFunction
from funker.protocol.errors import FunkerError, RouterUnavailable
from funker.spec import FunctionConfig
from funker.spec.parse.text_files import recorded_reads
from funker.util.sqlite_files import JOURNAL_SUFFIXES, is_database
lazy from funker.deploy.order import HeldBack, in_deploy_order

#: Seconds between checks whether another command has removed or replaced a function.
_BACKEND_POLL_INTERVAL_S = 1.0
#: Matches the swap, lock and backup files of Vim and Emacs.
_EDITOR_FILES = re.compile(r"\..+\.sw[a-p]|\.#.+|#.+#|.+~")

Warn = Callable[[str], object]
ShowLog = Callable[[LogLine], None]
#: Returns the functions to run, given the paths that have changed. Raises `FunkerError`.
ReadFunctions = Callable[[Collection[Path], Warn], Sequence[DesiredFunction]]


class _Inputs(NamedTuple):
    """Everything from which a version of a function is made."""

    config: FunctionConfig
    source: Source
    #: The contents of the secrets and configs that the project defines, and of the Dockerfile.
    contents: list[bytes]


class DevServer:
    """Runs functions, and keeps them in step with their files."""

    def __init__(self, read_functions: ReadFunctions, *, show_log: ShowLog, ignored: Path) -> None:
        """Read the functions and their sources. Raises `FunkerError`.

        `ignored` is the directory with the functions' data, which may be inside a source.
        """
        self._ignored = ignored
        self._show_log = show_log
        self._read_functions = read_functions
        self._watcher = Watcher()
        self._shown_warnings: set[str] = set()
        self._has_started = False
        self._has_controller = True
        #: The settings files that were read, or that would be if they existed.
        self._settings_files: set[Path] = set()
        #: The error in the settings files that was last shown. Empty while they are valid.
        self._settings_error = ""
        #: The suffix of the names. Empty unless the functions run beside deployed ones.
        self._suffix = ""
        #: By function, the inputs of the last attempt to deploy it, or why they can't be read.
        self._attempts: dict[str, _Inputs | str] = {}
        #: The names of functions that another command has removed, perhaps to deploy its own.
        self._vacated: set[str] = set()
        self._functions: Sequence[DesiredFunction] = ()
        self._functions = self._read_settings(())
        for function in self._functions:
            _read_inputs(function, self._warn_once, self._ignored)
        self._track()

    def serve(self, group: FunctionGroup, usage: Usage) -> NoReturn:
        """Run until interrupted. Raises errors that no edit can fix."""
        self._update(group, usage, ())
        self._has_started = True
        usage.show_dashboard()
        next_backend_check = 0.0
        for changed in self._watcher.changes():
            if changed:
                self._reload(group, usage, changed)
            elif time.monotonic() > next_backend_check:
                next_backend_check = time.monotonic() + _BACKEND_POLL_INTERVAL_S
                self._follow_other_commands(group, usage)
        raise AssertionError("the watcher never ends")

    def _follow_other_commands(self, group: FunctionGroup, usage: Usage) -> None:
        """React to `funker down`, `rm`, and a deploy under the name of one of the functions."""
        had_controller = self._has_controller
        self._has_controller = group.target.backend.has_controller()
        if had_controller and not self._has_controller:
            if group.target.private:
                raise NoController("the controller has exited", hint="Start `funker dev` again.")
            output.warn("no controller is up, so calls fail. `funker up` starts one")
        deployed = group.target.backend.deployed()
        for name, function in [*group.functions.items()]:
            if function.is_serving and name not in deployed:
                output.note(f"another command has removed {name}; it starts again after a change")
                group.remove([name])
                self._vacated.add(name)
        if _can_run_beside(group) and group.others().keys() & {*group.functions, *self._vacated}:
            self._update(group, usage, ())

    def _reload(self, group: FunctionGroup, usage: Usage, changed: Collection[Path]) -> None:
        was_broken = bool(self._settings_error)
        try:
            self._functions = self._read_settings(changed)
            self._settings_error = ""
        except FunkerError as error:
            if error.message != self._settings_error:
                output.fail(error)
                output.note("the last valid settings stay in effect; waiting for a change")
            self._settings_error = error.message
        edited = sorted(path.name for path in self._settings_files.intersection(changed))
        if not self._update(group, usage, changed) and edited and not self._settings_error:
            state = "is valid again" if was_broken else "has changed"
            output.note(f"{edited[0]} {state}; no function needs a restart")

    def _read_settings(self, changed: Collection[Path]) -> Sequence[DesiredFunction]:
        with recorded_reads() as paths:
            try:
                return self._read_functions(changed, self._warn_once)
            finally:
                files = {path.absolute() for path in paths}
                dotenv_files = {file.with_name(".env") for file in files if file.name in FILES}
                self._settings_files |= files | dotenv_files
                self._track()

    def _track(self) -> None:
        """Watch everything that the functions are made from."""
        roots = {_root_of(function) for function in self._functions}
        directories = {root for root in roots if not root.is_file()}
        files = {path for function in self._functions for path in self._extra_files(function)}
        self._watcher.track(
            directories=directories, files=self._settings_files | files | (roots - directories)
        )

    def _extra_files(self, function: DesiredFunction) -> set[Path]:
        """Return the function's inputs outside of its source, such as local packages."""
        files = {content.file for content in _contents_of(function)}
        inputs = self._attempts.get(with_suffix(function.name, self._suffix))
        if isinstance(inputs, _Inputs):
            files |= {file.location for file in inputs.source.files}
            files.add(inputs.source.dockerfile_path)
        root = _root_of(function)
        paths = (file.absolute() for file in files if file is not None)
        return {path for path in paths if not path.is_relative_to(root)}

    def _update(self, group: FunctionGroup, usage: Usage, changed: Collection[Path]) -> bool:
        """Deploy and remove functions as needed. Return whether there was anything to do."""
        functions = self._placed(group)
        for name in self._vacated:
            self._attempts.pop(name, None)
        self._vacated.clear()
        changed = [path for path in changed if not _is_data(path)]
        touched = {
            placed.name
            for function, placed in zip(self._functions, functions, strict=True)
            if _is_touched({_root_of(function), *self._extra_files(function)}, changed)
        }
        before = dict(self._attempts)
        due = [
            (function, inputs.source)
            for function in functions
            if (inputs := self._new_inputs(function, is_touched=function.name in touched))
        ]
        self._track()
        names = {function.name for function in functions}
        # A file that is being edited may describe other functions, which can't be read.
        is_readable = all(isinstance(self._attempts[name], _Inputs) for name in names)
        others = group.others()
        gone = [name for name in group.functions.keys() - names if is_readable or name in others]
        group.remove(gone)  # first, because they may hold addresses
        for name in gone:
            self._attempts.pop(name, None)
            if name not in others:
                output.note(f"{name} is removed")
        for name in _deploy_all(
            group, usage, due, self._show_log, is_first_start=not self._has_started
        ):
            del self._attempts[name]
        return bool(due) or self._attempts != before

    def _placed(self, group: FunctionGroup) -> Sequence[DesiredFunction]:
        """Return the functions with names and addresses that are free on the backend."""
        if not _can_run_beside(group):
            return self._functions
        others = group.others()
        suffix = free_suffix(self._functions, others, self._suffix)
        if suffix != self._suffix:
            names = ", ".join(with_suffix(function.name, suffix) for function in self._functions)
            output.note(f"running beside the deployed functions, as {names}")
            self._suffix = suffix
        return on_this_machine(self._functions, suffix, others, self._warn_once)

    def _new_inputs(self, function: DesiredFunction, *, is_touched: bool) -> _Inputs | None:
        """Return the function's inputs if they differ from those of the last attempt."""
        last = self._attempts.get(function.name)
        source = None
        if isinstance(last, _Inputs) and last.config == function.config and not is_touched:
            source = last.source
        try:
            inputs = _read_inputs(function, self._warn_once, self._ignored, source)
        except FunkerError as error:
            if error.message != last:
                output.fail(error)
            self._attempts[function.name] = error.message
            return None
        self._attempts[function.name] = inputs
        return None if inputs == last else inputs

    def _warn_once(self, warning: str) -> None:
        if warning not in self._shown_warnings:
            self._shown_warnings.add(warning)
            output.warn(warning)


def _can_run_beside(group: FunctionGroup) -> bool:
    """On a swarm, a copy would get the volumes and secrets of a function in production."""
    return group.target.is_on_this_machine


def _root_of(function: DesiredFunction) -> Path:
    return Path(str(function.config.source)).absolute()


def _is_touched(inputs: set[Path], changed: Collection[Path]) -> bool:
    return any(path in inputs or not inputs.isdisjoint(path.parents) for path in changed)


def _contents_of(function: DesiredFunction) -> list[Content]:
    config = function.config
    keys = [("secret", file.source) for file in config.secrets]
    keys += [("config", file.source) for file in config.configs]
    return [function.contents[key] for key in keys if key in function.contents]


def _read_inputs(
    function: DesiredFunction, warn: Warn, ignored: Path, source: Source | None = None
) -> _Inputs:
    """Read a function's inputs. `source` is reused if it is given. Raises `FunkerError`."""
    if source is None:
        with (
            with_error_location(function),
            progress_prefix(function.name),
            progress_handler(output.note, warn=warn),
        ):
            source = open_source(function.config, other_secrets=function.project_secrets)
        files = tuple(
            file
            for file in source.files
            if not (
                _is_transient(file.location) or file.location.absolute().is_relative_to(ignored)
            )
        )
        source = replace(source, files=files)
    contents = [content.read() for content in _contents_of(function)]
    if source.has_custom_dockerfile:
        contents.append(source.dockerfile().encode())
    return _Inputs(function.config, source, contents)


def _is_data(path: Path) -> bool:
    """Whether the app itself may have changed the file. Each reload would cause the next."""
    suffixes = (*JOURNAL_SUFFIXES, ".db", ".sqlite", ".sqlite3")  # a new database is empty at first
    return path.name.endswith(suffixes) or (path.is_file() and is_database(str(path)))


def _is_transient(path: Path) -> bool:
    return _EDITOR_FILES.fullmatch(path.name) is not None or is_own_output(path)


def _deploy_all(
    group: FunctionGroup,
    usage: Usage,
    due: Sequence[tuple[DesiredFunction, Source]],
    show_log: ShowLog,
    *,
    is_first_start: bool,
) -> list[str]:
    """Deploy the functions in parallel, and report each result. Raises what no edit can fix.

    Returns the names of those to try again after the next change: their source has changed while it
    was copied, or they were held back.
    """
    was_up = {name for name, function in group.functions.items() if function.is_serving}
    for desired, _ in due:
        if desired.name not in group.functions:
            _show_calls(group.add(desired.name))

    functions = [desired for desired, _ in due]
    sources = {desired.name: source for desired, source in due}

    def deploy(desired: DesiredFunction) -> FunkerError | None:
        try:
            group.functions[desired.name].deploy(desired, sources[desired.name], show=show_log)
        except FunkerError as error:
            return error
        return None

    if not due:
        return []
    with output.progress():
        results = in_deploy_order(functions, deploy)
    for desired, error in results:
        if error is None:
            usage.show_function(desired.name, sources[desired.name], was_up=desired.name in was_up)
        elif isinstance(error, HeldBack):
            output.note(error.message)
        elif isinstance(error, SourceChanged):
            output.note(f"{error.message}; starting over")
        elif isinstance(error, NoController) or (is_first_start and not _is_fixable(error)):
            raise _located(desired, error)
        else:
            _report_failure(desired, error, is_serving=desired.name in was_up)
    return [
        desired.name for desired, error in results if isinstance(error, SourceChanged | HeldBack)
    ]


def _is_fixable(error: FunkerError) -> bool:
    is_in_files = error.exit_code in (exit_codes.USAGE, exit_codes.FUNCTION_FAILED)
    return is_in_files and not isinstance(error, Unsupported | NameTaken)


def _located(desired: DesiredFunction, error: FunkerError) -> FunkerError:
    try:
        with with_error_location(desired):
            raise error
    except FunkerError as located:
        return located


def _report_failure(desired: DesiredFunction, error: FunkerError, *, is_serving: bool) -> None:
    output.fail(_located(desired, error))
    state = "the last working version keeps serving" if is_serving else "no version is serving yet"
    output.note(f"{desired.name}: {state}; waiting for a change")


def _show_calls(function: Foreground) -> None:
    """Print finished calls from a background thread, since deploys block the main thread."""

    def show() -> None:
        while not function.is_stopping:
            try:
                for record in function.calls():
                    show_call(record)
            except NoController, RouterUnavailable:  # the main loop reports it
                time.sleep(_BACKEND_POLL_INTERVAL_S)
            except FunkerError as error:
                if not function.is_stopping:
                    output.warn(f"calls aren't shown: {error.message}")
                return

    threading.Thread(target=show, name="calls", daemon=True).start()
