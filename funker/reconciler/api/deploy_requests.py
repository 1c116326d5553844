"""The requests of `funker.fleet` that deploy functions and previews."""

from __future__ import annotations

import threading
import time
from dataclasses import replace
from typing import Any, ClassVar

from pydantic import Field

from funker.backends.route_conflicts import require_free_address
from funker.deploy import deployed_environment, events
from funker.project.built import Built
from funker.project.scope import ProjectScope
from funker.project.set_by import SetBy
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import FLEET
from funker.reconciler.api.context import FleetContext, FleetRequest
from funker.reconciler.api.deploy_log import DeployLog
from funker.reconciler.api.deployers import DeployKey, PreviewKey
from funker.spec import FunctionConfig
from funker.spec.attachments import Value
from funker.spec.environments import is_preview
from funker.spec.export import Difference, export_settings
from funker.spec.reserved_names import check_function_name
from funker.spec.versions import DeployInfo, deploy_id_at
from funker.util.redaction import MASK
lazy from funker.deploy.request import DeployRequest, NewSettings
lazy from funker.project import origins
lazy from funker.project.kept_options import Removals
lazy from funker.project.reader import DesiredFunction
lazy from funker.project.setting_items import Unset

#: Maximum seconds for which the response to `deploy` waits for the validation, so that a
#: misspelled image name is reported to the caller.
IMAGE_WAIT_S = 10.0
#: Maximum seconds for which the response to `progress` waits for an entry.
PROGRESS_WAIT_S = 10.0


class _DeployRequest(FleetRequest):
    requires_remote_deploy = True
    #: The permissions of the request's scope.
    key_type: ClassVar[type[DeployKey]] = DeployKey
    by: str = ""


class _NewVersions(_DeployRequest):
    """The fields of `DeployInfo`."""

    message: str = ""
    commit: str = ""
    subject: str = ""
    app: str = Field(default="", max_length=64)

    def metadata(self, deploy_id: str = "") -> DeployInfo:
        return DeployInfo(
            by=self.by,
            message=self.message or ("" if self.subject else f"by a call of {FLEET}"),
            commit=self.commit,
            subject=self.subject,
            deploy_id=deploy_id,
            app=self.app,
        )


class Deploy(_NewVersions):
    """Deploy one function from all its settings, for programs. Operator-only settings stay.

    Responds once the deploy is validated and started. A slow image pull or build continues in the
    background. With `wait`, responds with the deploy's result once the replicas are running.
    """

    do = "deploy"
    config: FunctionConfig
    wait: bool = False
    deploy_id: str = Field(default="", max_length=64)
    #: By name, the workers that stop for a `stop-first` release command.
    workers: dict[str, bool] = Field(default_factory=dict)

    def handle(self, fleet: FleetContext) -> object:
        name = self.config.name
        request = self._request(fleet)
        deployed = fleet.backend.functions()
        # Check now: a later failure may not reach the caller.
        require_free_address(request.functions[0].config, deployed)
        created = all(function.name != name for function in deployed)
        check_function_name(name, exists=not created)
        received: list[events.Event] = []
        has_event, log = threading.Event(), DeployLog()

        def emit(event: events.Event) -> None:
            received.append(event)
            has_event.set()

        fleet.deploys.cancel(name)
        deploys = fleet.deploys.start(request, emit, log, outlives_call=not self.wait)
        if not self.wait:
            if has_event.wait(IMAGE_WAIT_S) and isinstance(received[0], events.Failed):
                raise received[0].error
            return {"name": name, "created": created}
        result = deploys[name].replicas.result()
        assert result is not None  # only a deploy that doesn't name a function may skip it
        # A caller that groups its deploys gets the error apart. Others get it among the warnings.
        if result.url_error and self.deploy_id:
            return {**result.fields, "warnings": result.warnings, "url_error": result.url_error}
        return result.fields

    def _request(self, fleet: FleetContext) -> DeployRequest:
        config, key = self.config, self.key_type(fleet, self.by)
        # The origins of the texts are unknown, so they count as hidden.
        settings = origins.marked(export_settings(config), config)
        built = Built(image_name=config.image or "")
        function = DesiredFunction(config.name, config, settings, built=built)
        return DeployRequest(
            functions=[key.authorize(function, is_named=True)],
            about=self.metadata(self.deploy_id or deploy_id_at(time.time())),
            is_named=True,
            left_out=self.workers,
            precondition=key.recheck,
        )


class Begin(_DeployRequest):
    """Read functions before a client builds them. It may repeat that while they are `busy`."""

    do = "begin"
    id: str = Field(max_length=64)
    names: tuple[str, ...]

    def handle(self, fleet: FleetContext) -> object:
        baseline = fleet.open_deploys.open(self.by, self.id).baseline
        reading = self.key_type(fleet, self.by).visible(baseline.read(self.names))
        functions = {}
        for name, previous in reading.previous.items():
            settings, hidden = origins.without_marks(previous.settings)
            functions[name] = {"settings": settings, "hidden": hidden, "options": previous.options}
        return {"functions": functions, "busy": reading.busy}


