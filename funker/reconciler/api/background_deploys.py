"""Runs the deploys that `funker.fleet` has accepted."""

from __future__ import annotations

import contextlib
import functools
import logging
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar

from pydantic import Field

from funker.backends.deployment import with_replicas
from funker.backends.errors import Overtaken
from funker.backends.interfaces.combined import DeployBackend
from funker.backends.models import DeployedFunction, Deployment
from funker.backends.operations.manager import Requester, requester
from funker.progress_log import progress_prefix
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import FLEET
from funker.reconciler.api.deploy_permissions import last_applied_settings
from funker.service.builtin_request import Request
from funker.spec import FunctionConfig, FunctionSpec, Triggers
from funker.spec.environments import LABEL as OWN_NAMES
from funker.spec.environments import PROJECT_LABEL
from funker.spec.export import leaves
from funker.spec.labels import write_policies
from funker.spec.versions import DeployInfo

if TYPE_CHECKING:
    from funker.deploy.deployer import Deployer
    from funker.project.reader import DesiredFunction


log = logging.getLogger(__name__)


#: Maximum concurrent deploys. Each has a thread.
MAX_CONCURRENT_DEPLOYS = 4
#: Maximum number of failed deploys that are kept, so that their errors can be queried.
MAX_FAILED_DEPLOYS = 256
#: Maximum seconds for which the response to a deploy waits for the image, so that a misspelled
#: image name is reported to the caller.
IMAGE_WAIT_S = 10.0


class DeployOptions(Request):
    """The fields of a `deploy` request."""

    #: Whether the function keeps the operator-only settings of its current version.
    keeps_operator_settings: ClassVar[bool] = True
    config: FunctionConfig
    wait: bool = False
    #: Whether the function was named explicitly, which allows redeploying a rolled-back version.
    named: bool = True
    #: The human-readable image name.
    image_name: str = ""
    #: The value of the function's project label.
    project: str = ""
    #: The last-applied settings: those that the project file or the options set explicitly.
    said: dict[str, Any] = Field(default_factory=dict)
    by: str = ""
    message: str = ""
    commit: str = ""
    subject: str = ""
    deploy_id: str = Field(default="", max_length=64)
    app: str = Field(default="", max_length=64)
    #: The workers that stop for a `stop-first` release command, and whether each is deployed next.
    workers: dict[str, bool] = Field(default_factory=dict)

    def metadata(self) -> DeployInfo:
        message = self.message or ("" if self.subject else f"by a call of {FLEET}")
        return DeployInfo(
            by=self.by,
            message=message,
            commit=self.commit,
            subject=self.subject,
            deploy_id=self.deploy_id,
            app=self.app,
        )

    def desired_function(
        self, config: FunctionConfig, current: FunctionSpec | None, base: str | None
    ) -> DesiredFunction:
        """Return the desired function. The operator-only settings of `current` are preserved."""
        from funker.project import origins
        from funker.project.reader import DesiredFunction

        kept = current if self.keeps_operator_settings else None
        requested = origins.from_request(self.said)
        previous_settings = origins.last_settings(kept) if kept else {}
        settings = last_applied_settings(requested, previous_settings, config)
        # A preserved setting still comes from the operator's option, which a later deploy may omit.
        values = dict(leaves({**settings, "labels": config.labels}))
        requested_values = dict(leaves(requested))
        flag_paths = {*(origins.flags_of_request(self.said) or ())}
        flag_paths |= {
            path
            for path in (origins.flag_paths(kept) if kept else ())
            if values.get(path) != requested_values.get(path)
        }
        labels = config.labels
        if self.project or not self.named:
            # A project deploy declares its own owner. If it inherited the running function's
            # labels, it could impersonate that function's owner.
            inherited = {OWN_NAMES, PROJECT_LABEL} - self.config.labels.keys()
            labels = {name: text for name, text in labels.items() if name not in inherited}
        return DesiredFunction(
            config.name,
            config.changed(base=base, labels=labels),
            settings,
            self.project,
            flags=dict.fromkeys(flag_paths & values.keys(), True),
        )


