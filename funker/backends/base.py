"""The interface of a backend: `Backend` for the command line, `Fleet` for the reconciler.

A backend turns a `FunctionSpec` into replicas: `swarm` runs replicas as Docker services, `local` as
processes of this machine. Code outside of `funker.backends` uses both through this module. Backends
take no part in calls: `transport` and `controller` only open connections.

Every method may raise `BackendError` (`errors.py`). Docstrings name the subclasses that callers
handle.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Any, Protocol

from funker.backends.errors import BackendError
from funker.backends.models import DeployedFunction, Deployment, LogLine, NodeReport, Prepared, Seen
from funker.client.transport import base as transport
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import Key
from funker.protocol.messages import Call, Error, Pong, Result
from funker.spec import FunctionSpec
from funker.spec.content import Kind
from funker.spec.versions import NOTHING_SAID, About, Version

if TYPE_CHECKING:
    from funker.images.source.reader import Source

#: Entered while a deploy writes the function. Raises `Overtaken` if the deploy was withdrawn.
Permit = Callable[[], AbstractContextManager[None]]


class ImageBuilder(Protocol):
    """Builds and publishes what replicas run."""

    def ready(self) -> None:
        """Return if a deploy can start. Callers check this before a build that takes minutes."""

    def prepare(
        self,
        source: Source,
        *,
        base: str | None = None,
        registry: str | None = None,
        tag: str | None = None,
    ) -> Prepared:
        """Build what `deploy` runs for this source, unless it exists already.

        `tag` is an additional name for the image. A backend without images ignores `base` and
        `registry`. Raises `FunkerError` if the source can't be built.
        """

    def adopt(
        self,
        reference: str,
        name: str,
        *,
        port: int | None = None,
        base: str | None = None,
        registry: str | None = None,
    ) -> Prepared:
        """Prepare an existing image for the function `name`.

        The image of a web server on `port` gets the runtime, with the Python of `base`, and so does
        an image made for OpenFaaS. Raises `ImageMissing`, `Unsupported`, or another `FunkerError`.
        """

    def push(self, reference: str, registry: str) -> str:
        """Push a function's image, given by name or ID, and return its name by digest.

        Raises `ImageMissing`, `Unsupported`, or another `FunkerError`.
        """

    def runtime_versions(self, names: Collection[str]) -> dict[str, str]:
        """Return the version of the runtime that these functions' next replicas get, by name.

        Empty: the runtime has no version. A function is missing if its image is only elsewhere.
        """


class FunctionManager(Protocol):
    """Deploys, scales, inspects and removes functions."""

    def deploy(
        self,
        spec: FunctionSpec,
        *,
        about: About = NOTHING_SAID,
        seen: Seen | None = None,
        permit: Permit = nullcontext,
    ) -> Deployment:
        """Create or update a function, and return when its replicas are up.

        After a failed update the old version serves. `about` is stored with the new version.
        Raises `DeployFailed`, `Unverified`, or `Overtaken` if the function has changed since the
        caller has `seen` it.
        """

    def preview(self, spec: FunctionSpec) -> tuple[FunctionSpec | None, FunctionSpec]:
        """Return the function's present spec, and the spec that `deploy` would give it."""

    def deployed(self) -> dict[str, FunctionSpec]:
        """Return the spec of each deployed function, without the functions of stack files."""

    def functions(self) -> list[DeployedFunction]:
        """Return all functions, also those of stack files, sorted by name."""

    def find(self, name: str) -> DeployedFunction:
        """Return the function with this full name, or with this unambiguous short name.

        Raises `FunctionNotFound`, which suggests a name, or `AmbiguousFunction`. The other methods
        with a `name` look up functions in the same way.
        """

    def inspect(self, name: str) -> dict[str, object]:
        """Return all details of a function, ready for JSON."""

    def logs(
        self,
        name: str,
        *,
        follow: bool = False,
        tail: int | None = None,
        since: float | None = None,
    ) -> Iterator[LogLine]:
        """Yield a function's output: the last `tail` lines, or all lines since a Unix time.

        With `follow`, go on with new lines.
        """

    def scale(self, name: str, replicas: int, *, wait: bool = True) -> None:
        """Set the number of replicas, and with `wait` return when that many run.

        A function that is scaled by load is pinned to the number.
        """

    def unpin(self, name: str) -> None:
        """Let the autoscaler choose the number of replicas again. Raises `NoPolicy`."""

    def remove(self, name: str, *, wait: bool = True) -> None:
        """Remove a function, and with `wait` return when its replicas have finished their calls."""

    def renew_login(self, spec: FunctionSpec) -> None:
        """Give the nodes this machine's `docker login` for the function's image.

        A deploy does the same.
        """


