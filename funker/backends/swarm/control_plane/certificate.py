"""The operator's own TLS certificate (`funker up --tls-cert`), as a secret of Caddy's service."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from funker.backends.swarm.control_plane import optional_secret
from funker.backends.swarm.control_plane.optional_secret import OptionalSecret
from funker.backends.swarm.engine.client import Engine

#: Marks the secret.
LABEL = "funker.certificate"

_DIRECTORY = "/run/secrets/certificates"


def updated(engine: Engine, pem: str, *, reset: bool) -> AbstractContextManager[OptionalSecret]:
    """Return a context with the certificate to use in a block that updates Caddy.

    `pem` has the certificate and its key, or is `off`. If it is empty, the stored certificate is
    kept, unless `reset` is set.
    """
    create = partial(optional_secret.store, engine, LABEL, pem.encode(), "true")
    return optional_secret.updated(
        engine,
        LABEL,
        None if pem in ("", "off") else create,
        keep=not (pem or reset),
        description="the TLS certificate",
    )


def added_to(stack: Mapping[str, Any], certificate: OptionalSecret) -> dict[str, Any]:
    """Return the stack with the certificate mounted where Caddy loads it."""
    variables = {"FUNKER_CERTIFICATES": _DIRECTORY}
    return certificate.added_to(stack, "caddy", f"{_DIRECTORY}/own.pem", variables)
