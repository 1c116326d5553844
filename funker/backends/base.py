"""`Backend`: all that the CLI can do with a backend. Its parts are in `interfaces`.

A backend turns a `FunctionSpec` into replicas: `swarm` runs them as Docker services, `local` as
processes on this machine. Backends are not on the call path: they only open connections.
"""

from __future__ import annotations

from typing import Protocol

from funker.backends.interfaces.backups import BackupManager
from funker.backends.interfaces.combined import DeployBackend, SignInBackend
from funker.backends.interfaces.controller import ControllerManager
from funker.backends.interfaces.replicas import HoldManager, ReplicaManager
from funker.backends.interfaces.services import ServiceManager
from funker.backends.interfaces.volumes import VolumeManager


class Backend(
    DeployBackend,
    SignInBackend,
    ReplicaManager,
    HoldManager,
    ControllerManager,
    ServiceManager,
    BackupManager,
    VolumeManager,
    Protocol,
):
    """For code that opens a backend and passes it on. Other code takes one of the parts."""
