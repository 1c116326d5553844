"""Sends requests to `funker.fleet` with a key, for the commands that take `--key`."""

from __future__ import annotations

from collections.abc import Mapping

from funker.backends.errors import DeployFailed
from funker.backends.release_check import require_same_release, router_release
from funker.client.builtin_request import BuiltinRequest
from funker.client.transport.base import RouterQueries
from funker.client.transport.pool import open_transport
from funker.protocol.errors import FunctionError, Unauthorized
from funker.protocol.key_files import read_client_keys
from funker.protocol.key_permissions import DEPLOY

#: Long, because a restart or a removal responds only when it has finished.
_TIMEOUT_S = 600.0


class FleetClient:
    def __init__(self, key_file: str, environ: Mapping[str, str]) -> None:
        """Raises `FunkerError` for an invalid key file."""
        try:
            read_client_keys(key_file)  # otherwise the router would report the missing file
        except Unauthorized as error:
            error.hint = f"Create it with `funker keys create ci --call {DEPLOY} > {key_file}`."
            raise
        self._router = open_transport({**environ, "FUNKER_KEY_FILE": key_file})
        self._is_release_checked = False

    def send[T](self, request: BuiltinRequest[T], *, idempotent: bool = False) -> T:
        """Return the result. Raises `DeployFailed` for a refusal, or another `FunkerError`."""
        if not self._is_release_checked and isinstance(self._router, RouterQueries):
            require_same_release(router_release(self._router))
            self._is_release_checked = True
        call = request.call(timeout=_TIMEOUT_S, idempotent=idempotent)
        try:
            return request.result(self._router.run(call))
        except FunctionError as error:
            raise DeployFailed(error.message, hint=error.hint) from None

    def close(self) -> None:
        self._router.close()
