"""A real S3 server for tests: SeaweedFS, from the PATH or else from conda-forge."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from funker.backup.errors import BackupError
from funker.backup.scheduled.bucket import Bucket
from funker.backup.scheduled.settings import Login, parse_url
from tests.conda_forge import conda_program
from tests.ports import free_port
from tests.waiting import until

SEAWEEDFS = "seaweedfs=4.18"
#: A part of every ID and secret. It must not appear in any output.
SECRET = "t0ps3cret"
LOGIN = f"id{SECRET}:key/{SECRET}"
OTHER_LOGIN = f"other{SECRET}:other+{SECRET}"
READ_ONLY_LOGIN = f"reader{SECRET}:reader{SECRET}"
_ACTIONS = {
    LOGIN: ["Admin", "Read", "Write", "List"],
    OTHER_LOGIN: ["Read", "Write", "List"],
    READ_ONLY_LOGIN: ["Read", "List"],
}


@dataclass
class S3Server:
    endpoint: str
    process: subprocess.Popen[bytes]

    def url(self, prefix: str) -> str:
        return f"{self.endpoint}/backups/{prefix}"

    def bucket(self, prefix: str, login: str = LOGIN) -> Bucket:
        return Bucket(parse_url(self.url(prefix)), Login.parse(login), fail_fast=True)


@contextlib.contextmanager
def s3_server(host: str = "127.0.0.1") -> Iterator[S3Server]:
    """Yield a server with the bucket `backups`. Skips the test if it can't be installed."""
    with tempfile.TemporaryDirectory(prefix="s3-") as name:
        directory = Path(name)
        program = conda_program("weed", SEAWEEDFS, directory)
        identities = [
            {
                "name": f"user{number}",
                "credentials": [
                    dict(zip(("accessKey", "secretKey"), login.split(":"), strict=True))
                ],
                "actions": actions,
            }
            for number, (login, actions) in enumerate(_ACTIONS.items())
        ]
        (directory / "s3.json").write_text(json.dumps({"identities": identities}))
        ports = {
            f"{part}.port{kind}": free_port()
            for part in ("master", "volume", "filer", "s3")
            for kind in ("", ".grpc")
        }
        options = {
            **ports,
            "dir": directory,
            "ip": "127.0.0.1",
            "master.telemetry": "false",
            "master.raftHashicorp": "true",  # elects itself sooner
            "master.electionTimeout": "1s",
            "master.volumeSizeLimitMB": 1024,
            "volume.max": 30,
            "volume.minFreeSpace": "200MiB",
            "filer.localSocket": directory / "filer.sock",
            "s3": "true",
            "s3.config": directory / "s3.json",
            "s3.ip.bind": host,
            "s3.localSocket": directory / "s3.sock",
            "s3.port.iceberg": 0,
        }
        command = [program, "server", *(f"-{name}={value}" for name, value in options.items())]
        with (
            (directory / "log").open("wb") as log,
            subprocess.Popen(command, cwd=directory, stdout=log, stderr=log) as process,
        ):
            server = S3Server(f"http://{host}:{ports['s3.port']}", process)
            try:
                until(lambda: _accepts_files(server, directory / "log"), "the S3 server")
                yield server
            finally:
                process.kill()


def _accepts_files(server: S3Server, log: Path) -> bool:
    """Upload a file. SeaweedFS creates the bucket for an administrator's first upload."""
    assert server.process.poll() is None, log.read_text()
    try:
        with server.bucket("").writing("ready") as file:
            file.write(b"ready")
    except BackupError:
        return False
    return True
