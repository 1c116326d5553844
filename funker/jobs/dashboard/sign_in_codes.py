"""Single-use sign-in codes for the dashboard and web apps.

A code is exchanged for a key's token, or for the token's SHA-256. That secret is stored encrypted
with the code, and the code only as a hash.
"""

from __future__ import annotations

import hashlib
import secrets
import time

import sqlalchemy as sa

from funker.jobs.db.database import Database
from funker.jobs.db.schema import metadata

#: Default lifetime of a code.
DEFAULT_LIFETIME_S = 60.0
#: Maximum number of codes that expire within the default lifetime. The oldest are evicted.
MAX_CODES = 100
#: Separate limit for codes with a longer lifetime.
MAX_INVITATIONS = 10_000

_codes = sa.Table(
    "sign_in_codes",
    metadata,
    sa.Column("id", sa.String(64), primary_key=True),
    sa.Column("sealed", sa.LargeBinary, nullable=False),
    sa.Column("expires_at", sa.Double, nullable=False),
)


def add(database: Database, token: str, lifetime_s: float = DEFAULT_LIFETIME_S) -> str:
    """Store a token for `lifetime_s` seconds, and return the code that redeems it."""
    code = secrets.token_urlsafe(24)
    row = {"id": _id(code), "sealed": _xor_keystream(token.encode(), code)}
    now = time.time()
    with database.transaction() as connection:
        connection.execute(_codes.delete().where(_codes.c.expires_at < now))
        is_long_lived = _codes.c.expires_at > now + DEFAULT_LIFETIME_S
        same_lifetime, max_count = (
            (is_long_lived, MAX_INVITATIONS)
            if lifetime_s > DEFAULT_LIFETIME_S
            else (~is_long_lived, MAX_CODES)
        )
        newest = sa.select(_codes.c.id).where(same_lifetime).order_by(_codes.c.expires_at.desc())
        connection.execute(
            _codes.delete().where(same_lifetime, _codes.c.id.not_in(newest.limit(max_count - 1)))
        )
        connection.execute(_codes.insert().values(**row, expires_at=now + lifetime_s))
    return code


def redeem(database: Database, code: str) -> str | None:
    """Return a code's token and invalidate the code. None if the code is unknown or expired."""
    delete = _codes.delete().where(_codes.c.id == _id(code), _codes.c.expires_at >= time.time())
    with database.transaction() as connection:
        sealed = connection.scalar(delete.returning(_codes.c.sealed))
    return None if sealed is None else _xor_keystream(sealed, code).decode()


def _id(code: str) -> str:
    return hashlib.sha256(code.encode()).hexdigest()


def _xor_keystream(text: bytes, code: str) -> bytes:
    """Encrypt or decrypt: XOR the text with a keystream derived from the code."""
    keystream = hashlib.shake_256(b"funker sign-in " + code.encode()).digest(len(text))
    return bytes(text_byte ^ key_byte for text_byte, key_byte in zip(text, keystream, strict=True))
