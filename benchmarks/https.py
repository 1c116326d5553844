"""Measures Caddy's CPU time for a TLS handshake with `--https-nodes`, beside a single Caddy.

Both run the stack files' commands on loopback, with a stored certificate, in alternating turns.
"""

from __future__ import annotations

import contextlib
import os
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks.report import Report, main, percentile
from benchmarks.rig.processes import cpu_seconds, free_port
from funker import packaged
from funker.backends.swarm.install import compose
from funker.certificates.storage import Storage
from funker.service.caddy_secret import make_caddy_key

NAME = "shop.test"
#: A closed port: nothing is ordered.
ACME = "https://127.0.0.1:9/dir"
HANDSHAKES = 100


def measure(report: Report, *, turns: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        volume = Path(directory)
        tls = ssl.create_default_context(cafile=store_certificate(volume))
        with caddy(volume) as single, caddy(volume, "compose.https-nodes.yaml") as shared:
            costs = [(cost_us(tls, *single), cost_us(tls, *shared)) for _ in range(turns + 1)]
    floors, values = zip(*costs[1:], strict=True)  # the first turn fills caches
    report.add(
        "--https-nodes: CPU time of Caddy for a full handshake",
        percentile(values, 50),
        "µs",
        floor=percentile(floors, 50),
        floor_is="a single Caddy",
    )


def cost_us(tls: ssl.SSLContext, port: int, pid: int) -> float:
    before = cpu_seconds(pid)
    for _ in range(HANDSHAKES):
        connection = socket.create_connection(("127.0.0.1", port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with tls.wrap_socket(connection, server_hostname=NAME) as secured:
            secured.unwrap()
    return (cpu_seconds(pid) - before) / HANDSHAKES * 1e6


def store_certificate(volume: Path) -> Path:
    directory = volume / "caddy/certificates/127.0.0.1-9-dir" / NAME
    directory.mkdir(parents=True)
    (directory / f"{NAME}.json").write_text("{}")
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test "
        f"-addext subjectAltName=DNS:{NAME} -keyout {NAME}.key -out {NAME}.crt"
    )
    subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    Storage(volume, ACME).merge([])
    (volume / "key").write_text(make_caddy_key())
    return directory / f"{NAME}.crt"


@contextlib.contextmanager
def caddy(volume: Path, *overrides: str) -> Iterator[tuple[int, int]]:
    """Yield the HTTPS port and the process ID."""
    port, ask_port = free_port(), free_port()
    replacements = {
        "/data": str(volume),
        "/run/secrets/funker-caddy-key": f"{volume}/key",
        ":2020": f":{free_port()}",
        "admin off": "admin off\n          default_bind 127.0.0.1",
        # Caddy itself answers the check of the host name.
        "funker-gateway:8081": f"127.0.0.1:{ask_port}",
        "(gateway) {": f"http://:{ask_port} {{\n        }}\n        (gateway) {{",
    }
    texts = [packaged.text(name) for name in ("compose.https.yaml", *overrides)]
    for old, new in replacements.items():
        texts = [text.replace(old, new) for text in texts]
    ports = {"FUNKER_HTTPS_PORT": str(port), "FUNKER_REDIRECT_PORT": str(free_port())}
    service = compose.load(texts, {"FUNKER_ACME": ACME, **ports})["services"]["caddy"]
    env = {"PATH": os.environ["PATH"], **service["environment"]}
    with subprocess.Popen(service["entrypoint"], env=env, stderr=subprocess.DEVNULL) as process:
        try:
            while process.poll() is None and not is_listening(port):
                time.sleep(0.1)
            yield port, process.pid
        finally:
            process.kill()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


if __name__ == "__main__":
    main("https", measure, turns=9)
