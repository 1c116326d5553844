"""The names and digests of a project's secrets and configs. Pure.

A config is immutable: when `app` changes, `app.2` is created next to `app.1`. A deploy switches a
function to the new revision, and a rollback switches it back. A secret keeps its name when its
value changes (see `funker.deploy.project_secrets`), so its number only makes the name unique.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import re
from collections.abc import Container, Iterable, Mapping
from typing import Literal, NamedTuple

from funker.spec.function import FunctionSpec

Kind = Literal["secret", "config"]

#: Docker Swarm's size limits.
MAX_CONTENT_BYTES: dict[Kind, int] = {"secret": 500 * 1024 - 1, "config": 1000 * 1024 - 1}
#: Grace period before an unused revision is removed, because a deploy may be about to use it.
UNUSED_GRACE_S = 3600.0
#: What to say if `has_stray_line_break`.
LINE_BREAK_WARNING = (
    "the secret ends with a line break, which functions get too, except in a variable"
)
#: Docker's limit on the name of a secret or config.
_MAX_NAME_CHARS = 64
#: Leaves room for the numbers and the word that a staged secret's name adds.
MAX_SECRET_BASE_CHARS = 48
#: Matches the name of a staged secret, and captures that of the secret which it is to replace.
_STAGED_NAME = re.compile(r"(.+\.\d+)\.staged\.\d+")
#: scrypt's cost factor N. A slow hash makes it expensive to brute-force a short secret.
_SCRYPT_COST = 2**14
#: scrypt's block size r.
_SCRYPT_BLOCK_SIZE = 8
_SALT_BYTES = 16


class StoredContent(NamedTuple):
    #: The project's name for the secret or config.

    of: str
    number: int
    digest: str

    @property
    def name(self) -> str:
        suffix = f".{self.number}"
        return self.of[: _MAX_NAME_CHARS - len(suffix)] + suffix


def staged_base_name(secret: str) -> str:
    """Return the base name under which a deploy stores a secret's new value for a while."""
    return f"{secret}.staged"


def unstaged_name(name: str) -> str:
    """Return the name of the secret that a staged one is to replace. Other names are unchanged."""
    staged = _STAGED_NAME.fullmatch(name)
    return staged[1] if staged else name


def without_staged_secrets(spec: FunctionSpec) -> FunctionSpec:
    """Return the spec with the secrets themselves in place of their staged values."""
    secrets = tuple(
        secret.model_copy(update={"source": unstaged_name(secret.source)})
        for secret in spec.secrets
    )
    return spec if secrets == tuple(spec.secrets) else spec.changed(secrets=secrets)


def has_stray_line_break(secret: bytes) -> bool:
    """Whether a secret is one line with a line break. After several lines, one is usual."""
    return secret.endswith(b"\n") and secret.count(b"\n") == 1


def digest(content: bytes, salt: bytes | None = None) -> str:
    salt = os.urandom(_SALT_BYTES) if salt is None else salt
    hashed = hashlib.scrypt(content, salt=salt, n=_SCRYPT_COST, r=_SCRYPT_BLOCK_SIZE, p=1, dklen=32)
    return f"{salt.hex()}:{hashed.hex()}"


def is_digest_of(stored_digest: str, content: bytes) -> bool:
    try:
        salt = bytes.fromhex(stored_digest.partition(":")[0])
    except ValueError:
        return False
    return hmac.compare_digest(digest(content, salt), stored_digest)


def find_or_next_revision(
    stored: Iterable[StoredContent], base_name: str, content: bytes
) -> tuple[StoredContent, bool]:
    """Return the stored revision with this content and False, or a new revision and True."""
    # Compare full names, because the local backend truncates a long base name.
    revisions = [entry for entry in stored if entry.name == entry._replace(of=base_name).name]
    revisions.sort(key=lambda revision: revision.number)
    for revision in reversed(revisions):
        if is_digest_of(revision.digest, content):
            return revision, False
    number = revisions[-1].number + 1 if revisions else 1
    return StoredContent(base_name, number, digest(content)), True


def unused_contents(
    ages: Mapping[StoredContent, float], used: Container[str], gone: Container[str] = ()
) -> list[StoredContent]:
    """Return the unused revisions, except recent ones that a deploy may be about to use.

    `ages` are in seconds. `used` has the names in use, and `gone` those that no deploy will use.
    """
    newest = {
        revision.of: max(other.number for other in ages if other.of == revision.of)
        for revision in ages
    }
    return [
        revision
        for revision, age in ages.items()
        if revision.name not in used
        and (revision.number < newest[revision.of] or age > UNUSED_GRACE_S or revision.name in gone)
    ]
