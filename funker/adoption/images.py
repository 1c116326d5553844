"""Recognizes well-known software by the name of its image. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable

from funker.adoption.service import ServiceDescription

#: The images of servers that exist to store data.
DATABASES = (
    "cassandra", "clickhouse", "clickhouse-server", "couchdb", "elasticsearch", "influxdb",
    "mariadb", "meilisearch", "mongo", "mongodb", "mysql", "mysql-server", "neo4j", "opensearch",
    "percona", "percona-server", "pgautoupgrade", "pgvecto-rs", "pgvector", "postgis", "postgres",
    "postgresql", "qdrant", "rabbitmq", "solr", "timescaledb", "timescaledb-ha", "typesense",
)  # fmt: skip
#: A volume with such an option `type` is emptied when its last container stops.
MEMORY_FILE_SYSTEMS = ("tmpfs", "ramfs")
#: With these names, the image's owner says what it is.
_GENERIC_IMAGES = ("server", "core", "app")
#: Matches the mounts of a database that hold something other than its data.
_is_auxiliary_path = re.compile(
    r"^/(?:etc|run|var/run|var/log|tmp|dev|usr/local/etc)(?:/|$)|initdb|backup|dump|\.(?:conf|cnf)$"
).search
_find_memory_store = re.compile(r"(?:^|[\s/])((?:redis|valkey|keydb)-server)(?:\s|$)").search
_version_tag = re.compile(r":v?(\d{1,3}(?:\.\d{1,3}){0,2})(?:-[\w.-]*)?$").search


def memory_store(command: Iterable[str]) -> str:
    """Return the program in a command that keeps its data in memory, whatever its image, or ""."""
    match = _find_memory_store(" ".join(command))
    return match[1] if match else ""


def image_path(reference: str) -> list[str]:
    """Return `["ghcr.io", "goauthentik", "proxy"]` for `ghcr.io/goauthentik/proxy:2025`."""
    *owners, last = reference.partition("@")[0].lower().split("/")
    return [*owners, last.partition(":")[0]]


def image_name(reference: str) -> str:
    """Return `postgres` for `docker.io/library/postgres:17@sha256:…`."""
    *owners, name = image_path(reference)
    return owners[-1] if owners and name in _GENERIC_IMAGES else name


def image_version(reference: str) -> tuple[int, ...]:
    """Return `(3, 1)` for `traefik:v3.1`. Empty if the tag isn't a version."""
    match = _version_tag(reference.partition("@")[0])
    return tuple(map(int, match[1].split("."))) if match else ()


def may_hold_data(path: str) -> bool:
    """Whether a database could keep its data at this path of its container."""
    return not _is_auxiliary_path(path)


def has_data_mount(service: ServiceDescription) -> bool:
    """Whether a database could keep its data in one of the service's mounts."""
    return any(not mount.is_read_only and may_hold_data(mount.target) for mount in service.mounts)
