"""Creates the key files of the local controller and of functions."""

from __future__ import annotations

from pathlib import Path

from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.store_backend import KEYS, stored_keys
from funker.protocol.key_files import make_client_key, make_keys, read, router_keys
from funker.protocol.key_permissions import GATEWAY, gateway_key
from funker.service.caddy_secret import make_caddy_key


def ensure_keys(state: StateDirectory) -> None:
    """Create the controller's missing keys. Existing keys are kept, so callers can still use them.

    The caller holds the lock. Raises `FunkerError` if the router's key is invalid.
    """
    if not (state.client_key.exists() and state.router_key.exists()):
        existing_keys = router_keys(str(state.router_key)) if state.router_key.exists() else None
        if existing_keys is None:  # the other keys work only with the lost router key
            for file in (state.gateway_key, *state.functions.glob("*.key")):
                file.unlink(missing_ok=True)
        router, client = make_keys(address=state.router_endpoint, router=existing_keys)
        state.write(state.router_key, router)
        state.write(state.client_key, client)
    if not state.caddy_key.exists():
        state.write(state.caddy_key, make_caddy_key())
    store = FileStore(state)
    if not (state.gateway_key.exists() and any(key.for_others for key in stored_keys(store))):
        state.write(state.gateway_key, _client_key(state))
        KEYS.put(store, gateway_key(read_public_key(state.gateway_key)), GATEWAY)


def ensure_function_key(state: StateDirectory, name: str) -> None:
    if not state.function_key(name).exists():
        make_function_key(state, name)


def make_function_key(state: StateDirectory, name: str) -> None:
    state.write(state.function_key(name), _client_key(state))


def read_public_key(file: Path) -> str:
    """Return the public key in a key file. Raises `Unauthorized` if the file is invalid."""
    return read(str(file), "CLIENT_PUBLIC")["CLIENT_PUBLIC"]


def _client_key(state: StateDirectory) -> str:
    router = router_keys(str(state.router_key)).public.decode()
    return make_client_key(router, address=state.router_endpoint)
