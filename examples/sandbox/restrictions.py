"""Irreversibly restricts the child process, before it runs the code."""

import ctypes
import mimetypes
import os
import resource
import sys
from collections.abc import Collection
from pathlib import Path

import landlock
import limits
import seccomp

#: What the code may read, besides Python and the working directory.
READABLE = (
    "/usr",
    "/lib",
    "/lib64",
    "/etc/ld.so.cache",
    "/etc/localtime",
    *map(str, mimetypes.knownfiles),
    "/dev/urandom",
    "/dev/zero",
    # Packages such as threadpoolctl and joblib look up loaded libraries, and count CPUs.
    "/proc/self/maps",
    "/proc/cpuinfo",
    "/sys/devices/system/cpu",
    "/sys/fs/cgroup/cpu.max",
    "/sys/fs/cgroup/cpu/cpu.cfs_period_us",
    "/sys/fs/cgroup/cpu/cpu.cfs_quota_us",
)
_PR_SET_NO_NEW_PRIVS = 38
_M_ARENA_MAX = -8
_MAX_DESCRIPTOR = 1 << 16

_libc = ctypes.CDLL(None, use_errno=True)


def apply(directory: Path, *, output: int, keep: Collection[int]) -> None:
    """Restrict this process. `output` becomes stdout and stderr, and `keep` stays open."""
    os.dup2(output, 1)
    os.dup2(output, 2)
    _close_descriptors(keep)
    sys.stdout = sys.stderr = open(1, "w", buffering=1, errors="backslashreplace")  # noqa: SIM115
    vars(sys).update(__stdout__=sys.stdout, __stderr__=sys.stdout)
    os.environ.clear()
    # SciPy loads its own OpenBLAS, which would reserve a thread and a buffer for each CPU.
    os.environ.update(HOME=str(directory), TMPDIR=str(directory), OPENBLAS_NUM_THREADS="1")
    sys.path = [str(directory), *(path for path in sys.path if "python3" in path)]
    sys.dont_write_bytecode = True
    # A Landlock rule for a file in /proc only lasts while the kernel caches that file's inode.
    maps = os.open("/proc/self/maps", os.O_PATH)
    _set_resource_limits(open_descriptors=len({0, 1, 2, maps, *keep}))
    _libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    landlock.restrict(
        readable=[*READABLE, *sys.path, f"{sys.base_prefix}/lib"],
        writable=[str(directory), os.devnull],
    )
    seccomp.install()


def _close_descriptors(keep: Collection[int]) -> None:
    first = 3
    for descriptor in (*sorted(keep), _MAX_DESCRIPTOR):
        os.closerange(first, descriptor)
        first = descriptor + 1


def _set_resource_limits(*, open_descriptors: int) -> None:
    # glibc would reserve 64 MiB of address space for each thread's arena.
    if hasattr(_libc, "mallopt"):
        _libc.mallopt(_M_ARENA_MAX, 1)
    mapped_pages = int(Path("/proc/self/statm").read_text().split()[0])
    wanted = {
        resource.RLIMIT_AS: mapped_pages * resource.getpagesize() + limits.MEMORY_BYTES,
        resource.RLIMIT_FSIZE: limits.DISK_BYTES,
        resource.RLIMIT_NOFILE: open_descriptors + limits.OPEN_FILES,
        resource.RLIMIT_CORE: 0,
    }
    for kind, limit in wanted.items():
        _, inherited = resource.getrlimit(kind)  # from `--ulimit`
        lowest = limit if inherited == resource.RLIM_INFINITY else min(limit, inherited)
        resource.setrlimit(kind, (lowest, lowest))
