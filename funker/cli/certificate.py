"""Reads and verifies the operator's own TLS certificate, for `funker up --tls-cert`."""

from __future__ import annotations

import contextlib
import re
import ssl
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

from funker.cli.exit_codes import UsageError
from funker.spec.parse.text_files import TextError, read_text

#: Size limit of a PEM file.
MAX_PEM_BYTES = 100_000

_find_blocks = re.compile(r"-----BEGIN ([A-Z ]+)-----(.*?)-----END \1-----", re.DOTALL).finditer
#: More than enough round trips for a TLS handshake.
_HANDSHAKE_ROUNDS = 5


class Certificate(NamedTuple):
    #: The certificate chain, followed by the private key.
    pem: str
    #: The host names that it covers.
    names: list[str]
    expires: str


def read_certificate(cert_path: str, key_path: str) -> Certificate:
    """Return the certificate if it is valid now and matches the key. Raises `UsageError`.

    Without `key_path`, the key is in the certificate's file.
    """
    blocks = _read_blocks(cert_path, "--tls-cert")
    chain = [text for kind, text in blocks if kind == "CERTIFICATE"]
    if not chain:
        hint = "Give a PEM file, which contains `-----BEGIN CERTIFICATE-----`."
        raise UsageError(f"--tls-cert: {cert_path} has no certificate", hint=hint)
    if key_path:
        blocks = _read_blocks(key_path, "--tls-key")
    keys = [text for kind, text in blocks if kind.endswith("PRIVATE KEY")]
    if not keys or "ENCRYPTED" in keys[0].partition("\n\n")[0][:100]:
        raise UsageError(
            f"{key_path or cert_path} has no unencrypted private key",
            hint="Give its PEM file with `--tls-key`. `openssl pkey` removes a passphrase.",
        )
    pem = "".join([*chain, keys[0]])
    try:
        details = _handshake(pem, chain[0])
    except ssl.SSLCertVerificationError as error:
        message = f"--tls-cert: {cert_path}: {error.verify_message}"
        raise UsageError(message, hint="Give a server certificate that is valid now.") from None
    except ssl.SSLError as error:
        raise UsageError(
            f"--tls-cert: {cert_path} can't be used with this key: {error.reason or error}",
            hint="The file has to begin with the certificate that belongs to the key.",
        ) from None
    names = [name for kind, name in details.get("subjectAltName", ()) if kind == "DNS"]
    if not names:
        hint = "Browsers need the host names as subject alternative names."
        raise UsageError(f"--tls-cert: {cert_path} names no host", hint=hint)
    return Certificate(pem, names, details["notAfter"])


def _read_blocks(path: str, flag: str) -> list[tuple[str, str]]:
    """Return the kind and the normalized text of each PEM block in a file."""
    try:
        text = read_text(Path(path), limit=MAX_PEM_BYTES)
    except TextError as error:
        hint = error.hint or "Give a readable PEM file."
        raise UsageError(f"{flag}: {error.message}", hint=hint) from None
    return [
        (block[1], "".join(f"{line.strip()}\n" for line in block[0].splitlines()))
        for block in _find_blocks(text)
        if block[0].isascii()
    ]


def _handshake(pem: str, leaf: str) -> dict[str, Any]:
    """Return the certificate's fields. `ssl` only decodes the certificate of a verified peer."""
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile("w") as file:  # `ssl` only loads keys from files
        file.write(pem)
        file.flush()
        server_context.load_cert_chain(file.name)
    client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client_context.check_hostname = False
    client_context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    client_context.load_verify_locations(cadata=leaf)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server) * _HANDSHAKE_ROUNDS:
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return dict(client.getpeercert() or {})
