"""Finds the middlewares behind which the gateway's loading page doesn't work. Pure.

That page has the status 503, and inline styles and scripts.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Any

_restricts_inline_code = re.compile(r"(default|script|style)-src|sandbox", re.IGNORECASE).search
_status_ranges = re.compile(r"(\d{3})(?:-(\d{3}))?").findall


def break_loading_page(references: Iterable[str], middlewares: Mapping[str, Any]) -> bool:
    """Whether one of these middlewares, or a member of its chain, breaks the page or is unknown."""
    pending = [*references]
    seen = set()
    while pending:
        if (name := pending.pop()) in seen:
            continue
        seen.add(name)
        if name not in middlewares or _breaks_page(middlewares[name]):
            return True
        members = middlewares[name].get("chain", {}).get("middlewares", ())
        pending += (qualified(member, name) for member in members)
    return False


def qualified(reference: str, referrer: str) -> str:
    """Return a reference with its provider, which by default is the referrer's."""
    _, at, provider = referrer.partition("@")
    return reference if "@" in reference else reference + at + provider


def _breaks_page(middleware: Mapping[str, Any]) -> bool:
    headers = middleware.get("headers", {})
    custom = {name.lower(): text for name, text in headers.get("customResponseHeaders", {}).items()}
    policies = (headers.get("contentSecurityPolicy", ""), custom.get("content-security-policy", ""))
    replaced = _status_ranges(",".join(middleware.get("errors", {}).get("status", ())))
    return (
        any(map(_restricts_inline_code, policies))
        or any(
            int(low) <= HTTPStatus.SERVICE_UNAVAILABLE <= int(high or low) for low, high in replaced
        )
        or "circuitBreaker" in middleware  # it may count the page as a failure
    )
