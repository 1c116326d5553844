"""Selects and connects a command's backend. No other CLI module does this."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator
from enum import StrEnum
from typing import TYPE_CHECKING, Any, NamedTuple

from funker.cli import output
from funker.cli.exit_codes import UsageError

if TYPE_CHECKING:
    from collections.abc import Mapping

    import typer

    from funker.backends.base import Backend
    from funker.backends.models import Deployment
    from funker.backends.swarm.engine.client import Engine
    from funker.client.transport.threaded import Routed
    from funker.migrations.migration import Migration


class BackendName(StrEnum):
    SWARM = "swarm"
    LOCAL = "local"


class HttpAddress(NamedTuple):
    """Where the gateway of a temporary controller listens."""

    #: `[HOST:]PORT`, `off`, or empty for the first free one of the default ports.
    address: str
    #: Whether it is an error if the address is in use. Otherwise a default port replaces it.
    is_required: bool = False


NO_GATEWAY = HttpAddress("off")
#: The commands that may use the temporary controller of `funker dev`. The others need no
#: controller, or create something that would silently end with `dev`, as `deploy` does.
_COMMANDS_BESIDE_DEV = (
    "call calls diff exec inspect invite jobs keys logs ls map mcp open publish replay restart "
    "rm rollback scale secret sleep submit versions wake"
)


class ForegroundBackend(NamedTuple):
    """The backend that hosts the temporary functions of `run` and `dev`."""

    backend: Backend
    #: Environment variables that another terminal needs to reach the backend.
    variables: Mapping[str, str]
    #: The id that marks the command's functions. On this machine, they end with the command.
    owner: str
    #: Whether functions are processes of this machine, rather than services beside production's.
    is_on_this_machine: bool = True
    #: Whether the backend was started for this command alone.
    private: bool = False
    #: Kills the remaining functions of a private backend.
    kill: Callable[[], None] | None = None
    #: Gives a private backend the user's secret of this name. Raises `MissingResource`.
    provide_secret: Callable[[str], object] = str


class Session:
    """A command's backend, selected and connected on first use.

    In order of precedence: `--backend` or `--context` on the command line, FUNKER_BACKEND, a
    running local controller, the swarm of the current Docker context, the temporary controller of a
    running `funker dev`.
    """

    def __init__(
        self,
        *,
        context: str | None = None,
        backend: BackendName | None = None,
        environ: Mapping[str, str] = os.environ,
        command: str = "",
    ) -> None:
        """`backend` comes from the command line or FUNKER_BACKEND."""
        self._command = command
        self._looks_for_dev = command in _COMMANDS_BESIDE_DEV.split()
        self._context = context
        self._backend_name = backend
        self.environ = environ
        self._engine: Engine | None = None
        #: Whether the controller's release has yet to be checked, as the command changes something.
        self.needs_same_release = False

    @classmethod
    def of(cls, ctx: typer.Context) -> Session:
        """Create the session from the global options. Raises `UsageError`."""
        root = ctx.find_root()
        params = root.params
        context: str | None = params.get("context")
        name: str | None = params.get("backend")
        backend_name = BackendName(name) if name else None
        if context and _is_from_command_line(ctx, "context"):
            if backend_name is BackendName.LOCAL and _is_from_command_line(ctx, "backend"):
                raise UsageError(
                    "--context and --backend local exclude each other",
                    hint="Only a swarm has docker contexts.",
                )
            backend_name = BackendName.SWARM
        return cls(context=context, backend=backend_name, command=root.invoked_subcommand or "")

    @property
    def is_swarm_selected(self) -> bool:
        """Whether the user has asked for the swarm. Only valid before a backend is opened."""
        return self._backend_name is BackendName.SWARM

    @property
    def state_directory(self) -> str:
        """The user's state directory on this machine. It may not exist."""
        from funker.backends.local import paths

        return paths.root(self.environ)

    def local_router_address(self) -> str:
        """Return the address of the local backend's router, or "" for another backend."""
        from funker.backends.local import paths

        is_local = self.backend_name() is BackendName.LOCAL
        return paths.router_endpoint(self.state_directory) if is_local else ""

    @property
    def has_selection(self) -> bool:
        """Whether a backend or a context has been selected."""
        return self._context is not None or self._backend_name is not None

    def prefer_context(self, context: str) -> None:
        """Use this Docker context, unless the user has selected a backend or a context."""
        if context and not self.has_selection:
            self._context = context
            self._backend_name = BackendName.SWARM

    def backend_name(self) -> BackendName:
        """Return the backend's name. Cached, because a local controller may start meanwhile."""
        if self._looks_for_dev:
            self._looks_for_dev = False
            self._select_beside_dev()
        if self._backend_name is None:
            self._backend_name = (
                BackendName.LOCAL
                if _is_local_controller_running(self.environ)
                else BackendName.SWARM
            )
        return self._backend_name

    def _select_beside_dev(self) -> None:
        """Select a running `funker dev` if the user has nothing else, and say what is used.

        Raises `UsageError` if there are several.
        """
        from funker.backends import dev_discovery

        has_own_router = self.environ.get("FUNKER_ROUTER") or self.environ.get("FUNKER_KEY_FILE")
        if self.is_swarm_selected or has_own_router:
            return
        if not (devs := dev_discovery.running(self.environ)):
            return
        others = ", or ".join(f"FUNKER_STATE_DIR={dev.root} ({dev.directory})" for dev in devs)
        if other := self._other_than_dev():
            output.note(f"using {other}. To reach the running `funker dev`, set {others}")
            return
        self._backend_name = BackendName.LOCAL
        if self._command == "secret":  # in the temporary controller, a secret would be lost
            output.note("using this machine's secrets. Restart `funker dev` after replacing one")
        elif len(devs) > 1:
            hint = f"Run this command in the directory of one of them, or set {others}."
            raise UsageError("`funker dev` is running more than once", hint=hint)
        else:
            self.environ = {**self.environ, "FUNKER_STATE_DIR": devs[0].root}
            output.note(f"using the temporary controller of `funker dev` in {devs[0].directory}")

    def _other_than_dev(self) -> str:
        """Describe the backend that takes precedence over `funker dev`. Empty if there is none."""
        from funker.backends import dev_discovery

        is_stopped = dev_discovery.has_stopped_controller(self.environ)
        if _is_local_controller_running(self.environ) or (self._backend_name and is_stopped):
            return "the local controller of `funker up`"
        if self._backend_name is None and (
            is_stopped or self._context or dev_discovery.may_have_swarm(self.environ)
        ):
            return f"the swarm of {self.engine().host}"
        return ""

    def backend(self, *, subnet: str | None = None) -> Backend:
        """Return the backend. `subnet` applies to the `funker` network if a deploy creates it.

        Raises `BackendError`, or `UsageError` for a deploy to a temporary controller.
        """
        if self._command == "deploy" and not self.is_swarm_selected:
            from funker.backends import dev_discovery

            if dev_discovery.is_selected(self.environ):
                raise UsageError(
                    "FUNKER_STATE_DIR selects the temporary controller of `funker dev`, whose "
                    "functions and volumes are deleted when it ends",
                    hint="Unset the variable, and run `funker up` for a controller that stays.",
                )
        backend = open_backend(self, subnet=subnet)
        if self.needs_same_release:
            from funker.backends.installation_format import require_current

            self.check_release(backend.controller_release)
            require_current(backend.stored_format())
        return backend

    def check_release(self, read_release: Callable[[], str | None]) -> None:
        """Raise `OtherRelease` if the command needs its own release in the controller."""
        if self.needs_same_release:
            from funker.backends.release_check import require_same_release

            require_same_release(read_release())
            self.needs_same_release = False

    def quick_transport(self, name: str) -> Routed | None:
        """Connect to a function without loading the backend. None if that takes the backend."""
        if self.backend_name() is not BackendName.LOCAL:
            return None
        from funker.backends.local.install import quick_transport

        return quick_transport.connect(self.environ, name)

    @contextlib.contextmanager
    def foreground_backend(
        self, *, join: bool, http: HttpAddress = NO_GATEWAY
    ) -> Iterator[ForegroundBackend]:
        """Yield the backend for the temporary functions of `run` or `dev`.

        Unless the swarm was selected, this starts a private local controller, where names can't
        collide. With `join`, a running local controller is reused instead. Raises `BackendError`.
        """
        owner = os.urandom(8).hex()
        if self.is_swarm_selected:
            variables = {"FUNKER_BACKEND": str(BackendName.SWARM)}
            if self._context:
                variables["FUNKER_CONTEXT"] = self._context
            yield ForegroundBackend(self.backend(), variables, owner, is_on_this_machine=False)
        elif (
            join
            and self.backend_name() is BackendName.LOCAL
            and _is_local_controller_running(self.environ)
        ):
            from funker.backends.local.state import StateDirectory
            from funker.backends.local.temporary_owners import owning

            with owning(StateDirectory.of(self.environ), owner):
                yield ForegroundBackend(self.backend(), {}, owner)
        else:
            from funker.backends import dev_discovery
            from funker.backends.local.temporary import temporary_controller
            from funker.backends.local.temporary_owners import owning

            with (
                temporary_controller(
                    self.environ, http=http.address, is_http_required=http.is_required
                ) as controller,
                owning(controller.state, owner),
            ):
                if self._command == "dev":
                    dev_discovery.offer(str(controller.state.root), self.environ)
                yield ForegroundBackend(
                    controller.backend,
                    controller.variables,
                    owner,
                    private=True,
                    kill=controller.skip_drain,
                    provide_secret=controller.provide_secret,
                )

    def engine(self) -> Engine:
        """Return the swarm's engine. Raises `BackendError`."""
        if self._engine is None:
            from funker.backends.swarm.engine.client import connect

            self._engine = connect(self._context)
        return self._engine

    def build_backend(self) -> Backend:
        """Return the backend that builds images for a remote swarm.

        Raises `BackendError`.
        """
        if self._backend_name is BackendName.LOCAL:  # the controller is on this machine
            return self.backend()
        from funker.backends.swarm.backend import Swarm

        return Swarm(self.engine())

    def close(self) -> None:
        if self._engine is not None:
            self._engine.close()