class BeginPreview(Begin):
    key_type = PreviewKey


class _Entry(Value):
    """See `fleet_api.Entry`."""

    config: FunctionConfig
    built: Built
    settings: dict[str, Any]
    hidden: tuple[str, ...]
    options: dict[str, SetBy]


class _NewSettings(Value):
    """A `NewSettings`. `hidden` has the paths of the flags that output has to mask."""

    name: str
    flags: dict[str, Any]
    hidden: tuple[str, ...]
    unset: tuple[tuple[str, str], ...]
    env_file: tuple[str, ...] | None

    def parsed(self) -> NewSettings:
        removals = Removals([Unset(*each) for each in self.unset], self.env_file)
        return NewSettings(self.name, origins.with_marks(self.flags, self.hidden), removals)


class Apply(_NewVersions):
    """Start the deploy that has begun under this `id`. The fields are those of `DeployRequest`."""

    do = "apply"
    id: str
    functions: tuple[_Entry, ...]
    new_settings: _NewSettings | None = None
    named: bool = True
    project: ProjectScope | None = None
    left_out: tuple[str, ...] = ()
    canary_weight: float = Field(default=0.0, ge=0, le=1)
    dry_run: bool = False
    prune: bool = False

    def handle(self, fleet: FleetContext) -> object:
        baseline, log = fleet.open_deploys.find(self.by, self.id)
        key = self.key_type(fleet, self.by)
        if self.prune:
            key.require_pruning()
        request = DeployRequest(
            functions=[*map(self._function, self.functions)],
            new_settings=self.new_settings.parsed() if self.new_settings else None,
            about=self.metadata(),
            project=self.project,
            is_named=self.named,
            left_out=self.left_out,
            canary_weight=self.canary_weight,
            dry_run=self.dry_run,
            prune=self.prune,
            precondition=key.recheck,
        )
        try:
            request = baseline.completed(request)
        except FunkerError as error:  # as an event, it keeps its exit code
            log.add(events.to_json(events.Failed(error)))
            log.finish()
            return {}
        functions = []
        for function in request.functions:
            try:
                functions.append(key.authorize(function, is_named=self.named))
            except FunkerError as error:
                log.add(events.to_json(events.Failed(error, function.name)))
        if not functions or len(functions) < len(request.functions):
            log.finish()
            return {}
        fleet.deploys.start(
            replace(request, functions=functions),
            lambda event: log.add(events.to_json(self._visible(event))),
            log,
            outlives_call=True,
        )
        return {}

    def _function(self, entry: _Entry) -> DesiredFunction:
        name, project = entry.config.name, self.project
        return DesiredFunction(
            name,
            entry.config,
            origins.with_marks(entry.settings, entry.hidden),
            (project.label or project.owners.get(name, "")) if project else "",
            is_in_file=project is not None,
            options=entry.options,
            built=entry.built,
        )

    def _visible(self, event: events.Event) -> events.Event:
        return event


class ApplyPreview(Apply):
    key_type = PreviewKey
    #: A preview key inherits no setting, so it can't update a function.
    new_settings: None = None

    def handle(self, fleet: FleetContext) -> object:
        # Without a label, the caller's list of `owners` would decide what is pruned.
        fleet.require_preview_permission(self.by, self.project.label if self.project else "")
        return super().handle(fleet)

    def _visible(self, event: events.Event) -> events.Event:
        """Hide the earlier values in a dry run: an operator may have given them to the preview."""
        if not isinstance(event, events.Previewed):
            return event
        return events.Previewed(
            [
                change._replace(differences=tuple(map(_without_before, change.differences)))
                for change in event.changes
            ]
        )


def _without_before(difference: Difference) -> Difference:
    return difference if difference.before is None else difference._replace(before=MASK)


class Progress(_DeployRequest):
    """Return the messages and events of an applied deploy, except the first `after`."""

    do = "progress"
    id: str
    after: int = Field(ge=0)

    def handle(self, fleet: FleetContext) -> object:
        return fleet.open_deploys.find(self.by, self.id).log.after(self.after, PROGRESS_WAIT_S)


class RmPreview(FleetRequest):
    """Remove a preview. Returns the `removed` function names, and `warnings`."""

    do = "rm"
    requires_remote_deploy = True
    environment: str = Field(pattern=r"^[^/]+/[^/]+/.+$")
    by: str = ""

    def handle(self, fleet: FleetContext) -> object:
        fleet.require_preview_permission(self.by, self.environment)
        for name, deploy in [*fleet.deploys.latest.items()]:
            if deploy.project == self.environment:
                with fleet.backend.operations.lock("removal", name):  # ends a running deploy
                    fleet.deploys.cancel(name)
        functions = deployed_environment.functions_of(self.environment, fleet.backend.deployed())
        functions = {name: spec for name, spec in functions.items() if is_preview(spec.labels)}
        warnings = deployed_environment.remove(fleet.backend, functions)
        return {"removed": sorted(functions), "warnings": warnings}