class VersionStore(Protocol):
    """Keeps the version history, and rolls back."""

    def versions(self, name: str) -> Sequence[Version]:
        """Return the function's last versions, newest first. The first one runs."""

    def roll_back(self, version: Version, *, about: About) -> Deployment:
        """Deploy an earlier version again.

        The present version gets no more calls; new calls wait for the first replica.
        """

    def reject(self, spec: FunctionSpec, about: About) -> None:
        """Store a version that was tried and taken back, so that no rollback chooses it."""


class PendingDeployStore(Protocol):
    """Tracks project deploys that are incomplete."""

    def pending_deploys(self) -> dict[str, str]:
        """Return the note of each marked function. See `project.pending_deploys`."""

    def mark_pending_deploy(self, function: str, note: str) -> None:
        """Record that a deploy has yet to create or update the function."""

    def clear_pending_deploy(self, function: str) -> None:
        """Remove the function's mark, if it has one."""


class SecretStore(Protocol):
    """Stores secrets, and the contents of projects' secrets and configs."""

    def secrets(self, *, of_deployers: bool = False) -> list[str]:
        """Return the names of the secrets of `set_secret`, sorted: all, or the deployers'."""

    def set_secret(
        self,
        name: str,
        value: bytes,
        *,
        replace: bool = False,
        force: bool = False,
        of_deployers: bool = False,
    ) -> None:
        """Store a secret for functions. Raises `NameTaken` unless `replace` allows a new value.

        Functions get a new value in new replicas, once each function has passed a trial with it.
        Otherwise the old value stays, and this raises as `deploy`. `force` skips the trials.

        `of_deployers`: the value comes from a key for `funker.fleet`, so such keys may give the
        secret to any function.
        """

    def remove_secret(self, name: str) -> None:
        """Remove a secret that `set_secret` made. Raises `MissingResource`."""

    def keep_content(
        self, kind: Kind, of: str, content: bytes, *, make: bool = True
    ) -> tuple[str, bool]:
        """Store the content of a project's secret or config, and return its name and whether the
        content is new.

        `of` is the name in the project's file. Each content gets a name of its own, so functions
        that use an earlier content keep it. Without `make` nothing is stored.
        """

    def clear_contents(self, gone: Collection[str] = ()) -> None:
        """Remove the contents that no function and no stored version uses.

        New contents stay for a while, because their deploy may be under way, except those named in
        `gone`.
        """


class Endpoints(Protocol):
    """Opens connections to functions and the router, and reports public addresses."""

    def transport(self, name: str | None = None) -> AbstractContextManager[Transport]:
        """Open a connection for calls to a function, or to all functions.

        If the controller is up, calls go through its router.
        """

    def controller(self) -> AbstractContextManager[Controller]:
        """Open a connection to the router. Raises `NoController`."""

    def gateway(self) -> str:
        """Return the `HOST:PORT` of the functions' URLs, or an empty string."""

    def https(self) -> int:
        """Return the port where functions with a host name have HTTPS, or 0."""

    def page_host(self) -> str:
        """Return the host name that `up --dashboard-host` has set, or an empty string."""

    def preview_host(self) -> str:
        """Return the domain that `up --preview-host` gave previews, or an empty string."""


class ControllerManager(Protocol):
    """Starts and stops the controller."""

    def up(self, given: Mapping[str, str], *, reset: bool = False) -> list[str]:
        """Bring the controller up, and return when it answers. Returns a line for each change.

        `given` has settings by variable (`CONTROLLER_SETTINGS`); empty ones get their default. The
        others stay as the last `up` set them, or with `reset` get their default.
        """

    def down(self) -> list[str]:
        """Take the controller down and keep the functions. Returns a line for each change."""

    def nodes(self) -> list[NodeReport]:
        """Return what runs on each node, sorted by the nodes' names."""

    def jobs_problem(self) -> BackendError | None:
        """Return why jobs don't run although the controller is up; None: they run."""


