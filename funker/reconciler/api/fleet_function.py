"""`funker.fleet`: manages functions for callers without the engine: the gateway, functions, people
with a key.

    funker.call("funker.fleet", do="inspect", name="add")

Each request is a class below: its fields are the arguments, and `answer` does the work. Requests
for deployers need `funker up --remote-deploy`. Whoever takes over the router could send them too.
So the reconciler checks each request itself, and a function deployed this way gets nothing beyond
its rights.

FUNKER_REMOTE_DEPLOY  `1`: callers may also deploy and remove functions, and keep secrets
FUNKER_BASE           the base image of functions
FUNKER_ROUTER         where the router is (funker-router:5571)
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import functools
import logging
import platform
import threading
import time
from collections import OrderedDict
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Any, ClassVar

from pydantic import AwareDatetime, BeforeValidator, Field

from funker import __version__
from funker.backends.base import Backend, DeployedFunction, Deployment, LogLine
from funker.backends.deployment import with_replicas
from funker.backends.errors import NoPolicy, Overtaken
from funker.backends.route_conflicts import require_free
from funker.deploy import deployed_environment, pending_deploys
from funker.images.runtime import program_version
from funker.names.lookup import canary_of
from funker.progress_log import steps_of
from funker.protocol.errors import FunctionNotFound, FunkerError, Unauthorized
from funker.protocol.key_files import ROUTER_NAME, ROUTER_PORT
from funker.protocol.key_permissions import CONTROL, DEPLOY, FLEET, PREVIEW, covers_previews
from funker.protocol.messages import Call
from funker.reconciler.api import preview_permissions
from funker.reconciler.api.deploy_permissions import settings_said, with_operators
from funker.reconciler.router_link import own_keys
from funker.service.builtin_function import PlatformFunction
from funker.service.builtin_request import Request, read_request
from funker.spec import FunctionConfig, FunctionSpec, SpecError, Triggers
from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.environments import LABEL as OWN_NAMES
from funker.spec.environments import PROJECT_LABEL, is_preview
from funker.spec.labels import write_policies
from funker.spec.parse.values import rfc3339
from funker.spec.reserved_names import check_function_name, check_secret_name
from funker.spec.versions import MAX_MESSAGE, About, Version, given_up, rollback_target

if TYPE_CHECKING:
    from funker.deploy.deployer import Deployer
    from funker.project.reader import Wanted

log = logging.getLogger(__name__)

#: How many calls and how many deploys run at a time. Each has a thread.
SLOTS, DEPLOYS = 32, 4
#: How many failed deploys are remembered.
FAILED = 256
#: Seconds for which a deploy's answer waits for the image, so that callers hear of a misspelled
#: name.
IMAGE_S = 10.0
#: Most lines and characters of a log in one answer.
MAX_LINES, MAX_TEXT = 1000, 4 * 1024 * 1024


@dataclass(frozen=True, eq=False)
class BackgroundDeploy:
    """An accepted deploy: under way, or failed."""

    request: Deploy
    #: The function's settings, as far as the deployer may set them.
    config: FunctionConfig
    at: float = field(default_factory=time.time)
    #: Done when the image is ready.
    image: Future[None] = field(default_factory=Future)
    #: Done when the replicas are up.
    replicas: Future[Deployment] = field(default_factory=Future)
    _writing: threading.Lock = field(default_factory=threading.Lock)
    _withdrawn: threading.Event = field(default_factory=threading.Event)

    def withdraw(self) -> None:
        """Let the deploy write nothing more: the function was removed, or deployed again."""
        with self._writing:
            self._withdrawn.set()

    @contextlib.contextmanager
    def permit(self) -> Iterator[None]:
        """A `Permit`, until `withdraw`."""
        with self._writing:
            if self._withdrawn.is_set():
                raise Overtaken(f"{self.config.name} was removed or deployed again meanwhile")
            yield

    @property
    def is_under_way(self) -> bool:
        return not self.replicas.done()

    @property
    def problem(self) -> str:
        if self.is_under_way:
            return "its deploy is under way"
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


class FleetFunction:
    """Answers calls of `funker.fleet`, for a single event loop. Threads do the work.

    `base` is the base image for its deploys.
    """

    def __init__(self, backend: Backend, *, remote_deploy: bool, base: str | None = None) -> None:
        self.backend = backend
        self.remote_deploy = remote_deploy
        self._base = base
        #: The last deploy of each function, if under way or failed.
        self.deploys: OrderedDict[str, BackgroundDeploy] = OrderedDict()
        self._threads = ThreadPoolExecutor(SLOTS, thread_name_prefix="funker-fleet-call")
        self._deploying = ThreadPoolExecutor(DEPLOYS, thread_name_prefix="funker-fleet-deploy")

    async def __call__(self, call: Call) -> object:
        """Handle a call, for `PlatformFunction`. Raises `FunkerError`."""
        kind, fields = read_request(call, PARTS.get(call.function, REQUESTS))
        if kind.is_deployers and not self.remote_deploy:
            raise Unauthorized(
                f"{kind.do}: this control plane doesn't allow that by a call",
                hint="`funker up --remote-deploy` allows it to callers of funker.fleet.",
            )
        if "by" in kind.model_fields:
            fields["by"] = call.caller
        request = kind(**fields)
        return await asyncio.get_running_loop().run_in_executor(self._threads, request.answer, self)

    def functions(self) -> list[DeployedFunction]:
        """Return all functions, including functions being deployed."""
        # First, since a deploy may end meanwhile.
        coming = {function.name: function for function in self.coming()}
        there = {function.name: function for function in self.backend.functions()}
        return [function for _, function in sorted((coming | there).items())]

    def coming(self) -> list[DeployedFunction]:
        """Return the functions that are being deployed by a call, as they will be."""
        return [each.function() for each in [*self.deploys.values()] if each.is_under_way]

    def find(self, name: str) -> DeployedFunction:
        """Return a function by its name. Raises `FunctionNotFound`, `AmbiguousFunction`."""
        deploy = self.deploys.get(name)
        # Ask first, since the deploy may end meanwhile.
        is_coming = deploy is not None and deploy.is_under_way
        try:
            return self.backend.find(name)
        except FunctionNotFound as error:
            if deploy is None:
                raise
            if is_coming:
                return deploy.function()
            error.hint = f"{deploy.problem[:1].upper()}{deploy.problem[1:]}"
            raise

    def begin(self, request: Deploy, config: FunctionConfig) -> BackgroundDeploy:
        """Deploy a function in the background; `deploys` shows the progress.

        Return when the image is ready, or after `IMAGE_S` seconds. Raises `FunkerError` if the
        image can't be had.
        """
        deploy = BackgroundDeploy(request, config)
        self.withdraw(config.name)
        self.deploys[config.name] = deploy
        self.deploys.move_to_end(config.name)
        failed = [name for name, each in [*self.deploys.items()] if not each.is_under_way]
        for name in failed[:-FAILED]:
            self.deploys.pop(name, None)
        self._deploying.submit(self._deploy, deploy)
        with contextlib.suppress(TimeoutError):
            deploy.image.result(IMAGE_S)
        return deploy

    def require_previews(self, caller: str, whole_name: str) -> None:
        """Raises `Unauthorized` unless the caller's key is for the previews of this project."""
        project, keys = whole_name.partition("/")[0], self.backend.keys()
        grants = [key.call for key in keys if key.name == caller]
        grants += [
            spec.may_call for name, spec in self.backend.deployed().items() if name == caller
        ]
        is_allowed = grants and all(covers_previews(each, project) for each in grants)
        if not is_allowed and caller not in ("", CONTROL):
            raise Unauthorized(
                f"the key {caller} isn't for previews of {project}",
                hint=f"`funker keys create NAME --call {PREVIEW}:{project}` makes one.",
            )

    def withdraw(self, name: str) -> None:
        if (deploy := self.deploys.pop(name, None)) is not None:
            deploy.withdraw()

    def spec_for(self, request: Deploy, config: FunctionConfig, deployer: Deployer) -> FunctionSpec:
        """Prepare the image, and return the spec to deploy. Raises `FunkerError`."""
        wanted = request.wanted(config, deployer.before.get(config.name), self._base)
        spec = deployer.spec_for(wanted, None)
        return spec.changed(image_name=request.image_name or config.image)

    def _deploy(self, deploy: BackgroundDeploy) -> None:
        # Imported here, so that a controller starts faster.
        from funker.deploy.deployer import Deployer
        from funker.deploy.smoke_tests import check, without_files

        name = deploy.config.name
        try:
            with steps_of(name):
                way = Deployer(
                    self.backend,
                    about=deploy.request.about(),
                    is_named=deploy.request.named,
                    is_guarded=False,
                    permit=deploy.permit,
                    check=functools.partial(check, read=without_files),
                )
                spec = self.spec_for(deploy.request, deploy.config, way)
                deploy.image.set_result(None)
                with deploy.permit():  # check before the trial of the new version
                    pass
                done = way.deploy_spec(spec, deploy.config.checks)
        except Exception as error:
            expected = isinstance(error, FunkerError)
            log.warning("%s: its deploy has failed: %s", name, error, exc_info=not expected)
            deploy.replicas.set_exception(error)
            if not deploy.image.done():
                deploy.image.set_exception(error)
        else:
            log.info("%s: %s by a call of %s", name, done.outcome, FLEET)
            if self.deploys.get(name) is deploy:
                del self.deploys[name]
            deploy.replicas.set_result(done)


