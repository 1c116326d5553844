"""Keeps the tests away from the user's Docker engines and controller.

Every test process, and every program that it starts, finds an engine through DOCKER_HOST, which
takes precedence over contexts and the default socket. So the guard either approves that variable
or points it at a socket that doesn't exist.
"""

from __future__ import annotations

import sys
from collections.abc import MutableMapping
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "scripts"))

from private_engine import ownership, surroundings
from private_engine.errors import NotAllowed

NO_ENGINE = "unix:///nonexistent/docker.sock"
#: Lists the engines that were approved before the run. By now they may have the run's controller.
APPROVED = "FUNKER_TEST_ENGINES"
#: Variables that lead commands to another engine or controller.
USER_VARIABLES = (
    "DOCKER_CONTEXT",
    "DOCKER_TLS_VERIFY",
    "DOCKER_CERT_PATH",
    "FUNKER_CONTEXT",
    "FUNKER_ROUTER",
    "FUNKER_KEY_FILE",
    "FUNKER_REGISTRY",
    "FUNKER_STORE",
    "FUNKER_STORE_FILE",
)


def confine(environ: MutableMapping[str, str]) -> str:
    """Leave only a disposable engine in the environment. Return why there is none, or ""."""
    for name in USER_VARIABLES:
        environ.pop(name, None)
    address = environ.get("DOCKER_HOST") or surroundings.DEFAULT_ENGINE
    if address in environ.get(APPROVED, "").split():
        return ""
    try:
        ownership.require_disposable(address)
    except NotAllowed as error:
        environ["DOCKER_HOST"] = NO_ENGINE
        return environ.setdefault("FUNKER_NO_ENGINE", f"{error.message} ({error.hint})")
    environ["DOCKER_HOST"] = environ[APPROVED] = address
    return ""
