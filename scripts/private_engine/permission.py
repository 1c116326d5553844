"""Decides what the scripts may change on this machine, and installs missing packages.

Only root may install Debian packages, and installing never removes other packages. If the machine
has an engine that doesn't belong to a lab, the lab installs and changes nothing, unless the caller
passes `--private-engine` or sets CI=true (a CI job has the machine to itself).
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from private_engine import surroundings
from private_engine.commands import run, say, works
from private_engine.errors import LabError, NotAllowed, NotPossible
from private_engine.state import PACKAGES_RECORD

#: By command, the Debian package that provides it, written like a dependency.
PACKAGES = {
    "iptables": "iptables",
    "ip": "iproute2",
    "debootstrap": "debootstrap, debian-archive-keyring",
    # Up to Debian 12, and in Ubuntu, the client's package also has an engine, which isn't started.
    "docker": "docker-cli | docker.io",
}
#: Held while packages are installed: threads of a script install different packages.
_INSTALLING = threading.Lock()
INTERRUPTIONS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
POLICY = Path("/usr/sbin/policy-rc.d")
REFUSE_STARTS = "#!/bin/sh\nexit 101\n"
#: The systemd units that Debian's engine enables when it is installed.
ENGINE_UNITS = ("docker.service", "docker.socket", "containerd.service")


def in_ci() -> bool:
    return os.environ.get("CI", "").lower() == "true"


def require(*, private_engine: bool) -> None:
    """Raise NotPossible or NotAllowed unless we may install packages and start a private engine."""
    if os.geteuid() != 0:
        raise NotPossible(
            "starting an engine and installing packages need root",
            hint="run it with sudo, or name a swarm without Funker: scripts/test --engine ADDRESS",
        )
    if private_engine or in_ci():
        return
    remedy = (
        "start a private engine beside it with `scripts/lab up --private-engine`, or name a swarm "
        "without Funker: scripts/test --engine ADDRESS"
    )
    running = surroundings.foreign_engine()
    if running:
        raise NotAllowed(f"an engine that isn't the lab's is running: {running}", hint=remedy)
    if shutil.which("dockerd") and "docker.io" not in installed_by_lab():
        raise NotAllowed("an engine that isn't the lab's is installed here", hint=remedy)


def ensure_commands(wanted: dict[str, str]) -> None:
    """Install the packages of missing commands. `wanted` maps commands to packages.

    In both, `|` separates alternatives.
    """

    def exists(command: str) -> bool:
        return any(map(shutil.which, command.split(" | ")))

    missing = [package for command, package in wanted.items() if not exists(command)]
    if missing:
        install(missing)
    for command, package in wanted.items():
        if not exists(command):
            raise LabError(f"{package} is installed, but there is no {command} on the PATH")


def install(missing: list[str]) -> None:
    """Install and record Debian packages, without starting their services.

    Raises NotPossible if we aren't root or the machine doesn't run Debian. The hint says what to
    run.
    """
    if not shutil.which("apt-get"):
        raise NotPossible(
            f"missing here: {', '.join(missing)} (as Debian calls it)",
            hint="install it, and run this again",
        )
    if os.geteuid() != 0:
        raise NotPossible(
            f"missing here: {', '.join(missing)}, and only root may install it",
            hint=f"run `sudo apt-get install {' '.join(missing)}`, and this again",
        )
    say(f"installing {', '.join(missing)}")
    # Ubuntu's needrestart would restart running services, such as containerd.
    quiet = {**os.environ, "DEBIAN_FRONTEND": "noninteractive", "NEEDRESTART_SUSPEND": "1"}
    with _INSTALLING, _undisturbed(), _services_not_started(), _new_engine_disabled():
        # Recorded first, so that the engine counts as the lab's even after an interruption.
        _record(missing)
        run("apt-get", "update", "-qq", env=quiet)
        options = ("--yes", "-qq", "--no-install-recommends", "--no-remove")
        run("apt-get", "satisfy", *options, *missing, env=quiet)


def installed_by_lab() -> set[str]:
    try:
        return set(PACKAGES_RECORD.read_text().split())
    except FileNotFoundError:
        return set()


def _record(packages: list[str]) -> None:
    PACKAGES_RECORD.parent.mkdir(parents=True, exist_ok=True)
    named = set(re.findall(r"[^ ,|]+", " ".join(packages)))
    PACKAGES_RECORD.write_text("\n".join(sorted(installed_by_lab() | named)) + "\n")


@contextmanager
def _undisturbed() -> Iterator[None]:
    """Hold signals back until the block ends: an interrupted installation breaks the package
    system.
    """
    before = signal.pthread_sigmask(signal.SIG_BLOCK, INTERRUPTIONS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextmanager
def _services_not_started() -> Iterator[None]:
    """Keep Debian's packages from starting services, so that the host gets no running engine."""
    ours = not POLICY.exists()
    if ours:
        POLICY.write_text(REFUSE_STARTS)
        POLICY.chmod(0o755)
    try:
        yield
    finally:
        if ours:
            POLICY.unlink()


@contextmanager
def _new_engine_disabled() -> Iterator[None]:
    """Disable the engine's units that the block enables, so that the next boot starts none."""
    before = _enabled_engine_units()
    try:
        yield
    finally:
        if added := _enabled_engine_units() - before:
            run("systemctl", "disable", *sorted(added))


def _enabled_engine_units() -> set[str]:
    return {unit for unit in ENGINE_UNITS if works("systemctl", "is-enabled", unit)}
