"""Creates the controller's keys as swarm secrets.

The router's secret and the client secret form a pair, because each contains the other's public key.
Both are labelled with the router's public key, since the API never returns a secret's content. The
gateway has its own secret, and an entry in the key store that lists the calls it may make.
"""

from __future__ import annotations

import contextlib
import hashlib
import time
from collections.abc import Mapping
from secrets import token_hex

from funker.backends.errors import MissingResource, NameTaken
from funker.backends.labelled_store import Item
from funker.backends.store_backend import KEYS, StoreBackend, stored_keys
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.services import function_keys
from funker.backends.swarm.services.function_keys import ROUTER_LABEL
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.service_spec import CLIENT_SECRET
from funker.backends.swarm.services.store import SwarmStore
from funker.progress_log import report_progress
from funker.protocol.key_files import make_client_key, make_keys, parse
from funker.protocol.key_permissions import GATEWAY, gateway_key
from funker.service.caddy_secret import make_caddy_key
from funker.spec import SpecError
from funker.spec.labels import KEY_LABEL

ROUTER_SECRET = "funker-router-key"  # noqa: S105 - a name
#: The secret with the URL and password of the PostgreSQL job store. `funker down` keeps it.
STORE_SECRET = "funker-store"  # noqa: S105
#: The label on the job store's secret whose value is a digest of the URL.
STORE_LABEL = "funker.store"
#: The name of the swarm secret with the key that the gateway uses to connect to the router.
GATEWAY_SECRET = f"{GATEWAY}-key"
#: The swarm secret with which the gateway's own Caddy authenticates its requests to the gateway.
CADDY_SECRET = "funker-caddy-key"  # noqa: S105
#: The swarm secret with the token of `funker.protocol.anchors.operator_token`.
ANCHOR_SECRET = "funker-anchor-key"  # noqa: S105
KEY_SECRETS = (ROUTER_SECRET, CLIENT_SECRET, GATEWAY_SECRET, CADDY_SECRET, ANCHOR_SECRET)
#: The key that encrypts certificates between the nodes of `--https-nodes`.
SYNC_SECRET = "funker-caddy-sync-key"  # noqa: S105

#: How long to wait for a concurrent `funker up` to create the second secret of the pair.
_PAIR_TIMEOUT_S = 5.0


def ensure(engine: Engine) -> list[str]:
    """Create the missing keys, and return a line for each change.

    Raises `MissingResource` if the router's secret and the client secret aren't a pair.
    """
    lines = _ensure_secret(engine, CADDY_SECRET, make_caddy_key())
    lines += _ensure_secret(engine, ANCHOR_SECRET, token_hex(32))
    if not _pair(engine):
        return [*_create(engine), *lines]
    deadline = time.monotonic() + _PAIR_TIMEOUT_S
    while len(pair := _pair(engine)) < 2 and time.monotonic() < deadline:
        time.sleep(0.1)
    _check(pair)
    public = pair[ROUTER_SECRET].labels[ROUTER_LABEL]
    return [*_ensure_gateway(engine, public), *lines]


def ensure_sync_key(engine: Engine) -> list[str]:
    return _ensure_secret(engine, SYNC_SECRET, token_hex(32))


def ensure_store_secret(engine: Engine, url: str) -> None:
    """Create the secret with the database URL, unless it exists. Raises like `check_store_url`."""
    SwarmStore(engine).put("secret", STORE_SECRET, url.encode(), {STORE_LABEL: store_digest(url)})
    check_store_url(url, _named(engine, STORE_SECRET)[STORE_SECRET])


def check_store_url(url: str, secret: Item | None) -> None:
    """Raise `SpecError` if `url` isn't a PostgreSQL URL, or if the secret has a different one."""
    digest = store_digest(url)
    if secret and secret.labels.get(STORE_LABEL, digest) != digest:
        raise SpecError(
            "FUNKER_STORE",
            f"it differs from the secret {STORE_SECRET}, which takes precedence",
            hint="Unset it, or switch to it with `funker up --move-jobs`. To switch without the "
            f"jobs: `funker down`, `docker secret rm {STORE_SECRET}`, and try again.",
        )


def store_digest(url: str) -> str:
    """Return the digest that identifies a URL. Raises `SpecError` unless it is PostgreSQL's."""
    if not url.startswith(("postgresql://", "postgres://")):
        raise SpecError(
            "FUNKER_STORE",
            "a swarm keeps jobs in a volume, or in PostgreSQL",
            hint="Give postgresql://USER:PASSWORD@HOST/DATABASE, or unset it.",
        )
    # scrypt slows down brute-forcing the password from a label or a name.
    return hashlib.scrypt(url.encode(), salt=STORE_LABEL.encode(), n=2**14, r=8, p=1).hex()