def open_fleet_function(environ: Mapping[str, str], backend: Backend) -> FleetFunction:
    """With FUNKER_REMOTE_DEPLOY=1 deployers may call the function, too."""
    return FleetFunction(
        backend,
        remote_deploy=environ.get("FUNKER_REMOTE_DEPLOY") == "1",
        base=environ.get("FUNKER_BASE") or None,
    )


def serve(environ: Mapping[str, str], answers: FleetFunction) -> list[PlatformFunction]:
    """Serve `funker.fleet` at FUNKER_ROUTER, and its parts for callers with fewer rights.

    The router's own key is used, as in `open_link`. Raises `FunkerError`.
    """
    router = environ.get("FUNKER_ROUTER") or f"{ROUTER_NAME}:{ROUTER_PORT}"
    keys = own_keys(environ)
    return [
        PlatformFunction(name, answers, router=router, keys=keys, slots=SLOTS)
        for name in (FLEET, *PARTS)
    ]


class FleetRequest(Request):
    """A request, with its arguments as fields."""

    #: Whether only deployers may send this request.
    is_deployers: ClassVar[bool] = False

    def answer(self, fleet: FleetFunction) -> object:
        """Do the work, in a thread. Raises `FunkerError`."""
        raise NotImplementedError


class Info(FleetRequest):
    """Describe this control plane."""

    do = "info"

    def answer(self, fleet: FleetFunction) -> object:
        return {
            "version": __version__,
            "program": program_version(),
            "backend": fleet.backend.name,
            "arch": platform.machine(),
            "remote_deploy": fleet.remote_deploy,
        }


