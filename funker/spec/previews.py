"""The names and the life of previews: environments like `preview/42` or `preview/feature/x`. Pure.

The part before the first slash is an environment of funker.yaml, or the built-in `preview`. The
rest is the branch as written, which gives the functions their suffix.
"""

from __future__ import annotations

import hashlib
import math
import re
import unicodedata
from collections.abc import Iterable, Mapping
from typing import Any

from funker.spec.route import Address

#: The environment that needs no entry in funker.yaml.
PREVIEW = "preview"
#: Seconds from a preview's last deploy to its removal, unless the file says otherwise.
LIFE_S = 14 * 86_400
#: Ends a preview's host names until a deploy puts the operator's domain there.
HERE = ".localhost"
#: Characters of a suffix from a branch. Names have 63, also with the `--next` of a canary.
LONGEST = 24
_DIGITS = 6
#: The end is rounded up to this part of the life, or each deploy would write all functions anew.
_PARTS = 14


def slug(branch: str) -> str:
    """Return the branch as a part of names: `Feature/ÄX_1` becomes `feature-ax-1`.

    Only a slug that is cut or empty has a hash, so that links stay readable. Branches with the same
    slug exclude each other, which the deploy reports.
    """
    plain = unicodedata.normalize("NFKD", branch).encode("ascii", "ignore").decode().lower()
    found = re.sub(r"[^a-z0-9]+", "-", plain).strip("-")
    if found and len(found) <= LONGEST:
        return found
    digest = hashlib.sha256(branch.encode(errors="replace")).hexdigest()[:_DIGITS]
    return f"{found[: LONGEST - _DIGITS - 1].strip('-')}-{digest}".lstrip("-")


def own_host(function: str) -> str:
    """Return the host name of a preview's function, before the operator's domain is known."""
    return re.sub("[^a-z0-9]", "-", function.lower()) + HERE


def host_setting(
    name: str, fields: Mapping[str, Any], own: Iterable[Mapping[str, Any]], first: dict[str, str]
) -> dict[str, str]:
    """Return the setting for a function's host name, unless the preview's `own` settings have one.

    Functions with a common host name in production have one in the preview, too, because a page
    calls its neighbours by paths. `first` has the first function at each of these.
    """
    if any("http_host" in each for each in own):
        return {}
    if host := str(fields.get("http_host") or "").lower():
        return {"http_host": own_host(first.setdefault(host, name))}
    return {"http_host": own_host(name)} if fields.get("port") or fields.get("public") else {}


def at(address: Address | None, domain: str = "") -> dict[str, Any]:
    """Return the settings for a preview's address, below the operator's domain if there is one."""
    return {"http_host": below(domain, address.host), "http_path": address.path} if address else {}


def below(domain: str, host: str) -> str:
    """Return a preview's host name below the domain of `funker up --preview-host`, if any."""
    return f"{host.removesuffix(HERE)}.{domain}" if domain and host.endswith(HERE) else host


def end_of(life_s: float, now: float) -> int:
    """Return the Unix time at which an environment goes that is deployed now. 0: never."""
    step = max(1, int(life_s / _PARTS))
    return math.ceil((now + life_s) / step) * step if life_s else 0