class KeyStore(Protocol):
    """Stores and rotates keys."""

    def init_keys(self) -> list[str]:
        """Create the controller's keys unless they exist. Returns a line for each change."""

    def client_key(self) -> str:
        """Return the key file (`funker.protocol.key_files`) of the command line and of stack files.

        The file has the router's address if other machines can reach the router. Raises
        `NoController`.
        """

    def keys(self) -> list[Key]:
        """Return the keys that `add_key` stored, sorted by name."""

    def add_key(self, key: Key) -> None:
        """Store a key. The reconciler sends it to the router. Raises `NameTaken`."""

    def replace_key(self, key: Key) -> None:
        """Store a key in place of the one with its name. The name is never without a key."""

    def remove_key(self, name: str) -> None:
        """Remove a key if it exists."""

    def rotate_key(self, name: str) -> str:
        """Replace a function's key, and with it the replicas, as a deploy does.

        Returns the public half of the old key, which the router is about to refuse. If the new
        replicas fail, the old ones go on, and the old key stays valid.
        """


class Backend(
    ImageBuilder,
    FunctionManager,
    VersionStore,
    PendingDeployStore,
    SecretStore,
    Endpoints,
    ControllerManager,
    KeyStore,
    Protocol,
):
    """All of the interfaces above. Code that needs only one of them can ask for that one."""

    @property
    def name(self) -> str:
        """`swarm` or `local`."""

    @property
    def place(self) -> str:
        """Where this backend runs functions, for people: an engine's address or a directory."""

    @property
    def network(self) -> str:
        """The Docker network on which callers reach functions. Empty: this machine."""

    @property
    def registry(self) -> str:
        """The registry for functions whose config names none. Empty: images aren't pushed."""


class Fleet(Protocol):
    """The functions of a backend, as the reconciler watches and scales them.

    One thread at a time calls these methods, but `wait` may run beside the others.
    """

    def observe(self) -> list[DeployedFunction]:
        """Return all functions, also those of stack files, sorted by name."""

    def lost_nodes(self) -> list[str]:
        """Return the names of the nodes that were down at the last `observe`."""

    def keys(self) -> list[Key]:
        """Return all keys except the controller's own, with those of the observed functions."""

    def wait(self, seconds: float) -> None:
        """Return when something may have changed, or after `seconds`."""

    def scale(self, numbers: Mapping[str, int]) -> dict[str, FunkerError]:
        """Set the autoscaler's numbers of replicas, by function, and return the errors.

        All functions are scaled in one step, because hundreds may get calls at the same moment.
        Functions that a person has just pinned keep their number.
        """

    def revive(self, name: str) -> bool:
        """Start missing replicas and end surplus ones that the backend has forgotten.

        Returns whether replicas were started.
        """

    def put_back(self, name: str, version: str) -> bool:
        """Restore an observed version of a function; return False if it is no longer known."""


# -- connections -------------------------------------------------------------------------------


class Transport(transport.Transport, Protocol):
    """A connection to replicas. Threads may share it."""

    def ping(self, function: str) -> Pong:
        """Return the state of the function's replicas."""

    def close(self) -> None:
        """Abandon open calls and close the connection. May be called again."""


class Controller(Protocol):
    """A connection to the router, for calls and questions (`QUERY`, docs/internals/protocol.md)."""

    def run(self, call: Call, *, cancel: threading.Event | None = None) -> Result | Error:
        """See `Transport.run`."""

    def query(self, what: str, *, function: str = "", id: str = "", limit: int = 0) -> Any:
        """Return the answer's JSON value. `what` is `status`, `calls`, `call` or `key`.

        Raises `RouterUnavailable`, or `NoController` if no controller is up.
        """

    def news(
        self, what: str, *, function: str = "", limit: int = 0, wait_s: float = ...
    ) -> Iterator[Any]:
        """Yield the answer of `query` now and after each change. See `RouterQueries.news`."""
