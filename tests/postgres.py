"""A PostgreSQL server for tests: a normal process, with its socket in a new directory."""

from __future__ import annotations

import os
import pwd
import re
import shutil
import socket
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from tests.waiting import SHORT_TIMEOUT_S

_OPTIONS = "-c listen_addresses= -c max_connections=50"
#: The data of tests needn't survive a crash of the machine.
_WITHOUT_SYNC = "-c fsync=off -c full_page_writes=off"


def programs() -> Path | None:
    """Return the directory of PostgreSQL's programs. Debian doesn't put them on the PATH."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"))
    on_path = shutil.which("pg_ctl")
    return found[-1].parent if found else Path(on_path).parent if on_path else None


class Postgres:
    """The server. A restart keeps the data."""

    def __init__(self, programs: Path, directory: Path, *, durable: bool = False) -> None:
        self._options = _OPTIONS if durable else f"{_OPTIONS} {_WITHOUT_SYNC}"
        self._programs = programs
        self._directory = directory
        # PostgreSQL refuses to run as root.
        self._user = "postgres" if os.geteuid() == 0 else None
        self._numbers = count(1)
        if self._user:
            owner = pwd.getpwnam(self._user)
            os.chown(directory, owner.pw_uid, owner.pw_gid)
        self._run("initdb", "--no-sync", "--auth=trust", "--username=funker", "-D", self._data)

    @property
    def _data(self) -> str:
        return str(self._directory / "data")

    def start(self) -> None:
        """Start the server, and wait until it accepts connections."""
        options = f"-k {self._directory} {self._options}"
        log = str(self._directory / "log")
        self._run("pg_ctl", "start", "--wait", "-D", self._data, "-l", log, "-o", options)

    def listen(self, address: str, password: str) -> str:
        """Restart with a TCP port for the address's subnet, and return HOST:PORT."""
        with socket.create_server((address, 0)) as probe:
            port = probe.getsockname()[1]
        self.stop()
        with Path(self._data, "pg_hba.conf").open("a") as rules:
            rules.write("host all all samenet scram-sha-256\n")
        self._options += f" -c listen_addresses={address} -p {port}"
        self.start()
        statement = f"ALTER USER funker PASSWORD '{password}'"
        server = ("-h", str(self._directory), "-p", str(port), "-U", "funker")
        self._run("psql", *server, "-c", statement, "postgres")
        return f"{address}:{port}"

    def stop(self, how: str = "fast") -> None:
        """Stop the server, and break all connections. `immediate` works like a crash."""
        self._run("pg_ctl", "stop", "--wait", "-D", self._data, "-m", how)

    def database(self) -> str:
        """Create an empty database, and return the URL."""
        name = f"test{next(self._numbers)}"
        self._run("createdb", "-h", str(self._directory), "-U", "funker", name)
        return f"postgresql://funker@/{name}?host={self._directory}"

    def schema(self, script: str = "") -> str:
        """Create a schema, run this SQL in it, and return the URL. This is quicker than `database`.

        All schemas share the locks and messages of one database.
        """
        import psycopg  # few tests need it

        name = f"test{next(self._numbers)}"
        url = f"postgresql://funker@/postgres?host={self._directory}"
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute(f"CREATE SCHEMA {name}; SET search_path = {name}; {script}")
        return f"{url}&options=-csearch_path%3D{name}"

    def dump(self, url: str) -> str:
        """Return the SQL that creates a database's tables and rows."""
        command = [self._programs / "pg_dump", "--inserts", "--no-owner", url]
        return subprocess.check_output(command, text=True, timeout=SHORT_TIMEOUT_S)

    def _run(self, program: str, *arguments: str) -> None:
        subprocess.run(
            [self._programs / program, *arguments],
            # The server outlives a test that restarts it, so it gets none of the test's variables.
            check=True, cwd="/", env={"LANG": "C.UTF-8"}, user=self._user, timeout=SHORT_TIMEOUT_S,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        )  # fmt: skip


def write_image(programs: Path, file: Path) -> None:
    """Write a file system with this machine's PostgreSQL, for `docker import`."""
    binaries = [programs / "postgres", programs / "initdb", Path("/bin/sh")]
    libraries = re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", *binaries], text=True))
    modules = (programs.parent / "lib").glob("*.so")
    data = [f"/usr/share/postgresql/{programs.parent.name}", "/usr/share/zoneinfo", "/etc/passwd"]
    with tarfile.open(file, "w", dereference=True) as tar:
        for path in {*binaries, *libraries, *modules, *data}:
            tar.add(path)
        directory = tarfile.TarInfo("data")
        directory.type, directory.uid = tarfile.DIRTYPE, pwd.getpwnam("postgres").pw_uid
        directory.mode = 0o700
        tar.addfile(directory)


@contextmanager
def server(programs: Path, *, durable: bool = False) -> Iterator[Postgres]:
    """Run a server for the duration of the block, and remove its files.

    Only a `durable` server syncs its commits to disk.
    """
    with tempfile.TemporaryDirectory(prefix="funker-postgres-") as directory:
        postgres = Postgres(programs, Path(directory), durable=durable)
        postgres.start()
        try:
            yield postgres
        finally:
            postgres.stop("immediate")
