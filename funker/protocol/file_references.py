"""How a stored file stands in JSON, and who may read it. Pure.

    {"$file": "5f0c…", "name": "scan.tiff", "content_type": "image/tiff", "size": 48211}

`$file` is the file's *secret*. Whoever has it has been given the file, and may read it. Its hash is
the file's *handle*, which permits nothing. A download URL has the handle and an expiry time, signed
with the secret. So the URL doesn't reveal the secret, and making one takes no request.

Within a job store, the secrets of files with the same bytes have the same first half.
"""

from __future__ import annotations

import re
from hashlib import blake2b
from typing import Any, TypedDict

from funker.protocol.messages import is_id

#: Occurs in each body that has a reference. Searching for it is much faster than parsing.
MARKER = b"$file"
#: The size of the chunks in which a file travels.
CHUNK_BYTES = 1024 * 1024

Reference = TypedDict("Reference", {"$file": str, "name": str, "content_type": str, "size": int})

#: Also matches within a string that contains JSON.
_SECRET = re.compile(rb'\$file\\*"\s*:\s*\\*"([0-9a-f]{32})')
_SECRET_AND_NAME = re.compile(
    rb'("\$file": ?"[0-9a-f]{16})[0-9a-f]{16}", ?"name": ?"(?:[^"\\]|\\.)*"'
)


def is_reference(value: Any) -> bool:
    return (
        isinstance(value, dict)
        and is_id(value.get("$file"))
        and type(value.get("name")) is type(value.get("content_type")) is str
        and type(value.get("size")) is int
    )


def handles_in(body: bytes) -> list[str]:
    """Return the handles of the files that a body refers to, sorted."""
    return sorted({handle_of(secret.decode()) for secret in _SECRET.findall(body)})


def without_names(body: bytes) -> bytes:
    """Return what identifies a JSON body if files with the same bytes and type count as equal."""
    return _SECRET_AND_NAME.sub(rb"\1", body)


def secret_of(salt: str, content: object, others: object) -> str:
    """Return the secret of a file. `others` is whatever else tells it apart, such as its name."""
    return _keyed_hash(salt, ascii(content))[:16] + _keyed_hash(salt, ascii((content, others)))[:16]


def handle_of(secret: str) -> str:
    return _keyed_hash(secret, "handle")


def signature(secret: str, expires: int) -> str:
    """Return the signature of a URL that works until this Unix time."""
    return _keyed_hash(secret, f"url {expires}")


def _keyed_hash(secret: str, purpose: str) -> str:
    return blake2b(purpose.encode(), key=secret.encode(), digest_size=16).hexdigest()
