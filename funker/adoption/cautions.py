"""Finds what sleep would lose, from what the reconciler's reading of labels leaves out. Pure.

The reconciler finds data in the running container. `find_unsaved_data` predicts that.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath

from funker.adoption.finding import Finding
from funker.adoption.images import (
    MEMORY_FILE_SYSTEMS,
    has_data_mount,
    may_hold_data,
)
from funker.adoption.inventory import InventoryItem
from funker.adoption.labels import DISPOSABLE, HEALTH_PATH, read_labels
from funker.adoption.roles import STORES, Role, background_work, is_backend, stores_uploads
from funker.spec.disposable import TRANSIENT_PATHS

#: A health check that adds at most this many seconds to a wake-up isn't worth a caution.
SHORT_CHECK_DELAY_S = 2.0
#: For the files of a container whose start Funker hasn't watched.
RESTART_ADVICE = (
    "If each start writes these files, replace the adopted service's container once with "
    "`docker service update --force`, which deletes them"
)


def find_unsaved_data(item: InventoryItem, role: Role) -> Iterator[Finding]:
    """Yield the data that a new container wouldn't get, unless the owner calls it disposable."""
    service = item.description
    disposable = (*TRANSIENT_PATHS, *read_labels(service.labels).disposable_paths)

    def is_data(path: str) -> bool:
        return not any(map(PurePosixPath(path).is_relative_to, disposable))

    for mount in service.mounts:
        if not (mount.source or mount.is_read_only) and is_data(mount.target):
            yield Finding(
                f"its anonymous volume at {mount.target} would be empty after each sleep",
                f"Give the volume a name, or add {DISPOSABLE}={mount.target}",
            )
        elif mount.file_system in MEMORY_FILE_SYSTEMS and is_data(mount.target):
            yield Finding(
                f"its volume at {mount.target} is in memory, and would be empty after each sleep",
                f"Use a volume on disk, or add {DISPOSABLE}={mount.target}",
            )
    if unmounted := [*filter(is_data, item.unmounted_volumes)]:
        yield Finding(
            f"its image has a VOLUME at {', '.join(unmounted)}, which each sleep would empty",
            f"Mount a named volume there, or add {DISPOSABLE}={','.join(unmounted)}",
        )
    elif role is Role.DATABASE and not _has_place_for_data(item):
        problem = "it is a database without a volume, so each sleep would delete its data"
        yield Finding(problem, "Mount a named volume")
    elif role is Role.KEY_VALUE_STORE and not _has_place_for_data(item):
        yield Finding(
            "it has no volume, so each sleep would delete its queued jobs and sessions",
            f"Mount a named volume, or add {DISPOSABLE}=/data if it is only a cache",
        )


def find_cautions(item: InventoryItem, role: Role) -> Iterator[Finding]:
    service = item.description
    if item.check_error:
        yield Finding(f"it stays awake until its container can be checked: {item.check_error}")
    if item.written_files:
        yield Finding(
            f"it stays awake while it has {', '.join(item.written_files)} outside of a volume",
            f"{RESTART_ADVICE}. Otherwise, move them to a volume, or list them in {DISPOSABLE}",
        )
    elif stores_uploads(item) and not _has_place_for_data(item):
        problem = "it has no volume for its uploads, which a new container wouldn't have"
        yield Finding(problem, "Mount a named volume first, unless it stores them elsewhere")
    public_networks = [name for name in service.networks if name not in item.private_networks]
    if (role in STORES or is_backend(item)) and public_networks:
        problem = f"other stacks can reach it on {public_networks[0]}, and wouldn't wake it"
        yield Finding(problem, "Check that none uses it")
    if role is Role.FORWARD_AUTH:
        yield Finding("it seems to be a login portal, whose sleep can lock everyone out")
    if work := background_work(item):
        yield Finding(f"sleep pauses its {work}")


def find_slow_check(item: InventoryItem) -> Iterator[Finding]:
    """Yield a caution if a web service's wake-up has to wait for Docker's health check."""
    check = item.docker_check
    is_replaced = check.request or read_labels(item.description.labels).probe_path
    if check.test and check.may_exist and not is_replaced and check.delay_s > SHORT_CHECK_DELAY_S:
        option = "start_interval" if check.start_period_s else "interval"
        yield Finding(
            f"each wake-up waits for its health check, which Docker runs every {check.delay_s:g} s",
            f"Shorten the check's `{option}`, or add {HEALTH_PATH} with a path that fails until "
            "the app is ready",
        )


def _has_place_for_data(item: InventoryItem) -> bool:
    """Whether it has a mount for its data, or a label that says that the data may be lost."""
    service = item.description
    disposable = read_labels(service.labels).disposable_paths
    return has_data_mount(service) or any(map(may_hold_data, disposable))
