"""The shared state and the base class of requests to `funker.fleet`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import ClassVar

from funker.backends.base import Backend
from funker.backends.errors import NotAFunction
from funker.backends.models import DeployedFunction
from funker.protocol.errors import FunctionNotFound, Unauthorized
from funker.protocol.key_permissions import CONTROL, PREVIEW, covers_previews
from funker.reconciler.api.background_deploys import BackgroundDeploys
from funker.reconciler.api.open_deploys import OpenDeploys
from funker.service.builtin_request import Request


class FleetContext:
    """The backend, and the background deploys that may not be visible in it yet."""

    def __init__(self, backend: Backend, *, remote_deploy: bool, base: str | None = None) -> None:
        self.backend = backend
        self.remote_deploy = remote_deploy
        #: The base image of all functions.
        self.base = base
        self.deploys = BackgroundDeploys(backend)
        self.open_deploys = OpenDeploys(backend)

    def functions(self) -> list[DeployedFunction]:
        """Return all functions, including functions being deployed."""
        # Read the pending deploys first. One that finishes in between is then listed by the
        # backend.
        pending = {function.name: function for function in self.deploys.pending_functions()}
        deployed = {function.name: function for function in self.backend.functions()}
        return [function for _, function in sorted((pending | deployed).items())]

    def find(self, name: str) -> DeployedFunction:
        """Return a function by its name. Raises `FunctionNotFound`, `AmbiguousFunction`."""
        deploy = self.deploys.latest.get(name)
        # Check this before querying the backend, since the deploy may finish in between.
        is_pending = deploy is not None and deploy.is_in_progress
        try:
            return self.backend.find(name)
        except FunctionNotFound as error:
            if deploy is None or (isinstance(error, NotAFunction) and name in error.services):
                raise
            if is_pending:
                return deploy.function()
            error.hint = f"{deploy.problem[:1].upper()}{deploy.problem[1:]}"
            raise

    def is_granted(self, caller: str, allows: Callable[[Sequence[str]], bool]) -> bool:
        """Whether the caller is an operator, or all call grants under its name allow something."""
        keys = self.backend.keys()
        grants = [key.call for key in keys if key.name == caller]
        grants += [
            spec.may_call for name, spec in self.backend.deployed().items() if name == caller
        ]
        return caller in ("", CONTROL) or (bool(grants) and all(map(allows, grants)))

    def may_preview(self, caller: str, preview_name: str) -> bool:
        project = preview_name.partition("/")[0]
        return self.is_granted(caller, lambda patterns: covers_previews(patterns, project))

    def require_preview_permission(self, caller: str, preview_name: str) -> None:
        """Raise `Unauthorized` unless the caller may manage the previews of this project."""
        project = preview_name.partition("/")[0]
        if not self.may_preview(caller, preview_name):
            raise Unauthorized(
                f"the key {caller} isn't for previews of {project}",
                hint=f"`funker keys create NAME --call {PREVIEW}:{project}` makes one.",
            )


class FleetRequest(Request):
    """A request, with its arguments as fields."""

    #: Whether the request is allowed only with `funker up --remote-deploy`.
    requires_remote_deploy: ClassVar[bool] = False

    def handle(self, fleet: FleetContext) -> object:
        """Handle the request. Runs in a worker thread. Raises `FunkerError`."""
        raise NotImplementedError