class Ls(FleetRequest):
    """List all functions."""

    do = "ls"

    def answer(self, fleet: FleetFunction) -> object:
        return [described(each, fleet.deploys) for each in fleet.functions()]


class _OfOne(FleetRequest):
    name: str


class Inspect(_OfOne):
    """Describe a function, with all that the backend knows as `config`."""

    do = "inspect"

    def answer(self, fleet: FleetFunction) -> object:
        function, config = fleet.find(self.name), {}
        with contextlib.suppress(FunctionNotFound):  # the function may still be on its way
            config = fleet.backend.inspect(function.name)
        return {**described(function, fleet.deploys), "config": config}


class Logs(_OfOne):
    """Return the last lines of a function's log. `until` is the next question's `since`."""

    do = "logs"
    tail: int = Field(default=MAX_LINES, ge=0, le=MAX_LINES)
    since: Annotated[AwareDatetime | None, BeforeValidator(lambda text: text or None)] = None
    #: Only lines of this replica.
    instance: str = ""

    def answer(self, fleet: FleetFunction) -> object:
        name, until = fleet.find(self.name).name, self.since or datetime.now(UTC)
        since = None if self.since is None else self.since.timestamp()
        lines = list(fleet.backend.logs(name, tail=MAX_LINES, since=since))
        # The next question starts after the last line. The engine's own complaints have no time.
        if times := [line.time for line in lines if line.time]:
            until = datetime.fromisoformat(times[-1]) + timedelta(microseconds=1)
        lines = [line for line in lines if self.instance in ("", line.replica, line.task)]
        return {
            "lines": [
                {"at": line.time, "replica": line.replica, "call": line.call, "text": line.text}
                for line in _last(lines, self.tail)
            ],
            "until": rfc3339(until, "microseconds"),
        }


