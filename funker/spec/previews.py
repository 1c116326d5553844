"""Names and expiry of preview environments, such as `preview/42` or `preview/feature/x`. Pure.

The part before the first slash is an environment in funker.yaml, or the built-in `preview`. The
rest is the branch name, from which the suffix of the function names is derived.
"""

from __future__ import annotations

import hashlib
import math
import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from funker.spec.route import Address, split_list

#: The built-in environment, which needs no entry in funker.yaml.
PREVIEW = "preview"
#: Time from a preview's last deploy to its removal, unless funker.yaml sets `expires`.
DEFAULT_TTL_S = 14 * 86_400
#: Suffix of a preview's host names. A deploy replaces it with the operator's preview domain.
PLACEHOLDER_DOMAIN = ".localhost"
#: A function name, including the slug and a canary's `--next`, has at most 63 characters.
MAX_SLUG_CHARS = 24
#: Hex digits of the hash in a truncated slug.
_HASH_DIGITS = 6
#: The expiry time is rounded up to a multiple of TTL / this number. Otherwise every deploy would
#: change the label of every function.
_EXPIRY_STEPS = 14


def slug(branch: str) -> str:
    """Convert a branch name for use in function names: `Feature/ÄX_1` becomes `feature-ax-1`.

    To keep URLs readable, only a truncated or empty slug gets a hash. Two branches can therefore
    collide, which the deploy reports.
    """
    ascii_name = unicodedata.normalize("NFKD", branch).encode("ascii", "ignore").decode().lower()
    cleaned = re.sub(r"[^a-z0-9]+", "-", ascii_name).strip("-")
    if cleaned and len(cleaned) <= MAX_SLUG_CHARS:
        return cleaned
    digest = hashlib.sha256(branch.encode(errors="replace")).hexdigest()[:_HASH_DIGITS]
    return f"{cleaned[: MAX_SLUG_CHARS - _HASH_DIGITS - 1].strip('-')}-{digest}".lstrip("-")


def placeholder_host(function: str) -> str:
    """Return the host name of a preview's function, under the placeholder domain."""
    return re.sub("[^a-z0-9]", "-", function.lower()) + PLACEHOLDER_DOMAIN


def host_setting(
    name: str,
    fields: Mapping[str, Any],
    overrides: Iterable[Mapping[str, Any]],
    first_by_host: dict[str, str],
) -> dict[str, str]:
    """Return the `http_host` of a function in a preview, or {} if it needs none or overrides it.

    Functions that share a host in production also share one in the preview, because web pages call
    sibling functions by path. `first_by_host` maps each production host to the first function seen
    on it, and is updated in place.
    """
    if any("http_host" in settings for settings in overrides):
        return {}
    if hosts := split_list(fields.get("http_host") or ""):
        return {"http_host": placeholder_host(first_by_host.setdefault(hosts[0].lower(), name))}
    return (
        {"http_host": placeholder_host(name)} if fields.get("port") or fields.get("public") else {}
    )


def address_settings(addresses: Sequence[Address], domain: str = "") -> dict[str, Any]:
    """Return `http_host` and `http_path` for a preview's addresses, under `domain` if given."""
    if not addresses:
        return {}
    hosts = [with_domain(domain, address.host) for address in addresses]
    return {"http_host": hosts, "http_path": addresses[0].path}


def with_domain(domain: str, host: str) -> str:
    """Replace a host's placeholder domain with `domain` (`funker up --preview-host`), if given."""
    return (
        f"{host.removesuffix(PLACEHOLDER_DOMAIN)}.{domain}"
        if domain and host.endswith(PLACEHOLDER_DOMAIN)
        else host
    )


def expiry_time(ttl_s: float, now: float) -> int:
    """Return the Unix time at which an environment deployed `now` expires. 0 if it has no TTL."""
    step = max(1, int(ttl_s / _EXPIRY_STEPS))
    return math.ceil((now + ttl_s) / step) * step if ttl_s else 0
