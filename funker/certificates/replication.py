"""Copies certificates and accounts from the other nodes.

A node sends each peer the issue times of what it has, and gets the entries that it lacks. Both
messages are encrypted and authenticated with AES-GCM, under a key that only these nodes have. A
response is bound to its request, so an old one can't be replayed.
"""

from __future__ import annotations

import hashlib
import json
import logging
import math
import os
import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from funker.certificates.storage import Entry, Storage, parse
from funker.util import direct_http

log = logging.getLogger(__name__)

COPY_PATH = "/v1/copy"
COPY_INTERVAL_S = 10.0
_MIN_INTERVAL_S = 1.0
_NONCE_BYTES = 12


class Replicator:
    """Thread-safe. `find_peers` returns the `HOST:PORT` of each node, even of this one."""

    def __init__(
        self, storage: Storage, *, node: str, key: bytes, find_peers: Callable[[], Collection[str]]
    ) -> None:
        self.storage = storage
        self._node = node
        self._cipher = AESGCM(hashlib.sha256(key).digest())
        self._find_peers = find_peers
        self._lock = threading.Lock()
        self._is_due = threading.Event()
        self._last_started_at = -math.inf
        self._errors: set[str] = set()
        #: The nodes whose entries the last copy has stored, including this one.
        self.copied_from: frozenset[str] = frozenset()

    def run(self) -> None:
        """Copy periodically, and as soon as a peer has something new."""
        while True:
            self._is_due.clear()
            self.copy()
            time.sleep(_MIN_INTERVAL_S)
            self._is_due.wait(COPY_INTERVAL_S - _MIN_INTERVAL_S)

    def copy(self) -> frozenset[str]:
        """Get what the peers have now, and return `copied_from`. Logs each new failure."""
        requested_at = time.monotonic()
        with self._lock:
            if self._last_started_at < requested_at:  # concurrent callers share a copy
                self._last_started_at = time.monotonic()
                try:
                    self.copied_from, errors = self._copy()
                except OSError as error:
                    self.copied_from, errors = frozenset(), {f"can't store certificates: {error}"}
                for message in sorted(errors - self._errors):
                    log.warning(message)
                self._errors = errors
            return self.copied_from

    def respond(self, request: bytes) -> bytes:
        """Return the entries that a peer lacks. Raises `ValueError` or `OSError`."""
        theirs = self._decrypt(request, request_nonce=b"")
        entries = self.storage.entries()
        if any(key not in entries or entries[key].issued_at < theirs[key] for key in theirs):
            self._is_due.set()
        missing = {
            directory: entry.files
            for directory, entry in entries.items()
            if entry.issued_at > theirs.get(directory, -math.inf)
        }
        response = {"node": self._node, "entries": missing}
        return self._encrypt(response, request_nonce=request[:_NONCE_BYTES])

    def _copy(self) -> tuple[frozenset[str], set[str]]:
        index = {directory: entry.issued_at for directory, entry in self.storage.entries().items()}
        request = self._encrypt(index, request_nonce=b"")
        with ThreadPoolExecutor() as pool:
            fetches = {peer: pool.submit(self._fetch, peer, request) for peer in self._find_peers()}
        copies: dict[str, list[Entry]] = {self._node: []}
        errors = set()
        for peer, fetch in fetches.items():
            try:
                node, entries = fetch.result()
                copies[node] = entries
            except (OSError, ValueError) as error:
                errors.add(f"can't copy certificates from {peer}: {error}")
        self.storage.merge(entry for entries in copies.values() for entry in entries)
        if any(copies.values()):
            self._is_due.set()  # the next request shows the new entries to the remaining peers
        return frozenset(copies), errors

    def _fetch(self, peer: str, request: bytes) -> tuple[str, list[Entry]]:
        message = direct_http.request(peer, COPY_PATH, request)
        response = self._decrypt(message, request_nonce=request[:_NONCE_BYTES])
        return response["node"], [parse(*item) for item in response["entries"].items()]

    def _encrypt(self, value: object, *, request_nonce: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, json.dumps(value).encode(), request_nonce)

    def _decrypt(self, message: bytes, *, request_nonce: bytes) -> Any:
        nonce, ciphertext = message[:_NONCE_BYTES], message[_NONCE_BYTES:]
        try:
            return json.loads(self._cipher.decrypt(nonce, ciphertext, request_nonce))
        except InvalidTag:
            raise ValueError("the message isn't authentic") from None
