"""Creates, replaces and removes keys for users and for programs outside of functions.

Only the creator sees the secret key and the HTTP token. Funker stores neither.
"""

from __future__ import annotations

import difflib
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from funker.admin import jobs_admin_api
from funker.backends.errors import (
    ControllerFailed,
    MissingResource,
    NameTaken,
    NoController,
    NodeUnavailable,
)
from funker.backends.interfaces.combined import KeyManager
from funker.backends.interfaces.connections import Connector, Controller
from funker.backends.interfaces.keys import KeyStore
from funker.client.jobs import build_jobs_call
from funker.client.jobs_api import JobStatus
from funker.names.canaries import canary_of
from funker.progress_log import report_progress, report_warning
from funker.protocol.defaults import CATALOGUE_OVERDUE_S
from funker.protocol.errors import FunkerError, RouterUnavailable
from funker.protocol.http_tokens import credential, http_token
from funker.protocol.key_files import make_client_key, parse
from funker.protocol.key_permissions import Key
from funker.protocol.status import RouterStatus
from funker.spec.environments import is_preview
from funker.spec.parse.values import SpecError, check_name, parse_patterns

#: The name prefix that is reserved for the controller's own keys.
RESERVED_PREFIX = "funker"
#: How long to wait for the reconciler to send a key change to the router, and for job queries.
_CONTROLLER_TIMEOUT_S = 10.0
#: How long Swarm may take to replace a reconciler whose node is lost. It usually takes about 25 s.
_RECONCILER_RESTART_S = 100.0
#: How often to query the router for a key, and for its status, which is much larger.
_POLL_INTERVAL_S = 0.05
_STATUS_INTERVAL_S = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class NewKey:
    """A key with its secrets."""

    key: Key
    #: The key file for FUNKER_KEY_FILE.
    file: str
    #: For `Authorization: Bearer TOKEN`.
    token: str


#: Delivers a new key's secrets to the user. If it raises, the change is rolled back.
Deliver = Callable[[NewKey], None]


def create_key(
    backend: KeyManager,
    name: str,
    *,
    call: Sequence[str],
    serve: Sequence[str],
    ttl_s: float = 0.0,
    deliver: Deliver = lambda _: None,
) -> NewKey:
    """Create a key for these functions, and wait until the router accepts it.

    The key expires after `ttl_s`, or never if that is 0. Raises `SpecError`, `NameTaken`,
    `NoController` or another `BackendError`.
    """
    new_key = _new_key(backend, name, call, serve, expires=time.time() + ttl_s if ttl_s else 0.0)
    if _stored(backend, name) is not None:
        raise NameTaken(
            f"a key {name} already exists",
            hint=f"Choose another name, or replace it: `funker keys create {name} --replace`.",
        )
    # During the smoke tests of its first deploy, a function has only a canary.
    spec = backend.deployed_spec(name) or backend.deployed_spec(canary_of(name))
    if spec and is_preview(spec.labels):
        raise NameTaken(
            f"{name} is the function of a preview, whose code would get the key's jobs",
            hint="Choose another name.",
        )
    if spec and not new_key.key.may_serve(name):  # jobs identify a function's key by its name
        raise NameTaken(
            f"{name} is also a function, whose jobs the key could read and change",
            hint="Choose another name.",
        )
    backend.add_key(new_key.key)
    try:
        _wait_for_router(backend, new_key.key, is_known=True)
        deliver(new_key)
    except BaseException:  # its secret is lost
        backend.remove_key(name)
        raise
    return new_key


def replace_key(
    backend: KeyManager,
    name: str,
    *,
    call: Sequence[str] | None = None,
    serve: Sequence[str] | None = None,
    ttl_s: float | None = None,
    deliver: Deliver = lambda _: None,
) -> NewKey:
    """Replace the key with this name, and wait until the router rejects the old one.

    Jobs refer to a key by name, so they continue with the new key. Arguments that are None keep the
    old key's permissions or expiry. A missing key is created. Raises like `create_key`; the old key
    then stays valid.
    """
    if (old := _stored(backend, name)) is None:
        return create_key(
            backend, name, call=call or (), serve=serve or (), ttl_s=ttl_s or 0.0, deliver=deliver
        )
    if ttl_s is not None:
        expires = time.time() + ttl_s if ttl_s else 0.0
    elif old.is_expired(time.time()):
        hint = "Set the new key's lifetime: `--expires 90d`, or `--expires 0` for no expiry."
        raise SpecError("expires", f"the key {name} has expired", hint=hint)
    else:
        expires = old.expires
    call = old.call if call is None else call
    serve = old.serve if serve is None else serve
    new_key = _new_key(backend, name, call, serve, expires=expires)
    with backend.controller():  # raises before anything changes
        pass
    try:
        backend.replace_key(new_key.key)
        _wait_for_router(backend, new_key.key, is_known=True)
        _wait_for_router(backend, old, is_known=False)
        deliver(new_key)
    except BaseException:  # the new secret is lost
        if _stored(backend, name) == new_key.key:  # and wasn't removed or replaced meanwhile
            backend.replace_key(old)
        raise
    return new_key