def remove_unused_store(engine: Engine) -> None:
    """Remove the secret with the database URL, unless a service uses it."""
    with engine.errors():
        services = engine.api.services()
    used = (secret for service in services for secret in container_of(service).get("Secrets") or [])
    if all(secret["SecretName"] != STORE_SECRET for secret in used):
        for item in _named(engine, STORE_SECRET).values():
            SwarmStore(engine).remove(item)


def all_ids(engine: Engine) -> dict[str, str]:
    """Return the IDs of all secrets of the swarm by name."""
    return {item.name: item.id for item in SwarmStore(engine).items("secret")}


def secret_ids(engine: Engine) -> dict[str, str]:
    """Return the IDs of the controller's key secrets by name."""
    return {name: item.id for name, item in _all(engine).items()}


def dependents(engine: Engine) -> list[str]:
    """Return the names of the services and stored keys that depend on the router's key."""
    with engine.errors():
        services = {
            service["Spec"]["Name"]
            for service in engine.api.services()
            if function_keys.valid_keys(service["Spec"])
            or any(
                secret["SecretName"] in (ROUTER_SECRET, CLIENT_SECRET)
                for secret in container_of(service).get("Secrets") or []
            )
        }
    keys = {f"the key {key.name}" for key in stored_keys(SwarmStore(engine)) if not key.for_others}
    return sorted(services | keys)


def remove(engine: Engine) -> list[str]:
    """Remove the controller's keys, and return a line for each."""
    existing = _all(engine)
    for item in existing.values():
        SwarmStore(engine).remove(item)
    KEYS.remove(SwarmStore(engine), GATEWAY)
    return [f"removed the secret {name}" for name in existing]


def _create(engine: Engine) -> list[str]:
    router, client = make_keys()
    public = parse(router)["ROUTER_PUBLIC"]
    lines = []
    for name, content in ((ROUTER_SECRET, router), (CLIENT_SECRET, client)):
        report_progress(f"creating the secret {name}")
        if not SwarmStore(engine).put("secret", name, content.encode(), {ROUTER_LABEL: public}):
            return ensure(engine)  # another `funker up` is creating them
        lines.append(f"created the secret {name}")
    return [*lines, *_ensure_gateway(engine, public)]


def _ensure_gateway(engine: Engine, router_public_key: str) -> list[str]:
    """Create the gateway's key, or replace one that was issued for a different router key."""
    lines = []
    store = SwarmStore(engine)
    secret = _named(engine, GATEWAY_SECRET).get(GATEWAY_SECRET)
    if secret is None or secret.labels.get(ROUTER_LABEL) != router_public_key:
        report_progress(f"creating the secret {GATEWAY_SECRET}")
        if secret is not None:
            store.remove(secret)
            KEYS.remove(store, GATEWAY)
        file = make_client_key(router_public_key)
        labels = {ROUTER_LABEL: router_public_key, KEY_LABEL: parse(file)["CLIENT_PUBLIC"]}
        store.put("secret", GATEWAY_SECRET, file.encode(), labels)
        lines.append(f"created the secret {GATEWAY_SECRET}")
        secret = _named(engine, GATEWAY_SECRET)[GATEWAY_SECRET]
    public = secret.labels[KEY_LABEL]
    if not any(key.public == public for key in stored_keys(store)):
        with contextlib.suppress(NameTaken):  # another `funker up` has just added the key
            StoreBackend(store).add_key(gateway_key(public))
    return lines


def _ensure_secret(engine: Engine, name: str, content: str) -> list[str]:
    if _named(engine, name):
        return []
    report_progress(f"creating the secret {name}")
    SwarmStore(engine).put("secret", name, content.encode(), {})
    return [f"created the secret {name}"]


def _pair(engine: Engine) -> dict[str, Item]:
    return _named(engine, ROUTER_SECRET, CLIENT_SECRET)


def _all(engine: Engine) -> dict[str, Item]:
    return _named(engine, *KEY_SECRETS, SYNC_SECRET)


def _named(engine: Engine, *names: str) -> dict[str, Item]:
    """Return those of the named secrets that exist, by name."""
    existing = {item.name: item for item in SwarmStore(engine).items("secret")}
    return {name: existing[name] for name in names if name in existing}


def _check(pair: Mapping[str, Item]) -> None:
    hint = (
        "Take the controller down (`funker down`), remove what is left of them (`docker secret rm "
        f"{' '.join(pair)}`), bring it up again, and deploy the functions again: they hold the "
        "old key."
    )
    if len(pair) < 2:
        (existing,) = pair
        missing = CLIENT_SECRET if existing == ROUTER_SECRET else ROUTER_SECRET
        raise MissingResource(
            f"the swarm has the secret {existing}, but not {missing}, which belongs to it",
            hint=hint,
        )
    routers = {item.labels.get(ROUTER_LABEL, "") for item in pair.values()}
    if len(routers) > 1 or "" in routers:
        raise MissingResource(
            f"the secrets {' and '.join(pair)} don't belong together, as far as their label "
            f"{ROUTER_LABEL} tells",
            hint=hint,
        )
