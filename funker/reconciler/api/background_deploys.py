"""Runs the deploys that `funker.fleet` has accepted."""

from __future__ import annotations

import logging
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from funker.backends.errors import BackendError, Overtaken
from funker.backends.interfaces.combined import DeployBackend
from funker.backends.models import DeployedFunction
from funker.backends.operations.manager import Requester, requester
from funker.backends.policy.deployment import with_replicas
from funker.deploy.events import Deployed, Event, Failed, Result
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import FLEET
from funker.reconciler.api.deploy_log import DeployLog
from funker.spec import FunctionConfig, Triggers
from funker.spec.environments import PROJECT_LABEL
from funker.spec.labels import write_policies

if TYPE_CHECKING:
    from funker.deploy.request import DeployRequest

log = logging.getLogger(__name__)

#: Maximum concurrent deploys. Each has a thread, also while it watches a canary.
MAX_CONCURRENT_DEPLOYS = 8
#: Maximum number of failed deploys that are kept, so that their errors can be queried.
MAX_FAILED_DEPLOYS = 256


@dataclass(frozen=True, eq=False)
class BackgroundDeploy:
    """The deploy of one function, which is in progress or has failed."""

    #: The function's settings after the permission checks.
    config: FunctionConfig
    #: The value of its project label.
    project: str
    at: float = field(default_factory=time.time)
    #: Resolved when the replicas are running. None if the function was left as it is.
    replicas: Future[Result | None] = field(default_factory=Future)
    #: Set if the function was removed or redeployed before this deploy has got its turn.
    cancelled: threading.Event = field(default_factory=threading.Event)

    @property
    def is_in_progress(self) -> bool:
        return not self.replicas.done()

    @property
    def problem(self) -> str:
        if self.is_in_progress:
            return "its deploy is in progress"
        return f"its last deploy has failed: {self.replicas.exception()}"

    def function(self) -> DeployedFunction:
        config = self.config
        owner = {PROJECT_LABEL: self.project} if self.project else {}
        return DeployedFunction(
            spec=config.changed(triggers=Triggers()),  # triggers start after the first replica
            names=(config.name,),
            image=config.image or "",
            labels={**config.labels, **owner, **write_policies(config)},
            constraints=config.constraints,
            read_only=config.read_only,
            created=self.at,
            wanted=with_replicas(config, None).replicas,
            running=0,
        )


class BackgroundDeploys:
    """Runs deploys in threads and keeps the failed ones."""

    def __init__(self, backend: DeployBackend) -> None:
        self._backend = backend
        #: The latest deploy of each function, if it is in progress or has failed.
        self.latest: OrderedDict[str, BackgroundDeploy] = OrderedDict()
        self._executor = ThreadPoolExecutor(
            MAX_CONCURRENT_DEPLOYS, thread_name_prefix="funker-fleet-deploy"
        )

    def pending_functions(self) -> list[DeployedFunction]:
        """Return the functions that are being deployed through the API, in their desired state."""
        return [deploy.function() for deploy in [*self.latest.values()] if deploy.is_in_progress]

    def start(
        self,
        request: DeployRequest,
        emit: Callable[[Event], None],
        deploy_log: DeployLog,
        *,
        outlives_call: bool,
    ) -> dict[str, BackgroundDeploy]:
        """Apply the request in the background. Its progress is also available in `latest`."""
        deploys = {
            function.name: BackgroundDeploy(function.config, function.project)
            for function in request.functions
            if not request.dry_run
        }
        for name, deploy in deploys.items():
            self.latest[name] = deploy
            self.latest.move_to_end(name)
        failed = [name for name, entry in [*self.latest.items()] if not entry.is_in_progress]
        for name in failed[:-MAX_FAILED_DEPLOYS]:
            self.latest.pop(name, None)
        context = copy_context()
        if outlives_call and (client := requester.get()):
            context.run(requester.set, Requester(client.name))  # without the call's deadline
        self._executor.submit(context.run, self._apply, request, deploys, emit, deploy_log)
        return deploys

    def cancel(self, name: str) -> None:
        if (deploy := self.latest.pop(name, None)) is not None:
            deploy.cancelled.set()

    def _apply(
        self,
        request: DeployRequest,
        deploys: Mapping[str, BackgroundDeploy],
        emit: Callable[[Event], None],
        deploy_log: DeployLog,
    ) -> None:
        from funker.deploy.apply import apply  # lazily, so that the controller starts faster

        def require_wanted(name: str) -> None:
            if deploys[name].cancelled.is_set():
                raise Overtaken(f"{name} was removed or redeployed in the meantime")
            request.precondition(name)

        def on_event(event: Event) -> None:
            emit(event)
            if isinstance(event, Failed) and event.function in deploys:
                self._settle(deploys[event.function], event.error)
            for result in event.results if isinstance(event, Deployed) else ():
                self._settle(deploys[result.fields["name"]], result)

        error: FunkerError | None = None
        with deploy_log.recording():
            try:
                apply(self._backend, replace(request, precondition=require_wanted), on_event)
            except FunkerError as cause:
                error = cause
            except Exception as cause:
                log.exception("a deploy has failed")
                hint = "`funker logs --controller` shows the traceback."
                error = BackendError(f"the deploy has failed: {cause!r}", hint=hint)
            if error:
                emit(Failed(error))
            for deploy in deploys.values():
                if deploy.is_in_progress:
                    self._settle(deploy, error)

    def _settle(self, deploy: BackgroundDeploy, outcome: Result | FunkerError | None) -> None:
        name = deploy.config.name
        if isinstance(outcome, FunkerError):
            log.warning("%s: its deploy has failed: %s", name, outcome)
            deploy.replicas.set_exception(outcome)
            return
        if outcome:
            log.info("%s: %s by a call of %s", name, outcome.fields["outcome"], FLEET)
        if self.latest.get(name) is deploy:
            del self.latest[name]
        deploy.replicas.set_result(outcome)