class Nodes(FleetRequest):
    """List the nodes, with what runs there and what they lack."""

    do = "nodes"

    def answer(self, fleet: FleetFunction) -> object:
        return [asdict(each) for each in fleet.backend.nodes()]


class Scale(_OfOne):
    """Change the number of replicas, within the function's policy.

    With `auto`, the policy decides again from then on.
    """

    do = "scale"
    replicas: int = Field(ge=0, le=10_000)
    auto: bool = False

    def answer(self, fleet: FleetFunction) -> object:
        function, replicas = fleet.find(self.name), self.replicas
        if function.spec.scale is not None:
            replicas = function.spec.scale.clamp(replicas)
        elif not fleet.remote_deploy:
            raise NoPolicy(function.name, stack=function.stack)
        fleet.backend.scale(function.name, replicas, wait=False)
        if function.spec.scale is not None and (not replicas or self.auto):
            # A function pinned to zero would answer no calls. Without the pin, the next call starts
            # a replica.
            fleet.backend.unpin(function.name)
        return {"replicas": replicas}


class Versions(_OfOne):
    """List the function's versions, the newest first."""

    do = "versions"

    def answer(self, fleet: FleetFunction) -> object:
        found = fleet.backend.versions(fleet.find(self.name).name)
        bad = given_up(found)
        return [_version(each, is_given_up=each.number in bad) for each in found]


class Rollback(_OfOne):
    """Go back to an earlier version at once, like `funker rollback`, and return its number."""

    do = "rollback"
    is_deployers = True
    #: By default the newest earlier version that wasn't given up.
    version: int | None = None
    message: str = Field(default="", max_length=MAX_MESSAGE)
    by: str = ""

    def answer(self, fleet: FleetFunction) -> object:
        backend, name = fleet.backend, fleet.find(self.name).name
        target = rollback_target(name, backend.versions(name), self.version)
        assert target.spec is not None
        require_free(target.spec, backend.functions())
        fleet.withdraw(name)
        about = About(by=self.by, message=self.message)
        done = backend.roll_back(target, about=about)
        return {"version": target.number, "replicas": done.replicas}


class Deploy(FleetRequest):
    """Deploy a function. The operator's settings stay as they are.

    The answer comes when the deploy is checked and begun. A slow image or build continues in the
    background. With `wait` the answer comes when the replicas are up, and tells what was done.
    """

    do = "deploy"
    is_deployers = True
    config: FunctionConfig
    wait: bool = False
    #: Whether to deploy a version after a rollback from the same version.
    named: bool = True
    #: The image's name for people.
    image_name: str = ""
    #: The label of the function's project, and what the project says of the function.
    project: str = ""
    said: dict[str, Any] = Field(default_factory=dict)
    by: str = ""
    message: str = ""
    commit: str = ""

    def about(self) -> About:
        message = self.message or f"by a call of {FLEET}"
        return About(by=self.by, message=message, commit=self.commit)

    def wanted(self, config: FunctionConfig, runs: FunctionSpec | None, base: str | None) -> Wanted:
        """Return the wanted function. `runs` is the present one, whose operator settings remain."""
        from funker.project import last_applied
        from funker.project.reader import Wanted

        told = last_applied.read(runs.labels, runs.env) if runs else {}
        said = settings_said(self.said, told, config)
        labels = config.labels
        if self.project or not self.named:
            # A project's deploy states its own owner. Inheriting the running function's labels
            # would make it pass for that function's owner.
            inherited = {OWN_NAMES, PROJECT_LABEL} - self.config.labels.keys()
            labels = {name: text for name, text in labels.items() if name not in inherited}
        return Wanted(config.name, config.changed(base=base, labels=labels), said, self.project)

    def allowed(self, fleet: FleetFunction) -> FunctionConfig:
        """Return the function as the caller may deploy it. Raises `FunkerError`."""
        runs = fleet.backend.deployed().get(self.config.name)
        return with_operators(self.config, runs, fleet.backend.secrets(of_deployers=True))

    def answer(self, fleet: FleetFunction) -> object:
        name, config, there = self.config.name, self.allowed(fleet), fleet.backend.functions()
        require_free(config, there)  # now, since the deploy itself may fail after the answer
        created = all(each.name != name for each in there)
        check_function_name(name, exists=not created)
        deploy = fleet.begin(self, config)
        if self.wait:
            return asdict(deploy.replicas.result())
        return {"name": name, "created": created}


