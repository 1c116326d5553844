"""Backends run functions. Other packages use them through the protocols in `interfaces`.

interfaces           a small protocol for each kind of user
base                 `Backend`, which combines them for the CLI
models, errors       the values and exceptions of those interfaces
swarm                runs replicas as Docker Swarm services
local                runs replicas as processes on this machine
policy               the order and the checks of deploys and restarts, for both backends
controllers          runs the controllers of a reconciler's pass, and their actions
operations           lets one command at a time change a function
narrowing            makes the router refuse what a new version forbids, before that starts
propagation          waits until the router applies a change
backup_worker        the process that makes a scheduled backup
dev_discovery        lets commands find the temporary controller of `funker dev`
labelled_store       the store of items that each backend provides, and functions' versions
records              typed records in that store
store_backend        the kinds of records that all backends keep, and the methods that use them
saved_count          the record of a replica count that an unfinished change has to restore
hash_seed            gives a function's sets the same order in each replay
installation_format  the format number of the stored data
controller_settings  the table of controller settings and `funker up` options
controller_config    parses the options of one `funker up`
controller_plan      the part of its plan that both backends share
release_check        refuses changes under a controller of another release
job_stores           warns of jobs that a change of the store leaves behind, or moves them
route_conflicts      decides which function owns a contested host name and path
traefik_labels       finds Traefik labels that conflict with the gateway
adopted_names        looks up names that may refer to adopted services
proxy_setup          plans how a reverse proxy is connected to adopted services
stack_file           exports functions as a Docker stack file
log_lines            parses replicas' structured log lines
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from funker.backends.base import Backend
    from funker.backends.interfaces.fleet import Fleet
    from funker.backends.interfaces.notifications import NotificationHost
    from funker.backup.scheduled.scheduler import BackupHost

    class ReconcilerBackend(Backend, NotificationHost, BackupHost, Protocol):
        """Adds the methods that only the reconciler uses."""


def open_fleet(environ: Mapping[str, str]) -> tuple[Fleet, ReconcilerBackend]:
    """Open the backend that FUNKER_BACKEND names (default: `swarm`). Raises `BackendError`.

    Backends are imported lazily, so that each works without the other's dependencies.
    """
    match environ.get("FUNKER_BACKEND") or "swarm":
        case "swarm":
            from funker.backends.controller_settings import split_names
            from funker.backends.swarm.backend import Swarm
            from funker.backends.swarm.engine.client import Engine
            from funker.backends.swarm.engine.docker_context import endpoint
            from funker.backends.swarm.fleet import SwarmFleet
            from funker.protocol.key_files import ROUTER_FILE, router_keys

            # Fleet and backend need separate connections to the engine.
            engine_endpoint = endpoint(None, environ)
            traefiks = split_names(environ.get("FUNKER_TRAEFIK", ""))
            key_file = environ.get("FUNKER_ROUTER_KEY_FILE") or ROUTER_FILE
            fleet = SwarmFleet(Engine(engine_endpoint), traefiks, lambda: router_keys(key_file))
            return fleet, Swarm(Engine(engine_endpoint))
        case "local":
            from funker.backends.local.backend import Local
            from funker.backends.local.fleet import LocalFleet
            from funker.backends.local.state import StateDirectory

            return LocalFleet(StateDirectory.of(environ)), Local(environ)
        case other:
            from funker.backends.errors import BackendError

            raise BackendError(
                f"unknown backend {other!r}",
                hint="Set FUNKER_BACKEND to swarm or local.",
            )
