"""Finds the routers in a copy of routes that may refuse a request. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

#: The types of middleware that decide who gets a page.
_ACCESS_TYPES = frozenset(
    {"basicAuth", "digestAuth", "forwardAuth", "ipAllowList", "ipWhiteList", "plugin"}
)


def protections(routes: Mapping[str, Any]) -> frozenset[str]:
    """Return a text for each protection of each router, which changes if either of them does."""
    return frozenset(
        json.dumps([router["rule"], router.get("entryPoints"), protection], sort_keys=True)
        for router in routes.get("routers", {}).values()
        for protection in (
            *_access_middlewares(router["middlewares"], routes),
            # These may require a client certificate.
            *filter(None, [(router.get("tls") or {}).get("options")]),
        )
    )


def _access_middlewares(references: Sequence[str], routes: Mapping[str, Any]) -> Iterator[object]:
    for reference in references:
        middleware = routes["middlewares"].get(reference)
        if middleware is None:  # another provider's, whose type is unknown
            yield reference
        elif "chain" in middleware:
            yield from _access_middlewares(middleware["chain"]["middlewares"], routes)
        elif not _ACCESS_TYPES.isdisjoint(middleware):
            yield middleware
