"""Decides whether a disk is nearly full. Pure."""

from __future__ import annotations

from typing import Any, NamedTuple, Self

from funker.protocol.conditions import Condition

#: A disk is nearly full if less than this share of its bytes is free, and less than `LOW_BYTES`.
LOW_SHARE = 0.10
#: 10 % of a large disk is still a lot of space.
LOW_BYTES = 10 * 2**30
#: A disk is also nearly full if less than this share of its inodes is free.
LOW_INODE_SHARE = 0.05
#: The problem ends at this multiple of the thresholds, so that it doesn't flap.
RECOVERY_FACTOR = 1.5

# These have no numbers, because a message becomes a metric's label.
JOB_STORE_FULL = Condition(
    "bad",
    "disk",
    "the disk of the job store is nearly full",
    "free some space, or lower FUNKER_JOBS_KEEP_SIZE to keep fewer jobs",
    instance="jobs",
)
REGISTRY_FULL = Condition(
    "bad",
    "disk",
    "the disk of the registry is nearly full",
    "free some space, or lower FUNKER_IMAGES_KEEP to keep fewer images",
    instance="registry",
)


class DiskSpace(NamedTuple):
    """The capacity of a file system, without the part that is reserved for root."""

    free_bytes: int
    total_bytes: int
    free_inodes: int = 0
    #: 0 if the file system has no fixed number of inodes.
    total_inodes: int = 0

    @classmethod
    def from_statvfs(cls, stats: Any) -> Self:
        usable_blocks = stats.f_blocks - stats.f_bfree + stats.f_bavail
        return cls(
            free_bytes=stats.f_bavail * stats.f_frsize,
            total_bytes=usable_blocks * stats.f_frsize,
            free_inodes=stats.f_favail,
            total_inodes=stats.f_files,
        )

    def is_nearly_full(self, *, was_nearly_full: bool) -> bool:
        factor = RECOVERY_FACTOR if was_nearly_full else 1.0
        lacks_bytes = self.free_bytes < factor * min(LOW_SHARE * self.total_bytes, LOW_BYTES)
        return lacks_bytes or self.free_inodes < factor * LOW_INODE_SHARE * self.total_inodes