@dataclass(frozen=True, eq=False)
class BackgroundDeploy:
    """An accepted deploy that is in progress or has failed."""

    request: DeployOptions
    #: The function's settings after the permission checks.
    config: FunctionConfig
    #: Raises if the deploy is no longer permitted.
    recheck: Callable[[], None]
    at: float = field(default_factory=time.time)
    #: Resolved when the image is ready.
    image: Future[None] = field(default_factory=Future)
    #: Resolved when the replicas are running.
    replicas: Future[Deployment] = field(default_factory=Future)
    #: Set if the function was removed or redeployed before this deploy has got its turn.
    cancelled: threading.Event = field(default_factory=threading.Event)

    def require_wanted(self, name: str) -> None:
        if self.cancelled.is_set():
            raise Overtaken(f"{name} was removed or redeployed in the meantime")
        self.recheck()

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
        return DeployedFunction(
            spec=config.changed(triggers=Triggers()),  # triggers start after the first replica
            names=(config.name,),
            image=config.image or "",
            labels={**config.labels, **write_policies(config)},
            constraints=config.constraints,
            read_only=config.read_only,
            created=self.at,
            wanted=with_replicas(config, None).replicas,
            running=0,
        )


class BackgroundDeploys:
    """Runs deploys in threads and keeps the failed ones. `base` is the base image for all."""

    def __init__(self, backend: DeployBackend, base: str | None) -> None:
        self._backend = backend
        self._base = base
        #: The latest deploy of each function, if it is in progress or has failed.
        self.latest: OrderedDict[str, BackgroundDeploy] = OrderedDict()
        self._executor = ThreadPoolExecutor(
            MAX_CONCURRENT_DEPLOYS, thread_name_prefix="funker-fleet-deploy"
        )

    def pending_functions(self) -> list[DeployedFunction]:
        """Return the functions that are being deployed through the API, in their desired state."""
        return [deploy.function() for deploy in [*self.latest.values()] if deploy.is_in_progress]

    def begin(
        self, request: DeployOptions, config: FunctionConfig, *, recheck: Callable[[], None]
    ) -> BackgroundDeploy:
        """Start a deploy in the background. Its progress is available in `latest`.

        Return when the image is ready, or after `IMAGE_WAIT_S` seconds. Raises `FunkerError` if the
        image is unavailable.
        """
        deploy = BackgroundDeploy(request, config, recheck)
        self.cancel(config.name)
        self.latest[config.name] = deploy
        self.latest.move_to_end(config.name)
        failed = [name for name, entry in [*self.latest.items()] if not entry.is_in_progress]
        for name in failed[:-MAX_FAILED_DEPLOYS]:
            self.latest.pop(name, None)
        self._executor.submit(copy_context().run, self._deploy, deploy)
        with contextlib.suppress(TimeoutError):
            deploy.image.result(IMAGE_WAIT_S)
        return deploy

    def cancel(self, name: str) -> None:
        if (deploy := self.latest.pop(name, None)) is not None:
            deploy.cancelled.set()

    def spec_for(
        self, request: DeployOptions, config: FunctionConfig, deployer: Deployer
    ) -> FunctionSpec:
        """Prepare the image, and return the spec to deploy. Raises `FunkerError`."""
        desired = request.desired_function(config, deployer.before.get(config.name), self._base)
        spec = deployer.spec_for(desired, None)
        return spec.changed(image_name=request.image_name or config.image)

    def _deploy(self, deploy: BackgroundDeploy) -> None:
        # Imported lazily, so that the controller starts faster.
        from funker.deploy.deployer import Deployer
        from funker.deploy.smoke_tests import check, encode_without_files

        name, workers = deploy.config.name, deploy.request.workers
        if not deploy.request.wait and (client := requester.get()):
            requester.set(Requester(client.name))  # the call's deadline doesn't apply
        try:
            with progress_prefix(name):
                deployer = Deployer(
                    self._backend,
                    about=deploy.request.metadata(),
                    is_named=deploy.request.named,
                    is_guarded=False,
                    together=[worker for worker in workers if workers[worker]],
                    left_out=[worker for worker in workers if not workers[worker]],
                    precondition=deploy.require_wanted,
                    check=functools.partial(check, read=encode_without_files),
                )
                spec = self.spec_for(deploy.request, deploy.config, deployer)
                deploy.image.set_result(None)
                deploy.require_wanted(name)
                deployment = deployer.deploy_spec(spec, deploy.config)
        except Exception as error:
            expected = isinstance(error, FunkerError)
            log.warning("%s: its deploy has failed: %s", name, error, exc_info=not expected)
            deploy.replicas.set_exception(error)
            if not deploy.image.done():
                deploy.image.set_exception(error)
        else:
            log.info("%s: %s by a call of %s", name, deployment.outcome, FLEET)
            if self.latest.get(name) is deploy:
                del self.latest[name]
            deploy.replicas.set_result(deployment)
