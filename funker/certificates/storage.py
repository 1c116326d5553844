"""Reads and writes the certificates and ACME accounts in Caddy's volume.

Invariants: an entry is only used whole, so a certificate never meets another one's key. Only a
later certificate replaces a stored one, and nothing replaces an account.

Caddy's own layout stays as it is, so that a single Caddy and backups can use the volume. Each
name's current certificate is also written with its key to one file, which the serving Caddy reads.
"""

from __future__ import annotations

import json
import os
import re
import threading
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

_FORMAT_VERSION = 1
#: The volume's directory for the served files and the socket, named with its format version.
OWN_DIRECTORY = f"funker-v{_FORMAT_VERSION}"
_DEFAULT_AUTHORITIES = (
    "https://acme-v02.api.letsencrypt.org/directory",
    "https://acme.zerossl.com/v2/DV90",
)
#: Caddy writes an entry's files one by one. An entry that is inconsistent for longer is damaged.
_WRITE_TIMEOUT_S = 10.0
_SEGMENT = r"\w[\w@.-]*"
#: Caddy's internal CA, `local`, differs on each node.
_DIRECTORY = re.compile(rf"(certificates/(?!local/){_SEGMENT}|acme/{_SEGMENT}/users)/{_SEGMENT}")


class Entry(NamedTuple):
    """A directory of Caddy's storage, with a certificate or an account."""

    directory: str
    #: Contents by file name.
    files: Mapping[str, str]
    #: Unix times. 0 for an account.
    issued_at: float = 0.0
    expires_at: float = 0.0
    #: The certificate's chain and its key.
    pem: str = ""


def parse(directory: str, files: Mapping[str, str]) -> Entry:
    """Raises `ValueError` unless the files are complete, and belong together. Pure."""
    if not (
        _DIRECTORY.fullmatch(directory) and all(re.fullmatch(_SEGMENT, name) for name in files)
    ):
        raise ValueError(f"{directory} is neither a certificate nor an account")
    by_suffix = {Path(name).suffix: content for name, content in files.items()}
    chain, key_pem = by_suffix.get(".crt", ""), by_suffix.get(".key", "")
    json.loads(by_suffix.get(".json", ""))
    key = load_pem_private_key(key_pem.encode(), password=None)
    if directory.startswith("acme/"):
        return Entry(directory, files)
    certificate, *_ = x509.load_pem_x509_certificates(chain.encode())
    if certificate.public_key() != key.public_key():
        raise ValueError(f"the key in {directory} belongs to another certificate")
    return Entry(
        directory,
        files,
        issued_at=certificate.not_valid_before_utc.timestamp(),
        expires_at=certificate.not_valid_after_utc.timestamp(),
        pem=f"{chain}\n{key_pem}",
    )


class Storage:
    """Thread-safe. Methods raise `OSError`. `acme` is the CA's URL, or empty for the default."""

    def __init__(self, volume: Path, acme: str) -> None:
        self._root = volume / "caddy"
        self._served_directory = volume / OWN_DIRECTORY
        self._served_directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._authorities = {*map(_authority, [acme] if acme else _DEFAULT_AUTHORITIES)}
        self._lock = threading.RLock()
        self._entries: dict[str, Entry] = {}
        #: The certificates that Caddy serves, by host name.
        self.served: Mapping[str, Entry] = {}

    def entries(self) -> dict[str, Entry]:
        """Read the accounts and the unexpired certificates, by directory."""
        with self._lock:
            paths = [*self._root.glob("certificates/*/*/"), *self._root.glob("acme/*/users/*/")]
            self._entries = {
                entry.directory: entry
                for entry in map(self._read, paths)
                if entry and not (entry.pem and entry.expires_at < time.time())
            }
            return self._entries

    def merge(self, copies: Iterable[Entry]) -> None:
        """Store the copies that are new or later, and update the files that Caddy serves."""
        with self._lock:
            entries = dict(self.entries())
            for copy in copies:
                stored = entries.get(copy.directory)
                if stored is None or copy.issued_at > stored.issued_at:
                    for name, content in copy.files.items():
                        _write(self._root / copy.directory / name, content)
                    entries[copy.directory] = copy
            self._entries = entries
            self._serve(entries.values())

    def _read(self, path: Path) -> Entry | None:
        directory = str(path.relative_to(self._root))
        previous = self._entries.get(directory)
        paths = [file for file in path.glob("*") if file.suffix in (".crt", ".key", ".json")]
        try:
            files = {file.name: file.read_text("utf-8") for file in paths}
            return previous if previous and previous.files == files else parse(directory, files)
        except ValueError:
            written_at = max((file.stat().st_mtime for file in paths), default=0.0)
            return previous if time.time() < written_at + _WRITE_TIMEOUT_S else None

    def _serve(self, entries: Iterable[Entry]) -> None:
        served = {
            Path(entry.directory).name: entry
            for entry in sorted(entries, key=lambda entry: entry.issued_at)
            if entry.pem and _authority(Path(entry.directory).parent.name) in self._authorities
        }
        files = {file.stem: file for file in self._served_directory.glob("*.pem")}
        for name, entry in served.items():
            if name not in files or entry != self.served.get(name):
                _write(self._served_directory / f"{name}.pem", entry.pem)
        for name in files.keys() - served.keys():
            files[name].unlink()
        self.served = served


def _authority(name: str) -> str:
    """Normalize a CA's URL, or the name that Caddy derives from it for a directory."""
    return re.sub(r"^https?://|\?.*|[^a-z0-9]", "", name.lower())


def _write(path: Path, content: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_suffix(".new")
    temporary.touch(mode=0o600)
    with temporary.open("w", encoding="utf-8") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
