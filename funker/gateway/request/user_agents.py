"""Recognizes browsers, uptime monitors and other clients by their request headers. Pure."""

from __future__ import annotations

import functools
import re
from collections.abc import Mapping, Sequence

#: Matches the `User-Agent` of uptime monitors. "monitor" alone would also match real clients of an
#: app.
_MONITORS = re.compile(
    rb"uptime|pingdom|statuscake|updown\.io|gatus|blackbox|kube-probe|freshping|hetrixtools"
    rb"|elb-healthchecker|route53-health-check|monitoring-plugins",
    re.IGNORECASE,
)
_search_monitor = functools.lru_cache(256)(_MONITORS.search)


def is_monitor(headers: Mapping[bytes, bytes]) -> bool:
    return _search_monitor(headers.get(b"user-agent", b"")) is not None


def has_agent(headers: Mapping[bytes, bytes], parts: Sequence[str]) -> bool:
    """Whether `User-Agent` contains one of the parts, ignoring case."""
    agent = headers.get(b"user-agent", b"").lower().decode("latin-1")
    return any(part.lower() in agent for part in parts)


def prefers_html(headers: Mapping[bytes, bytes]) -> bool:
    """Whether HTML is the client's first choice. Programs like pip list it as a last resort."""
    return headers.get(b"accept", b"").startswith(b"text/html")


def is_navigation(headers: Mapping[bytes, bytes]) -> bool:
    """Whether a browser will show the response as a page, rather than pass it to a script.

    Browsers send `Sec-Fetch-Mode` only over HTTPS and to localhost. Elsewhere, only their
    navigations have `Upgrade-Insecure-Requests`.
    """
    if (mode := headers.get(b"sec-fetch-mode")) is not None:
        return mode == b"navigate"
    return b"upgrade-insecure-requests" in headers
