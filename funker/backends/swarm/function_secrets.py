"""Creates, replaces and removes the secrets of `funker secret` (label `funker.secret`).

Swarm secrets are immutable and can't be removed while in use. So a new value is first staged in a
temporary secret, with which each function must pass a preflight. Services then switch to the staged
secret, and from there to a new secret with the original name. Both secrets have that name as their
label's value, so the next replacement completes an interrupted one.

A service that runs once is never switched, because it would run again. The swarm refuses references
to a removed secret, so no deploy can bring the old value back after a complete replacement.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set

from funker.backends.errors import BackendError, MissingResource, NameTaken, Removed
from funker.backends.labelled_store import DIGEST_LABEL, SECRET_LABEL, Item
from funker.backends.models import SecretChange
from funker.backends.policy import restarts
from funker.backends.policy.url_check import CheckedBackend
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.rollout.release_command import RELEASE_COMMAND_LABEL
from funker.backends.swarm.rollout.service_change import ServiceEdit
from funker.backends.swarm.services.components import is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import STACK
from funker.backends.swarm.services.service_reader import (
    container_of,
    is_function,
    labels_of,
    stack_of,
)
from funker.backends.swarm.services.store import BACKUP_SERVICE_SUFFIX, SwarmStore
from funker.backends.swarm.services.tasks import ACTIVE_STATES, state_of
from funker.backends.swarm.temporary_service import (
    EXEC_LABEL,
    PREFLIGHT_LABEL,
    is_abandoned,
    runs_once,
)

#: Marks a secret that was set with a key for `funker.fleet`, not by an operator.
_DEPLOYER_LABEL = "funker.secret.of-deployers"


def managed_secrets(engine: Engine) -> dict[str, list[Item]]:
    """Return the secrets of `funker secret` by name. During a replacement, a name has two."""
    by_name: dict[str, list[Item]] = {}
    for item in SwarmStore(engine).items("secret", SECRET_LABEL):
        by_name.setdefault(item.labels[SECRET_LABEL], []).append(item)
    return by_name


def names(engine: Engine, *, deployer_owned: bool) -> list[str]:
    """Return the sorted names of all secrets, or only of those set with a deploy key."""
    entries = managed_secrets(engine).items()
    return sorted(
        name
        for name, items in entries
        if not deployer_owned or all(_DEPLOYER_LABEL in item.labels for item in items)
    )


def functions_using(engine: Engine, name: str) -> set[str]:
    """Return the functions that have the secret, or whose deploy is trying a version with it."""
    users = _users(engine, _ids(managed_secrets(engine).get(name, [])))
    names = {service["Spec"]["Name"] for service in users if is_function(service)}
    for labels in map(labels_of, users):
        names |= {labels[each] for each in labels.keys() & {PREFLIGHT_LABEL, RELEASE_COMMAND_LABEL}}
    return names


def put(
    engine: Engine,
    name: str,
    value: bytes,
    *,
    replace: bool,
    force: bool = False,
    deployer_owned: bool = False,
    digest: str = "",
    url_backend: CheckedBackend | None = None,
) -> SecretChange:
    """Create or replace a secret. See `SecretStore.set_secret`."""
    old = managed_secrets(engine).get(name, []) if replace else []
    # The other labels say which project the secret belongs to.
    labels = {**(old[0].labels if old else {}), SECRET_LABEL: name}
    labels.pop(_DEPLOYER_LABEL, None)
    if deployer_owned:
        labels[_DEPLOYER_LABEL] = "true"
    new_ids: set[str] = set()
    with engine.errors(), contextlib.ExitStack() as stack:
        if old:
            prepare_users(engine, name, _ids(old))
            staged_name = f"{name[:50]}.{secrets.token_hex(4)}"
            staged = _create(engine, staged_name, value, labels)
            new_ids.add(staged.id)
            try:
                edits = _edits(engine, old, staged)
                changes = restarts.with_url_checks(edits, url_backend)
                if not force:
                    with restarts.with_old_value_hint(name):
                        restarts.verify_all(changes)
                    prepare_users(engine, name, _ids(old))  # it may have new users by now
                with restarts.with_old_value_hint(name, is_forced=force):
                    restarts.apply_all(changes, wait=not force)
            except BaseException:
                with contextlib.suppress(BackendError):  # a service may still use the secret
                    SwarmStore(engine).remove(staged)
                raise
            stack.enter_context(_with_incomplete_hint(engine, name, _ids(old), new_ids))
            _remove(engine, name, old)
            old = [staged]
        if digest:
            labels = labels | {DIGEST_LABEL: digest}
        final = _create(engine, name, value, labels)
        new_ids.add(final.id)
        renames = _edits(engine, old, final)
        for rename in renames:
            rename.is_verified = not force  # the replicas already run with this value
        restarts.apply_all(renames, wait=not force)
        if force:
            restarts.warn_of_failed_starts(restarts.with_url_checks(renames, url_backend), name)
        _remove(engine, name, old)
        outdated = restarts.wait_for_old_value(
            lambda: _old_value_users(engine, renames if force else (), new_ids, final)
        )
    users = tuple(sorted(rename.name for rename in renames))
    return SecretChange(outcome="replaced" if old else "created", users=users, outdated=outdated)


def remove(engine: Engine, name: str) -> None:
    """Raises `MissingResource`, or another `BackendError` if a service uses the secret."""
    items = managed_secrets(engine).get(name)
    if items is None:
        raise MissingResource(f"no secret {name} was created with `funker secret`")
    hint = "Redeploy each function without it first. `docker service rm` removes other services."
    _remove(engine, name, items, hint=hint)


def _old_value_users(
    engine: Engine, edits: Sequence[ServiceEdit], new_ids: Set[str], final: Item
) -> Iterator[restarts.OldValueUser]:
    """Yield the services with a task that has none of the secrets with the new value."""
    for edit in edits:
        with contextlib.suppress(Removed):
            tasks = Services(engine).tasks(edit.before)
            old_states = {state_of(task) for task in tasks if not _secret_ids(task) & new_ids}
            is_running = not old_states.isdisjoint(ACTIVE_STATES)
            if is_running or "orphaned" in old_states:  # a node that is down may still run it
                has_failed = any(
                    state_of(task) == "failed" and final.id in _secret_ids(task) for task in tasks
                )
                yield restarts.OldValueUser(edit.name, is_stuck=has_failed or not is_running)


def _secret_ids(task: Task) -> set[str]:
    return {secret["SecretID"] for secret in task["Spec"]["ContainerSpec"].get("Secrets") or ()}


def _ids(items: Sequence[Item]) -> set[str]:
    return {item.id for item in items}


def _users(engine: Engine, ids: Set[str]) -> list[Service]:
    """Return the services that have any of these secrets."""
    with engine.errors():
        services: list[Service] = engine.api.services() if ids else []
    return [
        service
        for service in services
        if any(secret["SecretID"] in ids for secret in container_of(service).get("Secrets") or ())
    ]


def _listed(services: Iterable[Service]) -> str:
    return ", ".join(sorted(service["Spec"]["Name"] for service in services))


def prepare_users(engine: Engine, name: str, ids: Set[str]) -> None:
    """Remove Funker's leftovers that have a secret which is about to be replaced.

    First raises `NameTaken` if another service has the secret, and must not be written.
    """
    users = _users(engine, ids)
    leftovers = [service for service in users if _is_leftover(engine, service)]
    for service in users:
        if service not in leftovers:
            _require_replaceable(engine, name, service)
    for service in leftovers:
        Services(engine).remove(service, wait=False)


def _is_leftover(engine: Engine, service: Service) -> bool:
    labels = labels_of(service)
    if PREFLIGHT_LABEL in labels:  # it never ends by itself, and any later change replaces it
        return True
    is_own = RELEASE_COMMAND_LABEL in labels or EXEC_LABEL in labels or _is_backup(service)
    return is_own and is_abandoned(engine, service)


def _is_backup(service: Service) -> bool:
    return stack_of(service) == STACK and service["Spec"]["Name"].endswith(BACKUP_SERVICE_SUFFIX)


def _require_replaceable(engine: Engine, name: str, service: Service) -> None:
    """Raise `NameTaken` if a service with the secret must not be written, and won't go soon."""
    service_name = service["Spec"]["Name"]
    labels = labels_of(service)
    if is_adopted_service(service):
        problem = (
            f"the adopted service {service_name} uses the secret {name}, and Funker changes "
            "nothing but its replica count"
        )
        hint = "Give that service a secret with another name first."
    elif function := labels.get(RELEASE_COMMAND_LABEL):
        problem = f"the release command of {function} is using the secret {name}"
        hint = "Try again when it and its deploy have ended."
    elif function := labels.get(EXEC_LABEL):
        problem = f"a `funker exec` of {function} is using the secret {name}"
        hint = "Try again when it has ended."
    elif runs_once(engine, service) and not _is_backup(service):  # `_remove` waits for a backup
        problem = f"the service {service_name} has the secret {name}, and would run again"
        hint = f"Remove it when it has ended: `docker service rm {service_name}`."
    else:
        return
    raise NameTaken(problem, hint=f"{hint} Nothing was changed.")


