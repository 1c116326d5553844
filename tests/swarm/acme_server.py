"""Pebble, an ACME server for tests, with its own DNS server and short-lived certificates."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import socket
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from cryptography import x509

from tests.certificates import make_certificate
from tests.waiting import until

#: Caddy renews a certificate after two thirds of this.
LIFETIME_S = 210


class AcmeServer:
    """`host` is an address of this machine that containers reach."""

    def __init__(self, directory: Path, host: str) -> None:
        self.certificate, self._key = make_certificate(directory, f"acme,IP:{host}")
        self._directory = directory
        self._log = directory / "pebble.log"
        self._acme, self._admin, self._dns, self._dns_admin = _free_addresses(host, 4)
        self.url = f"https://{self._acme}/dir"
        tls = urllib.request.HTTPSHandler(
            context=ssl.create_default_context(cafile=self.certificate)
        )
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)

    @contextlib.contextmanager
    def running(self) -> Iterator[AcmeServer]:
        if not (pebble := shutil.which("pebble")):
            pytest.skip("Pebble isn't installed: apt-get install pebble")
        settings = {
            "listenAddress": self._acme,
            "managementListenAddress": self._admin,
            "certificate": str(self.certificate),
            "privateKey": str(self._key),
            "httpPort": 80,
            "tlsPort": 443,
            "certificateValidityPeriod": LIFETIME_S,
        }
        config = self._directory / "pebble.json"
        config.write_text(json.dumps({"pebble": settings}))
        dns = [f"{pebble}-challtestsrv", "-dns01", self._dns, "-management", self._dns_admin]
        dns += ["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv4=", "-defaultIPv6="]
        env = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}
        with contextlib.ExitStack() as stack:
            log = stack.enter_context(self._log.open("a"))
            for command in (dns, [pebble, "-config", config, "-dnsserver", self._dns]):
                process = subprocess.Popen(command, env=env, stdout=log, stderr=log)
                stack.enter_context(process)
                stack.callback(process.kill)
            until(lambda: "ACME directory available" in self._log.read_text(), "Pebble")
            yield self

    def root(self) -> str:
        return self._request(f"https://{self._admin}/roots/0")

    def resolve(self, name: str, addresses: Sequence[str]) -> None:
        for action in ("clear-a", "add-a"):
            record = {"host": name, "addresses": addresses}
            self._request(f"http://{self._dns_admin}/{action}", json.dumps(record).encode())

    def orders(self) -> int:
        return self._log.read_text().count("Added order")

    def accounts(self) -> int:
        return self._log.read_text().count("accounts in memory")

    def issued(self) -> dict[str, list[x509.Certificate]]:
        """Return the certificates of each name, oldest first."""
        by_name: dict[str, list[x509.Certificate]] = {}
        for serial in re.findall(r"Issued certificate serial (\w+)", self._log.read_text()):
            status = self._request(f"https://{self._admin}/cert-status-by-serial/{serial}")
            certificate = x509.load_pem_x509_certificate(json.loads(status)["Certificate"].encode())
            (name,) = certificate.extensions.get_extension_for_class(
                x509.SubjectAlternativeName
            ).value
            by_name.setdefault(name.value, []).append(certificate)
        return by_name

    def _request(self, url: str, body: bytes | None = None) -> str:
        with self._opener.open(url, body, timeout=30) as response:
            return response.read().decode()


def _free_addresses(host: str, count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server((host, 0))) for _ in range(count)]
        return [f"{host}:{server.getsockname()[1]}" for server in servers]