def backend_of(ctx: typer.Context) -> Backend:
    """Return the backend of the running command. Raises `BackendError`."""
    session: Session = ctx.obj
    return session.backend()


def open_backend(session: Session, *, subnet: str | None) -> Backend:
    """Import and open only the selected backend, because the Docker SDK is slow to import."""
    match session.backend_name():
        case BackendName.LOCAL:
            from funker.backends.local.backend import Local

            return Local(session.environ)
        case BackendName.SWARM:
            from funker.backends.swarm.backend import Swarm

            return Swarm(session.engine(), subnet=subnet)


def open_migration(session: Session) -> Migration[Any]:
    """Return the steps that the selected backend's data lacks. Raises `BackendError`."""
    if session.backend_name() is BackendName.LOCAL:
        from funker.backends.local.state import StateDirectory
        from funker.migrations.local import LocalMigration

        return LocalMigration(StateDirectory.of(session.environ))
    from funker.migrations.swarm.steps import SwarmMigration

    return SwarmMigration(session.engine())


def renew_runtime(
    session: Session, name: str, *, registry: str | None, force: bool
) -> Deployment | None:
    """Upgrade a function to the current runtime. Return None if it is already up to date.

    `force` skips the check for databases on no volume. Raises `FunkerError`.
    """
    if session.backend_name() is BackendName.LOCAL:
        from funker.backends.local.install.lifecycle import require_current

        require_current(session.backend().find(name).name, session.environ)
        return None
    from funker.backends.swarm import runtime_upgrade
    from funker.backends.swarm.images.function_images import is_too_old
    from funker.deploy.database_guard import require_no_silent_replicas, require_saved

    def precondition(old_image: str) -> None:
        if force:
            return
        function = session.backend().find(name)
        if is_too_old(session.engine(), old_image):
            require_no_silent_replicas(function)
        else:
            require_saved(session.backend(), function.spec, "a rebuild")

    return runtime_upgrade.upgrade_runtime(
        session.engine(), name, registry=registry, precondition=precondition
    )


def _is_local_controller_running(environ: Mapping[str, str]) -> bool:
    from funker.backends.local import is_running

    return is_running(environ)


def _is_from_command_line(ctx: typer.Context, option: str) -> bool:
    """Whether a global option was set on the command line, not by an environment variable."""
    source = ctx.find_root().get_parameter_source(option)
    return source is not None and source.name == "COMMANDLINE"