class DeployPreview(Deploy):
    """Deploy a function of the preview `project`, like `shop/preview/42`."""

    def allowed(self, fleet: FleetFunction) -> FunctionConfig:
        fleet.require_previews(self.by, self.project)
        return preview_permissions.with_rights(
            self.config,
            self.project,
            there=fleet.functions(),
            secrets=fleet.backend.secrets(),
            domain=fleet.backend.preview_host(),
            now=time.time(),
        )


class Begin(FleetRequest):
    """Validate all functions of a project deploy, before the first `deploy`.

    Returns `errors` by function. Without errors, the environment counts as incomplete until the
    functions that change are deployed.
    """

    do = "begin"
    is_deployers = True
    #: The request that deploys each function.
    kind: ClassVar[type[Deploy]] = Deploy
    #: The fields of each function's `deploy`.
    deploys: list[dict[str, Any]] = Field(min_length=1)
    #: The project's functions that this deploy doesn't cover.
    left_out: tuple[str, ...] = ()
    by: str = ""

    def answer(self, fleet: FleetFunction) -> object:
        from funker.deploy.deployer import Deployer

        requests = [self.kind(**fields | {"by": self.by}) for fields in self.deploys]
        deployer = Deployer(
            fleet.backend,
            is_named=all(request.named for request in requests),
            is_guarded=False,
        )

        def validate(request: Deploy) -> tuple[FunctionSpec, bool]:
            spec = fleet.spec_for(request, request.allowed(fleet), deployer)
            return spec, deployer.validate(spec, request.config.checks)

        with ThreadPoolExecutor(DEPLOYS, thread_name_prefix="funker-fleet-validate") as threads:
            results = {each.config.name: threads.submit(validate, each) for each in requests}
        specs, changing, errors = [], [], {}
        for name, result in results.items():
            try:
                spec, is_change = result.result()
            except FunkerError as error:
                errors[name] = {"message": error.message, "hint": error.hint}
                continue
            specs.append(spec)
            if is_change:
                changing.append(name)
        if not errors:
            deployer.begin(specs, changing, self.left_out)
        return {"errors": errors}


class BeginPreview(Begin):
    """Validate all functions of a preview."""

    kind = DeployPreview


class RmPreview(FleetRequest):
    """Remove a preview's functions, except those in `keep`.

    Returns the `removed` ones, `warnings`, and the `urls` of the others.
    """

    do = "rm"
    is_deployers = True
    environment: str = Field(pattern=r"^[^/]+/[^/]+/.+$")
    keep: tuple[str, ...] = ()
    by: str = ""

    def answer(self, fleet: FleetFunction) -> object:
        fleet.require_previews(self.by, self.environment)
        for name, deploy in [*fleet.deploys.items()]:
            if deploy.request.project == self.environment and name not in self.keep:
                fleet.withdraw(name)
        found = deployed_environment.functions_of(self.environment, fleet.backend.deployed())
        found = {name: spec for name, spec in found.items() if is_preview(spec.labels)}
        warnings = deployed_environment.remove(fleet.backend, found, keep=self.keep)
        urls = deployed_environment.urls(fleet.backend, self.environment) if self.keep else []
        return {"removed": sorted(found.keys() - {*self.keep}), "warnings": warnings, "urls": urls}


