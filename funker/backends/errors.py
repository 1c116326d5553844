"""Backend exceptions. Each carries a hint that tells the user what to do."""

from __future__ import annotations

from collections.abc import Sequence

from funker.names.lookup import ambiguous_name
from funker.protocol.errors import FunctionNotFound, FunkerError

LOGIN_HINT = (
    "A private registry needs `docker login`. Deploys with a key use the controller's login "
    "instead: an operator stores or renews it with `funker up --with-registry-auth HOST`."
)


class BackendError(FunkerError):
    """The base class of all backend errors."""


class Unsupported(BackendError):
    """Raised for an option that a backend doesn't support."""

    exit_code = 2

    def __init__(self, backend: str, option: str, *, hint: str) -> None:
        name = option.replace("_", "-")  # as in `--limit-memory`
        super().__init__(f"{name}: the {backend} backend doesn't support this option", hint=hint)
        self.backend = backend
        self.option = option


class EngineUnavailable(BackendError):
    """Raised when the Docker engine can't be reached."""


class UnknownContext(BackendError):
    """Raised when a Docker context doesn't exist or can't be read."""


class NotASwarm(BackendError):
    """Raised when the engine isn't part of a swarm."""


class UnsupportedHost(BackendError):
    """Raised when the engine's host can't run the controller."""


class NotAManager(BackendError):
    """Raised when the node can't manage its swarm: it is a worker, is locked, or has no leader."""


class NoPolicy(BackendError):
    """Raised when autoscaling is requested for a function without a scaling policy."""

    exit_code = 2

    def __init__(self, name: str, *, stack: str = "") -> None:
        hint = "Deploy it without `--replicas`, or with `--min` and `--max`."
        if stack:
            hint = f"Add labels like `funker.scale.max: 20` in the file of the stack {stack}."
        super().__init__(f"{name} has a fixed number of replicas, and no scaling policy", hint=hint)


class RuntimeTooOld(BackendError):
    """Raised for an image whose replicas the router would refuse."""

    exit_code = 2


class NoController(BackendError):
    """Raised when the controller isn't up."""


class NodeUnavailable(NoController):
    """Raised when a command needs a container on its engine's node, which is drained or paused.

    The controller may well be up on other nodes. `managers` are the names of the active ones.
    """

    def __init__(self, node: str, state: str, *, managers: Sequence[str]) -> None:
        activate = f"`docker node update --availability active {node}`"
        hint = f"Activate it: {activate}."
        if managers:
            hint = (
                f"Select another manager ({', '.join(managers)}) with --context or DOCKER_HOST, "
                f"or run {activate}."
            )
        super().__init__(f"this node, {node}, is {state}, and the command needs it", hint=hint)
        self.node = node
        self.state = state


class MtuChangeIncomplete(NoController):
    """Raised while `up --mtu` has stopped the services on Funker's networks."""

    def __init__(self) -> None:
        super().__init__(
            "a change of the networks' MTU is incomplete, so their services may be stopped",
            hint="Unless `funker up` is still running, run it: that completes the change.",
        )


class NameTaken(BackendError):
    """Raised when a name is in use by something that Funker must not modify."""

    exit_code = 2


class NameOfAdoptedService(NameTaken):
    """Raised when a function would be deployed under the name of an adopted service."""

    #: Over HTTP, a request to `funker.fleet` that fails like this gets the status 400.
    is_callers_error = True

    def __init__(self, name: str) -> None:
        super().__init__(_is_adopted([name]), hint="Choose another name for the function.")


class NotAFunction(FunctionNotFound):
    """Raised when a name refers to no function, but to an adopted service.

    `services` are the full names that it matches. A short name may match several.
    """

    def __init__(self, name: str, services: Sequence[str]) -> None:
        super().__init__(
            _is_adopted(services),
            hint="Reach it through its proxy, and change it in its stack file or with Docker. "
            "`funker inspect`, `funker logs` and `funker calls` work for it.",
            function=name,
        )
        self.services = services

    def service(self) -> str:
        """Return the service's full name. Raises `AmbiguousFunction` if there are several."""
        if len(self.services) > 1:
            raise ambiguous_name(self.function, self.services) from None
        return self.services[0]


