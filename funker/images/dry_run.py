"""Keeps the builds of a dry run from pushing, so that they otherwise equal those of a deploy."""

from __future__ import annotations

from contextvars import ContextVar

#: While this is set, `registry.push` uploads nothing, and adds the image's ID here instead.
skipped_pushes: ContextVar[set[str] | None] = ContextVar("skipped_pushes", default=None)
