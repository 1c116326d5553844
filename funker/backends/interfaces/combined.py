"""Combinations of interfaces, for code that needs several of them."""

from __future__ import annotations

from typing import Protocol

from funker.backends.interfaces.access import AccessManager
from funker.backends.interfaces.addresses import Addresses
from funker.backends.interfaces.commands import CommandRunner
from funker.backends.interfaces.connections import Connector
from funker.backends.interfaces.contents import ContentStore
from funker.backends.interfaces.function_reader import FunctionReader
from funker.backends.interfaces.function_writer import FunctionWriter
from funker.backends.interfaces.images import ImageBuilder
from funker.backends.interfaces.info import BackendInfo
from funker.backends.interfaces.keys import KeyStore
from funker.backends.interfaces.pending_deploys import PendingDeployStore
from funker.backends.interfaces.rollouts import RolloutRecords
from funker.backends.interfaces.secrets import SecretStore
from funker.backends.interfaces.versions import VersionManager
from funker.backends.interfaces.volumes import VolumeClaims


class FunctionLocator(FunctionReader, Addresses, Connector, Protocol):
    """Finds functions and their URLs, and connects to them."""


class KeyManager(KeyStore, FunctionReader, Connector, Protocol):
    """Changes keys, and waits until the router applies the change."""


class SignInBackend(KeyManager, FunctionLocator, Protocol):
    """Creates links that sign in to the dashboard or to a web app."""


class StatusBackend(Connector, FunctionWriter, ImageBuilder, PendingDeployStore, Protocol):
    """Collects the live status of functions."""


class ReplayBackend(Connector, CommandRunner, Protocol):
    """Replays waiting workflows with a new version."""


class RolloutBackend(
    FunctionLocator,
    ReplayBackend,
    AccessManager,
    FunctionWriter,
    VersionManager,
    RolloutRecords,
    Protocol,
):
    """Promotes, aborts and rolls back versions."""


class EnvironmentBackend(
    FunctionLocator, FunctionWriter, VersionManager, PendingDeployStore, ContentStore, Protocol
):
    """Tests and removes the functions of a project's environment."""


class DeployBackend(
    KeyStore,
    RolloutBackend,
    EnvironmentBackend,
    ImageBuilder,
    SecretStore,
    BackendInfo,
    VolumeClaims,
    Protocol,
):
    """Builds and deploys functions."""