def _is_adopted(names: Sequence[str]) -> str:
    if len(names) > 1:
        return f"{', '.join(names)} are adopted services, and not functions"
    return f"{names[0]} is an adopted service, and not a function"


class AddressTaken(NameTaken):
    """Raised when a function's host name and path belong to another function."""

    def __init__(self, address: str, owner: str, *, claimant: str) -> None:
        super().__init__(
            f"{claimant} can't have the address {address}: it belongs to {owner}",
            hint="Choose another `--http-host` or `--http-path`. To move the address, first remove "
            f"{owner}, or deploy {owner} without the address.",
        )


class ImageMissing(BackendError):
    """Raised when an image doesn't exist, or when a node can't pull a function's image."""


class NoNodeFits(BackendError):
    """Raised when the scheduler finds no node for the function's replicas."""


class VolumeUnavailable(NoNodeFits):
    """A volume can't be used or moved without a risk to its data."""


class SubnetClash(BackendError):
    """Raised when the overlay network's subnet overlaps with another."""


class NetworkUnusable(BackendError):
    """Raised when Funker's own network is missing, or a network is unsuitable.

    That is: node-local, not attachable, or on another subnet than `--subnet`. A function's missing
    network raises `MissingResource`.
    """


class SourceChanged(BackendError):
    """A file has changed since the source was read."""


class MissingResource(BackendError):
    """Raised when a secret, config or network of the function doesn't exist."""

    #: Over HTTP, a request to `funker.fleet` that fails like this gets the status 400.
    is_callers_error = True


class DeployFailed(BackendError):
    """Raised when the new replicas fail to start.

    `traceback` is set if the handler failed to load. `output_tail` is the replicas' last output.
    """

    exit_code = 1

    def __init__(
        self, message: str, *, hint: str = "", traceback: str = "", output_tail: str = ""
    ) -> None:
        super().__init__(message, hint=hint)
        self.traceback = traceback
        self.output_tail = output_tail


class Unverified(DeployFailed):
    """Raised when Funker can't determine whether a new version works. The old version is kept."""

    exit_code = 125

    def __init__(self, name: str, cause: str, *, hint: str = "Try again.") -> None:
        super().__init__(f"can't verify that {name} loads its handler: {cause}", hint=hint)


class Overtaken(DeployFailed):
    """Raised when a function is modified concurrently with a deploy. The other change wins."""


class Preempted(Overtaken):
    """Raised when a more urgent command, such as a rollback, has cancelled a change."""


class ChangedOutside(Overtaken):
    """Raised when Docker, or a client without operation records, has changed the function."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name} was changed by another client in the meantime",
            hint=f"See `funker versions {name}`, and try again.",
        )


class Busy(BackendError):
    """Raised when a command can't wait for another change of the function."""


class Removed(Overtaken):
    """Raised when the function was removed during a deploy or another change."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name} was removed in the meantime", hint="Deploy it again if you still need it."
        )


class AccessNotEnforced(BackendError):
    """Raised when the running controller can't narrow a function's access. Nothing is deployed."""

    def __init__(self, name: str, effects: str, cause: str) -> None:
        super().__init__(
            f"{name} is still open: {effects}. The controller can't close it: {cause}",
            hint="Nothing was deployed. Run `funker up`, and try again.",
        )


class ControllerFailed(BackendError):
    """Raised when the controller fails to start. `output_tail` is its last output."""

    def __init__(self, message: str, *, hint: str = "", output_tail: str = "") -> None:
        super().__init__(message, hint=hint)
        self.output_tail = output_tail


class ControllerStalled(BackendError):
    """Raised when the local controller runs, but doesn't respond. Functions may still serve."""


class NodesNotReady(BackendError):
    """Raised when the controller is up, but some nodes can't start their part of it.

    `changes` are the lines that `up` would have returned.
    """

    def __init__(self, message: str, *, hint: str = "", changes: Sequence[str] = ()) -> None:
        super().__init__(message, hint=hint)
        self.changes = list(changes)


class UrlCheckFailed(DeployFailed):
    """Raised when a web app's URL is broken in its new replicas."""


class ReleaseCommandFailed(DeployFailed):
    """Raised when a release command fails or times out. The function is unchanged."""

    def __init__(self, name: str, how: str, *, output_tail: str = "") -> None:
        super().__init__(f"the release command of {name} {how}", output_tail=output_tail)