class Rm(_OfOne):
    """Remove a function after its running calls."""

    do = "rm"
    is_deployers = True

    def answer(self, fleet: FleetFunction) -> object:
        name = fleet.find(self.name).name
        fleet.withdraw(name)
        there = {each.name: each.labels for each in fleet.backend.functions()}
        # A canary would take the function's place.
        tried = [canary_of(name)] if CANARY_LABEL in there.get(canary_of(name), {}) else []
        for each in (*tried, name):
            # The function may have been on its way only.
            with contextlib.suppress(FunctionNotFound):
                fleet.backend.remove(each, wait=False)
        pending_deploys.forget(fleet.backend, {name: there.get(name, {})})
        return {}


class Secrets(FleetRequest):
    """List the secrets that operators and deployers have made."""

    do = "secrets"
    is_deployers = True

    def answer(self, fleet: FleetFunction) -> object:
        return fleet.backend.secrets()


class SecretSet(FleetRequest):
    """Store a secret. `value` is base64."""

    do = "secret_set"
    is_deployers = True
    name: str = Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")
    value: str = Field(repr=False)
    replace: bool = False

    def answer(self, fleet: FleetFunction) -> object:
        check_secret_name(self.name)
        try:
            value = base64.b64decode(self.value, validate=True)
        except ValueError:
            raise SpecError("value", "it isn't base64") from None
        fleet.backend.set_secret(self.name, value, replace=self.replace, of_deployers=True)
        return {}


class SecretRm(FleetRequest):
    """Remove a secret."""

    do = "secret_rm"
    is_deployers = True
    name: str

    def answer(self, fleet: FleetFunction) -> object:
        fleet.backend.remove_secret(self.name)
        return {}


REQUESTS: Mapping[str, type[FleetRequest]] = {
    kind.do: kind
    for kind in (
        *(Info, Ls, Inspect, Logs, Nodes, Scale, Versions, Rollback, Begin, Deploy, Rm),
        *(Secrets, SecretSet, SecretRm),
    )
}
#: The requests to the parts of `funker.fleet` that a key may have alone.
PARTS: Mapping[str, Mapping[str, type[FleetRequest]]] = {
    DEPLOY: {kind.do: kind for kind in (Begin, Deploy)},
    PREVIEW: {kind.do: kind for kind in (BeginPreview, DeployPreview, RmPreview)},
}


def described(
    function: DeployedFunction, deploys: Mapping[str, BackgroundDeploy]
) -> dict[str, Any]:
    """Return a function as JSON, with the progress of its deploy."""
    spec, deploy = function.spec, deploys.get(function.name)
    return {
        "name": function.name,
        "names": list(function.names),
        "image": function.image,
        "replicas": function.wanted,
        "running": function.running,
        "created_at": rfc3339(datetime.fromtimestamp(function.created, UTC), "microseconds"),
        "labels": dict(function.labels),
        "env": function.env,
        "constraints": list(function.constraints),
        "secrets": [secret.source for secret in spec.secrets],
        "limits": {"memory": spec.limit_memory, "cpus": spec.limit_cpu},
        "reservations": {"memory": spec.reserve_memory, "cpus": spec.reserve_cpu},
        "read_only": function.read_only,
        "public": spec.public,
        "http": function.http,
        "problem": function.problem or (deploy.problem if deploy else ""),
    }


def _version(version: Version, *, is_given_up: bool) -> dict[str, Any]:
    about, spec = version.about, version.spec
    return {
        "number": version.number,
        "at": version.at,
        "by": about.by,
        "message": about.message,
        "commit": about.commit,
        "repeats": version.repeats,
        "given_up": is_given_up,
        "image": (spec.image_name or spec.image) if spec else "",
        #: Calls name this image.
        "digest": spec.image if spec else "",
    }


def _last(lines: list[LogLine], most: int) -> list[LogLine]:
    """Return the last lines, as many as fit into one answer."""
    size, first = 0, len(lines)
    while first > max(0, len(lines) - most) and size < MAX_TEXT:
        first -= 1
        size += len(lines[first].text)
    return lines[first:]
