"""`funker versions`, `funker diff` and `funker rollback`: a function's version history."""

from __future__ import annotations

import contextlib
import shlex
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import typer

from funker.cli import exit_codes, options, output
from funker.cli.author import deploy_metadata
from funker.cli.canaries import warn_of_stranded_jobs
from funker.cli.commands.functions import warn_of_databases
from funker.cli.deploying.changes import format_value, shown
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, age, columns_of, render
from funker.cli.projects import project_of
from funker.cli.selection import name_of_directory, no_project_error
from funker.cli.session import Session, backend_of
from funker.protocol.errors import FunctionNotFound, FunkerError
lazy from funker.deploy.summary import describe_deployment

if TYPE_CHECKING:
    from funker.backends.base import Backend
    from funker.deploy.app_rollback import Plan
    from funker.project.reader import Project
    from funker.spec.versions import DeployInfo, Version

_COLUMNS = columns_of("version", "age", "by", "commit", "image", "note")
#: Maximum line length of the table, in characters.
_MAX_TABLE_WIDTH = 120


def versions(
    ctx: typer.Context,
    name: options.Function,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """List a function's versions, newest first.

    Each deploy that changes a function creates a version, and the last ten are kept, beside the
    last five aborted canaries. Scaling doesn't create one.
    """
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    history = backend_of(ctx).versions(name)
    from funker.spec.versions import rolled_back_numbers

    rolled_back = rolled_back_numbers(history)
    now = time.time()
    if output_format is Format.TABLE:
        rows = [
            _row(version, now=now, is_rolled_back=version.number in rolled_back)
            for version in history
        ]
        output.data(render(rows, output_format, columns=_COLUMNS, width=_MAX_TABLE_WIDTH))
        return
    items = [
        {**version.to_json(), "given_up": version.number in rolled_back} for version in history
    ]
    output.data(render(items, output_format, columns={}, key="number"))


def diff(
    ctx: typer.Context,
    name: options.Function,
    before: Annotated[
        int | None,
        typer.Argument(metavar="V1", help="A version. Default: the second newest."),
    ] = None,
    after: Annotated[
        int | None, typer.Argument(metavar="V2", help="Another version. Default: the newest.")
    ] = None,
    show_secrets: options.ShowSecrets = False,
) -> None:
    """Show the differences between two versions of a function."""
    history = backend_of(ctx).versions(name)
    from funker.deploy.deployer import diff_specs
    from funker.spec.versions import rollback_target

    new = rollback_target(name, history, after or (history[0].number if history else None))
    older = [version.number for version in history if version.number < new.number]
    old = rollback_target(name, history, before or (older[0] if older else None))
    assert old.spec is not None
    assert new.spec is not None
    differences = shown(diff_specs(old.spec, new.spec), show_secrets=show_secrets)
    for path, old_value, new_value in differences:
        output.data(f"{path}: {format_value(old_value)} → {format_value(new_value)}\n")


def rollback(
    ctx: typer.Context,
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="NAME",
            help="The function. Default: all that the last deploy of this project or app changed.",
            autocompletion=options.complete_functions,
        ),
    ] = None,
    version: Annotated[
        int | None,
        typer.Argument(
            metavar="VERSION", help="Default: the newest earlier version that wasn't rolled back."
        ),
    ] = None,
    *,
    file: options.ProjectFile = None,
    environment: options.ProjectEnvironment = None,
    message: options.Message = None,
    show_secrets: options.ShowSecrets = False,
) -> None:
    """Undo an app's last deploy, or roll back one function.

    The current version gets no new calls; they wait for a replica of the earlier one. If a function
    has a canary, only the canary is removed. A function that the deploy created is stopped. A
    rollback never widens access, and never changes a secret's value. Deploying a whole project
    doesn't bring back code that was rolled back.

    For an adopted service, this undoes your last change, like `docker service rollback`.
    """
    session: Session = ctx.obj
    # FUNKER_FILE alone doesn't change what a name means, because the project may not have it.
    needs_project = name is None or environment or _is_typed(ctx, "file")
    project = _project(session, file, environment) if needs_project else None
    command = ["funker", "rollback"]
    if project and project.context:  # the name alone would refer to another swarm
        command += ["--file", str(project.path), "--environment", environment or ""]
    run = _Rollback(session.backend(), deploy_metadata(message), shlex.join(command), show_secrets)
    if name is None:
        names = _app_functions(run.backend, project, environment)
        raise typer.Exit(run.undo_last_deploy(names))
    if project:
        name = project.select((name,))[0].name
    run.roll_back_function(name, version)


def _is_typed(ctx: typer.Context, option: str) -> bool:
    source = ctx.get_parameter_source(option)
    return source is not None and source.name == "COMMANDLINE"