@contextlib.contextmanager
def _with_incomplete_hint(
    engine: Engine, name: str, old_ids: Set[str], new_ids: Set[str]
) -> Iterator[None]:
    """Add a hint to any `BackendError` that says which value each service has."""
    try:
        yield
    except BackendError as error:
        error.add_hint(f"The replacement of {name} is incomplete.")
        with contextlib.suppress(BackendError):
            for value, ids in (("new", new_ids), ("old", old_ids)):
                if users := _listed(_users(engine, ids)):
                    error.add_hint(f"With the {value} value: {users}.")
        error.add_hint(
            "Deploys may apply the old value until you repeat this command, which completes it."
        )
        raise


def _create(engine: Engine, name: str, value: bytes, labels: Mapping[str, str]) -> Item:
    if not (id := SwarmStore(engine).put("secret", name, value, labels)):
        raise NameTaken(
            f"there is a secret {name} already",
            hint="Choose another name, or replace it if it was created with `funker secret`.",
        )
    return Item("secret", name, labels, id=id)


def _remove(engine: Engine, name: str, items: Sequence[Item], *, hint: str = "") -> None:
    """Raises `BackendError`, with the `hint` if a service uses one of the secrets."""
    try:
        for item in items:
            SwarmStore(engine).remove(item)
    except BackendError as error:
        if users := _listed(_users(engine, _ids(items))):
            raise BackendError(f"the secret {name} is in use by {users}", hint=hint) from error
        raise


def _edits(engine: Engine, old: Sequence[Item], new: Item) -> list[ServiceEdit]:
    """Return the edits that switch services from `old` to `new`. Omits those that run once."""
    replaced = _ids(old)
    users = _users(engine, replaced)
    edits = [ServiceEdit(engine, service) for service in users if not runs_once(engine, service)]
    for edit in edits:
        for reference in container_of({"Spec": edit.desired_spec})["Secrets"]:
            if reference["SecretID"] in replaced:
                reference["SecretID"] = new.id
                reference["SecretName"] = new.name
    return edits
