"""Stores the operator's own TLS certificate (`funker up --tls-cert`) in the state directory.

Each certificate has a directory that is named after its content. A new one therefore changes the
controller's settings, which restarts Caddy.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from funker.backends.local.process import remove_tree
from funker.backends.local.state import StateDirectory

#: The setting with the directory from which Caddy loads the certificate.
VARIABLE = "FUNKER_CERTIFICATES"


def stored(state: StateDirectory, overrides: Mapping[str, str]) -> dict[str, str]:
    """Store the certificate in the overrides of `up`. Return them with its directory instead."""
    overrides = dict(overrides)
    pem = overrides.pop("FUNKER_TLS_CERT", "")
    if pem in ("", "off"):
        return overrides | ({VARIABLE: ""} if pem else {})
    directory = state.certificates / hashlib.sha256(pem.encode()).hexdigest()[:12]
    state.create()
    with state.translate_errors():
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    state.write(directory / "own.pem", pem)
    return overrides | {VARIABLE: str(directory)}


def remove_unused(state: StateDirectory, settings: Mapping[str, str]) -> None:
    for directory in state.certificates.glob("*"):
        if str(directory) != settings.get(VARIABLE):
            remove_tree(directory)