def _project(session: Session, file: Path | None, environment: str | None) -> Project | None:
    """Return the project, if there is one, and select its Docker context."""
    found = project_of(file, environment)
    if found is None:
        if environment:
            raise no_project_error("--environment")
        return None
    project, _ = found
    session.prefer_context(project.context)
    return project


def _app_functions(backend: Backend, project: Project | None, environment: str | None) -> list[str]:
    """Return the deployed functions of the project, or else of the app in this directory."""
    from funker.deploy.ownership import NO_OWNER, owner_of
    from funker.deploy.workers.procfile_workers import other_workers
    from funker.spec.canary import is_canary

    hint = "Run this where you deployed, or name a function: `funker rollback NAME`."
    if project:
        declared = [function.name for function in project.functions]
    elif app := name_of_directory():
        declared = [app]
    else:
        raise UsageError("this directory has no project or app", hint=hint)
    deployed = backend.deployed()
    names = {name for name, spec in deployed.items() if project and project.scope.owns(spec)}
    if not environment:  # what was deployed without a project's file has no owner
        unowned = {name for name, spec in deployed.items() if owner_of(spec.labels) == NO_OWNER}
        names |= unowned.intersection(declared)
        names.update(*other_workers(backend, deployed, names))
    if not names:
        place = project.path if project else "this directory"
        raise FunctionNotFound(f"no function of {place} is deployed", hint=hint)
    return sorted(name for name in names if not is_canary(deployed[name].labels))


