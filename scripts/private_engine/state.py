"""The lab's state: a JSON file, written before the lab creates anything.

Each lab has a slot, a small number. All names and addresses derive from the slot, so that labs in
different directories never collide: bridge `funkerK`, subnet 10.77.K.0/24, namespace `funkerK-nN`.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path

from private_engine.debian import Release
from private_engine.errors import LabError

DEFAULT_DIRECTORY = Path("/var/lib/funker-lab")
#: Lists the packages that labs installed on this machine.
PACKAGES_RECORD = DEFAULT_DIRECTORY / "installed-packages"
LOCK = Path("/run/lock/funker-lab.lock")
REGISTRY_PORT = 5000
#: Its registry is a closed port. For a name without one, Swarm and Funker would ask Docker Hub.
BASE_IMAGE = "127.0.0.1:9/lab-base:latest"
#: Characters. A Unix socket's path has at most 107 bytes, and containerd's sockets add 60 to this
#: directory.
MAX_DIRECTORY_LENGTH = 45


@dataclass(frozen=True)
class Process:
    """A process by ID and start time (clock ticks since boot), because the kernel reuses IDs."""

    pid: int
    started: int


@dataclass
class Lab:
    """A lab: its directory, its slot and its processes."""

    directory: Path
    slot: int | None = None
    #: The Debian release for the engines and the base image.
    release: Release = field(default_factory=Release.wanted)
    engines: dict[int, Process | None] = field(default_factory=dict)
    registry: Process | None = None
    #: Whether a script started the lab, not `lab up`. The last script that uses the lab takes it
    #: down.
    temporary: bool = False

    @classmethod
    def load(cls) -> Lab:
        """Return the lab in FUNKER_LAB_DIR (default: /var/lib/funker-lab), whether up or not."""
        directory = Path(os.environ.get("FUNKER_LAB_DIR") or DEFAULT_DIRECTORY).absolute()
        if len(str(directory)) > MAX_DIRECTORY_LENGTH:
            raise LabError(
                f"the lab's directory {directory} has too long a path for sockets in it",
                hint=f"set FUNKER_LAB_DIR to one of at most {MAX_DIRECTORY_LENGTH} characters",
            )
        lab = cls(directory)
        try:
            saved = json.loads(lab.file.read_text())
        except FileNotFoundError:
            return lab
        lab.slot = saved["slot"]
        lab.release = Release(saved.get("debian", "bookworm"))
        lab.engines = {int(n): Process(**p) if p else None for n, p in saved["engines"].items()}
        lab.registry = Process(**saved["registry"]) if saved["registry"] else None
        lab.temporary = saved.get("temporary", False)
        return lab

    def save(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        state = {
            "slot": self.slot,
            "debian": self.release.name,
            "engines": {n: asdict(p) if p else None for n, p in self.engines.items()},
            "registry": asdict(self.registry) if self.registry else None,
            "temporary": self.temporary,
        }
        # Write to another file and rename it, so that a crash never leaves half a record.
        temporary_file = self.file.with_suffix(".new")
        temporary_file.write_text(json.dumps(state, indent=2) + "\n")
        temporary_file.rename(self.file)

    @property
    def file(self) -> Path:
        return self.directory / "lab.json"

    @property
    def users(self) -> Path:
        """The file on which every script holds a shared lock while using the lab."""
        digest = hashlib.sha256(str(self.directory).encode()).hexdigest()
        return LOCK.with_name(f"{LOCK.stem}-{digest[:8]}.lock")

    @property
    def bridge(self) -> str:
        return f"funker{self._slot}"

    @property
    def subnet(self) -> str:
        return f"10.77.{self._slot}.0/24"

    @property
    def gateway(self) -> str:
        return f"10.77.{self._slot}.254"

    @property
    def registry_address(self) -> str:
        return f"{self.gateway}:{REGISTRY_PORT}"

    def node(self, number: int) -> Node:
        return Node(self, number)

    @property
    def nodes(self) -> list[Node]:
        return [self.node(number) for number in sorted(self.engines)]

    @property
    def _slot(self) -> int:
        if self.slot is None:
            raise LabError("the lab isn't up", hint="run scripts/lab up")
        return self.slot


@dataclass(frozen=True)
class Node:
    """The names, addresses and paths of one engine."""

    lab: Lab
    number: int

    @property
    def name(self) -> str:
        return f"node{self.number}"

    @property
    def directory(self) -> Path:
        return self.lab.directory / self.name

    @property
    def socket(self) -> Path:
        return self.directory / "docker.sock"

    @property
    def host(self) -> str:
        """The value for DOCKER_HOST."""
        return f"unix://{self.socket}"

    @property
    def log(self) -> Path:
        return self.directory / "dockerd.log"

    @property
    def namespace(self) -> str:
        return f"{self.lab.bridge}-n{self.number}"

    @property
    def cgroup(self) -> str:
        """The parent of all containers' cgroups, named like the namespace."""
        return self.namespace

    @property
    def link(self) -> str:
        """The host's end of the node's network link, which is on the bridge."""
        return f"{self.lab.bridge}n{self.number}"

    @property
    def address(self) -> str:
        return f"10.77.{self.lab.slot}.{self.number}"

    @property
    def engine(self) -> Process | None:
        return self.lab.engines.get(self.number)


@contextlib.contextmanager
def locked() -> Iterator[None]:
    """Allow only one `up` or `down` at a time: all labs of a machine share slots and ip_forward."""
    LOCK.parent.mkdir(parents=True, exist_ok=True)
    with LOCK.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
