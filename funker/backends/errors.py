"""The errors of backends. Each has a hint that says what to do."""

from __future__ import annotations

from collections.abc import Mapping

from funker.protocol.errors import FunkerError

LOGIN_HINT = (
    "A private registry needs `docker login`. Deploys with a key use the controller's login "
    "instead: an operator stores or renews it with `funker up --with-registry-auth HOST`."
)


class BackendError(FunkerError):
    """The base class of all errors of backends."""


class Unsupported(BackendError):
    """Raised for an option that a backend doesn't have."""

    exit_code = 2

    def __init__(self, backend: str, option: str, *, hint: str) -> None:
        name = option.replace("_", "-")  # as in `--limit-memory`
        super().__init__(f"{name}: the {backend} backend has no such thing", hint=hint)
        self.backend = backend
        self.option = option


class EngineUnavailable(BackendError):
    """Raised when no Docker engine answers where one should."""


class UnknownContext(BackendError):
    """Raised when a Docker context doesn't exist or can't be read."""


class NotASwarm(BackendError):
    """Raised when the engine is in no swarm."""


class NotAManager(BackendError):
    """Raised when the engine's node can't manage its swarm: a worker, locked, or no leader."""


class NoPolicy(BackendError):
    """Raised when a function shall be scaled by load, but has no limits for its replicas."""

    exit_code = 2

    def __init__(self, name: str, *, stack: str = "") -> None:
        hint = "Deploy it without `--replicas`, or with `--min` and `--max`."
        if stack:
            hint = f"Give it labels in the file of the stack {stack}, like `funker.scale.max: 20`."
        super().__init__(f"{name} has a fixed number of replicas, and no policy", hint=hint)


class NoController(BackendError):
    """Raised when the controller isn't up."""


class NameTaken(BackendError):
    """Raised when the name belongs to something that Funker must not change."""

    exit_code = 2


class AddressTaken(NameTaken):
    """Raised when a function's host name and path belong to another function."""

    def __init__(self, address: str, owner: str, *, wanted_by: str) -> None:
        super().__init__(
            f"{wanted_by} can't have the address {address}: it belongs to {owner}",
            hint="Choose another `--http-host` or `--http-path`. To move the address, first remove "
            f"{owner}, or deploy {owner} without the address.",
        )


class ImageMissing(BackendError):
    """Raised when an image doesn't exist, or when a node can't get a function's image."""


class NoNodeFits(BackendError):
    """Raised when the scheduler finds no node for the function's replicas."""


class JobsOnSeveralNodes(BackendError):
    """Raised when several nodes have jobs, and `up` wasn't told which jobs to use."""

    def __init__(self, nodes: Mapping[str, str]) -> None:
        told = "; ".join(f"{name} has {jobs}" for name, jobs in nodes.items())
        super().__init__(
            f"there are jobs on several nodes: {told}",
            hint="Say which to go on with: `funker up --jobs-on NODE`. The others stay on their "
            "disks.",
        )
        #: A description of the jobs, by the nodes' host names.
        self.nodes = nodes


class SubnetClash(BackendError):
    """Raised when the overlay's addresses overlap with others."""


class NetworkUnusable(BackendError):
    """Raised when a network is missing or can't carry calls."""


class MissingResource(BackendError):
    """Raised when a secret, config or network of the function doesn't exist."""


class DeployFailed(BackendError):
    """Raised when the new replicas don't come up.

    `traceback` is the handler's if the handler can't be loaded, `output_tail` the last output of
    the replicas.
    """

    exit_code = 1

    def __init__(
        self, message: str, *, hint: str = "", traceback: str = "", output_tail: str = ""
    ) -> None:
        super().__init__(message, hint=hint)
        self.traceback = traceback
        self.output_tail = output_tail


class Unverified(DeployFailed):
    """Raised when Funker can't find out whether a new version works. The old version stays."""

    exit_code = 125

    def __init__(self, name: str, cause: str, *, hint: str = "Try again.") -> None:
        super().__init__(f"can't verify that {name} loads its handler: {cause}", hint=hint)


class Overtaken(DeployFailed):
    """Raised when another user changes the function during a deploy. The other change stays."""


class Removed(Overtaken):
    """Raised when the function was removed during a deploy or another change."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name} was removed meanwhile", hint="Deploy it again if you still want it."
        )


class ControllerFailed(BackendError):
    """Raised when the controller doesn't come up. `output_tail` is its last output."""

    def __init__(self, message: str, *, hint: str = "", output_tail: str = "") -> None:
        super().__init__(message, hint=hint)
        self.output_tail = output_tail