class _Rollback(NamedTuple):
    """Carries out `funker rollback`, and reports on it."""

    backend: Backend
    about: DeployInfo
    #: The beginning of the commands that messages suggest.
    command: str
    show_secrets: bool

    def undo_last_deploy(self, names: Sequence[str]) -> int:
        """Undo the last deploy of these functions, and return the exit code."""
        from funker.deploy import pending_deploys
        from funker.deploy.ownership import owner_of

        operations = self.backend.operations
        functions = self.backend.functions()
        deploys = [each for each in operations.unfinished().values() if each.kind == "deploy"]
        ids = {record.deploy_id for record in deploys if record.function in names}
        unfinished = {
            record.function: record.deploy_id
            for record in deploys
            if record.function in names or record.deploy_id in ids - {""}
        }
        for function in functions:  # its deploy was interrupted during the release command
            if function.name in names and function.is_stopped_for_update:
                unfinished.setdefault(function.name, "")
        plan, histories = self._plan(names, unfinished.values())
        with self._locked({*unfinished, *plan.targets, *plan.created}):
            if unfinished:  # that deploy may have got further until it was cancelled
                names = sorted({*names, *unfinished} & self.backend.deployed().keys())
                plan, histories = self._plan(names, unfinished.values())
            if plan.targets:  # a later deploy may have failed before it changed anything
                last = histories[min(plan.targets)][0]
                output.note(f"undoing the last change, from {age(time.time() - last.at)} ago")
            if code := self._apply(plan, is_single=len(histories) <= 1):
                return code
            kept = sorted(unfinished.keys() - {*plan.targets, *plan.created})
            stopped = [name for name in kept if operations.leftovers.is_stopped(name)]
            for name in stopped:  # first, because a worker waits for the command of its app
                operations.leftovers.clear_release(name)
            for name in stopped:
                operations.leftovers.recover(name)
                output.warn(f"a release command may have changed the data of {name}")
            for name in kept:
                output.note(f"{name} keeps its version, because the last deploy hadn't replaced it")
        # If the deploy has failed halfway, the app is no longer incomplete.
        owners = {owner_of(function.labels) for function in functions if function.name in names}
        for name, owner in pending_deploys.read(self.backend).items():
            if name in names or (owner.project and owner in owners):
                self.backend.clear_pending_deploy(name)
        return exit_codes.OK

    def _plan(
        self, names: Sequence[str], unfinished: Collection[str]
    ) -> tuple[Plan, dict[str, Sequence[Version]]]:
        """Return the plan, and the histories of the functions. Raises if a target can't run."""
        from funker.deploy import app_rollback, rollback

        histories = {name: self.backend.versions(name) for name in names}
        self._hide_values_of([version for history in histories.values() for version in history])
        plan = app_rollback.plan(histories, self.backend.functions(), unfinished)
        for target in plan.targets.values():
            spec = rollback.restorable(self.backend, target).spec
            assert spec is not None
            self.backend.preview(spec)  # raises if a secret is gone, for example
        return plan, histories

    @contextlib.contextmanager
    def _locked(self, names: Collection[str]) -> Iterator[None]:
        """Hold the operation records, and show the messages of taking and releasing them."""
        with contextlib.ExitStack() as display, contextlib.ExitStack() as records:
            with output.progress():
                records.enter_context(self.backend.operations.lock("rollback", *names))
            try:
                yield
            finally:
                display.enter_context(output.progress())

    def roll_back_function(self, name: str, number: int | None) -> None:
        from funker.backends.adopted_names import find_any
        from funker.deploy import app_rollback, rollback

        function = find_any(self.backend, name) if number is None else self.backend.find(name)
        name = function.name
        if function.adopted:
            is_version = self.backend.roll_back_adopted(name)
            output.data(f"{name}\n")
            if is_version:
                output.note(f"{name} returns to its previous version: see `docker service ps`")
            else:
                output.warn(f"{name} keeps its version, which your last change had left as it was")
            return
        history = self.backend.versions(name)
        functions = self.backend.functions()
        self._hide_values_of(history)
        if number is None and self._abort_canary(name):
            target = history[0]
        else:
            with output.progress():
                target = rollback.choose_target(self.backend, name, history, number)
            self._apply(app_rollback.Plan({name: target}), is_single=True)
        if newer := app_rollback.left_behind(function, history, target, functions):
            output.warn(
                f"the newer deploy still runs in {', '.join(newer)}. Without a name, "
                "`funker rollback` undoes the last deploy of a whole project or app"
            )

    def _apply(self, plan: Plan, *, is_single: bool) -> int:
        """Check all targets, then change the functions. Raises the error of a single function."""
        from funker.deploy import rollback

        backend, targets = self.backend, plan.targets
        for name, target in targets.items():
            rollback.check(backend, target, vacating={*targets, *plan.created} - {name})
        warn_of_databases(backend, [backend.find(name) for name in (*targets, *plan.created)])
        for name in plan.canaries:
            self._abort_canary(name)
        errors: dict[str, FunkerError] = {}
        for name, target in targets.items():
            try:
                self._restore(target)
            except FunkerError as error:
                if is_single:
                    raise
                output.fail(error)
                errors[name] = error
        if errors:  # a function that keeps its version may depend on the created ones
            output.warn(
                "the rollback is incomplete: the deploy still runs in "
                f"{', '.join([*errors, *plan.created])}. Fix the cause, and repeat the command"
            )
            return next(iter(errors.values())).exit_code
        for name, stopped in plan.created.items():
            with output.progress():
                # It keeps its URL: a new one would need a preflight, which broken code fails.
                backend.roll_back(rollback.restorable(backend, stopped), about=self.about)
            output.data(f"{name}\n")
            output.note(
                f"{name} stopped, because the deploy created it. "
                f"`{self.command} {name} {stopped.number}` starts it again"
            )
        return exit_codes.OK

    def _restore(self, target: Version) -> None:
        from funker.deploy import rollback
        from funker.deploy.rollback_spec import describe_kept

        restored = rollback.restorable(self.backend, target)
        assert restored.spec is not None
        kept = describe_kept(target, restored)
        with output.progress():
            deployment = rollback.roll_back(self.backend, target, self.about)
        for warning in deployment.warnings:
            output.warn(warning)
        output.data(f"{deployment.name}\n")
        output.note(
            f"{describe_deployment(deployment, restored.spec)}, as in version {target.number}"
        )
        _print_kept(deployment.name, kept)

    def _abort_canary(self, name: str) -> bool:
        """Return whether the function had a canary."""
        from funker.deploy import rollback
        from funker.deploy.rollback_spec import describe_withheld
        from funker.names.canaries import canary_of
        from funker.spec.access import Access

        specs = self.backend.deployed()  # while the canary still exists
        with output.progress():
            if not rollback.abort_canary(self.backend, name, self.about):
                return False
        output.data(f"{name}\n")
        output.note(f"{canary_of(name)} gets no more calls; {name} stays as it is")
        if name in specs and (access := self.backend.access(name)):
            _print_kept(name, describe_withheld(Access.of(specs[name]).beyond(access)))
        with output.progress():
            warn_of_stranded_jobs(self.backend, name, specs)
        return True

    def _hide_values_of(self, history: Sequence[Version]) -> None:
        """Mask the versions' hidden values in the messages that follow."""
        from funker.project import origins
        from funker.spec.export import export_settings

        specs = [version.spec for version in history if version.spec and not self.show_secrets]
        output.hide(
            value
            for spec in specs
            for value in origins.values_to_hide(
                origins.marked(export_settings(spec), spec), spec.name, {}
            )
        )


def _print_kept(name: str, notes: Sequence[str]) -> None:
    for note in notes:
        output.note(output.without_hidden(f"{name}: {note}. A deploy changes that"))


def _row(version: Version, *, now: float, is_rolled_back: bool) -> dict[str, Any]:
    notes = [version.about.message]
    if version.repeats:
        notes.insert(0, f"back to {version.repeats}")
    if is_rolled_back:
        notes.insert(0, "rolled back")
    spec = version.spec
    return {
        "version": version.number,
        "age": age(now - version.at),
        "by": version.about.by or None,
        "commit": version.about.commit or None,
        "image": "needs a later funker" if spec is None else spec.image_name or spec.image,
        "note": "; ".join(filter(None, notes)),
    }
