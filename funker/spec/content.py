"""Numbered revisions of a project's secrets and configs. Pure.

Stored contents are immutable: when `token` changes, `token.2` is created next to `token.1`. A
deploy switches a function to the new revision, and a rollback switches it back.
"""

from __future__ import annotations

import hashlib
import hmac
import os
from collections.abc import Container, Iterable, Mapping
from typing import Literal, NamedTuple

Kind = Literal["secret", "config"]

#: Docker Swarm's size limits.
LIMITS: dict[Kind, int] = {"secret": 500 * 1024 - 1, "config": 1000 * 1024 - 1}
#: Grace period before an unused revision is removed, because a deploy may be about to use it.
NEW_S = 3600.0
#: Docker's limit on the name of a secret or config.
_LENGTH = 64
#: Parameters of scrypt: guessing a short secret from the digest must be slow.
_COST, _BLOCK, _SALT = 2**14, 8, 16


class StoredContent(NamedTuple):
    #: The project's name for the secret or config.

    of: str
    number: int
    digest: str

    @property
    def name(self) -> str:
        end = f".{self.number}"
        return self.of[: _LENGTH - len(end)] + end


def digest(content: bytes, salt: bytes | None = None) -> str:
    salt = os.urandom(_SALT) if salt is None else salt
    found = hashlib.scrypt(content, salt=salt, n=_COST, r=_BLOCK, p=1, dklen=32)
    return f"{salt.hex()}:{found.hex()}"


def is_digest_of(digested: str, content: bytes) -> bool:
    try:
        salt = bytes.fromhex(digested.partition(":")[0])
    except ValueError:
        return False
    return hmac.compare_digest(digest(content, salt), digested)


def same_or_next(
    known: Iterable[StoredContent], of: str, content: bytes
) -> tuple[StoredContent, bool]:
    """Return the stored content equal to `content` and False, or the next number and True."""
    # Compare names, because the local backend stores only the beginning of a long `of`.
    mine = [kept for kept in known if kept.name == kept._replace(of=of).name]
    mine.sort(key=lambda kept: kept.number)
    for kept in reversed(mine):
        if is_digest_of(kept.digest, content):
            return kept, False
    number = mine[-1].number + 1 if mine else 1
    return StoredContent(of, number, digest(content)), True


def unused_contents(
    ages: Mapping[StoredContent, float], used: Container[str], gone: Container[str] = ()
) -> list[StoredContent]:
    """Return the unused revisions, except recent ones that a deploy may be about to use.

    `ages` are in seconds. `used` has the names in use, and `gone` those that no deploy will use.
    """
    newest = {kept.of: max(k.number for k in ages if k.of == kept.of) for kept in ages}
    return [
        kept
        for kept, age in ages.items()
        if kept.name not in used
        and (kept.number < newest[kept.of] or age > NEW_S or kept.name in gone)
    ]