def require_no_key_named(backend: KeyStore, function: str) -> None:
    """Raise `NameTaken` if a new function would share its jobs with a key of the same name."""
    if (key := _stored(backend, function)) and not key.may_serve(function):
        raise NameTaken(
            f"{function} is also a key, which could read and change the function's jobs",
            hint=f"Choose another name, or remove the key: `funker keys rm {function}`.",
        )


def _stored(backend: KeyStore, name: str) -> Key | None:
    keys = backend.keys()
    return next((key for key in keys if key.name == name), None)


def _new_key(
    backend: KeyStore, name: str, call: Sequence[str], serve: Sequence[str], *, expires: float
) -> NewKey:
    """Generate a key without storing it. Raises `SpecError`, `NoController`."""
    _validate_name(name)
    may_call = parse_patterns(call, field="call")
    may_serve = parse_patterns(serve, field="serve")
    if not may_call and not may_serve:
        raise SpecError(
            "call",
            f"the key {name} would have no permissions",
            hint="Add `--call 'shop_*'` or `--serve add`.",
        )
    shared = parse(backend.client_key())
    file = make_client_key(shared["ROUTER_PUBLIC"], address=shared.get("ROUTER_ADDRESS", ""))
    fields = parse(file)
    token = http_token(fields["CLIENT_SECRET"])
    key = Key(
        name,
        fields["CLIENT_PUBLIC"],
        call=may_call,
        serve=may_serve,
        token=credential(token),
        expires=expires,
    )
    return NewKey(key=key, file=file, token=token)


def remove_key(backend: KeyManager, name: str) -> None:
    """Remove a key, and wait until the router rejects it.

    Raises `MissingResource` with a suggestion, or another `BackendError`.
    """
    _validate_name(name)
    keys = backend.keys()
    key = next((key for key in keys if key.name == name), None)
    if key is None:
        matches = difflib.get_close_matches(name, [key.name for key in keys], n=1)
        hint = f"Did you mean {matches[0]}?" if matches else "`funker keys ls` lists all keys."
        raise MissingResource(f"there is no key {name}", hint=hint)
    backend.remove_key(name)
    try:
        _wait_for_router(backend, key, is_known=False)
    except NodeUnavailable as error:
        report_warning(f"the router may still accept the key {name}: {error.message}")
    except FunkerError as error:
        if backend.has_controller():  # without a router, the key is useless
            error.add_hint(f"The key {name} is removed, but the router may still accept it.")
            raise


def dependent_jobs(backend: Connector, name: str) -> tuple[int, list[JobStatus]]:
    """Return how many jobs need a key to finish, and the oldest of them. Raises `FunkerError`."""
    if problem := backend.jobs_problem():
        raise problem
    request = jobs_admin_api.dependents(name)
    call = build_jobs_call(request, deadline=_CONTROLLER_TIMEOUT_S)
    with backend.controller() as controller:  # FUNKER_KEY_FILE may name this very key
        dependents = request.result(controller.run(call))
    return dependents["count"], dependents["jobs"]


def rotate_key(backend: KeyManager, name: str) -> None:
    """Give a function a new key, and wait until the router rejects the old one.

    Replicas are replaced as in a deploy: no call is lost. Raises like `KeyStore.rotate_key`.
    """
    old_public_key = backend.rotate_key(name)
    _wait_for_router(backend, Key(name, old_public_key), is_known=False)


def _validate_name(name: str) -> None:
    check_name(name)
    if name.startswith(RESERVED_PREFIX):
        raise SpecError(
            "name",
            f"{name} is reserved for the controller's own keys",
            hint=f"Choose a name that doesn't begin with {RESERVED_PREFIX}.",
        )


def _wait_for_router(backend: Connector, key: Key, *, is_known: bool) -> None:
    with backend.controller() as controller:

        def arrives_in_time() -> bool:
            deadline = time.monotonic() + _CONTROLLER_TIMEOUT_S
            while bool(controller.query("key", id=key.public)) != is_known:
                if time.monotonic() >= deadline:
                    return False
                time.sleep(_POLL_INTERVAL_S)
            return True

        if arrives_in_time():
            return
        if _may_be_restarting(controller):
            _wait_for_reconciler(controller)
        # The reconciler's first report after a pause may be older than the change.
        if not arrives_in_time():
            raise ControllerFailed(
                f"the router hasn't received the change to the key {key.name}",
                hint="The reconciler may be down: `funker up` restarts it.",
            )


def _may_be_restarting(controller: Controller) -> bool:
    """Return whether the reconciler has stopped reporting, and its replacement isn't overdue."""
    report_age_s = RouterStatus.from_json(controller.query("status")).report_age_s
    return CATALOGUE_OVERDUE_S < report_age_s < _RECONCILER_RESTART_S


def _wait_for_reconciler(controller: Controller) -> None:
    report_progress("waiting for the reconciler to restart")
    deadline = time.monotonic() + _RECONCILER_RESTART_S
    while time.monotonic() < deadline:
        # After the loss of a node, the router may be moving or overloaded for some seconds, too.
        with suppress(NoController, RouterUnavailable):
            if not _may_be_restarting(controller):
                return
        time.sleep(_STATUS_INTERVAL_S)
