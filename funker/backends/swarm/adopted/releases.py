"""Follows services that are no longer adopted, until they run without Funker. Pure."""

from __future__ import annotations

#: A label of the gateway's service. While it is set, all services count as no longer adopted.
RELEASE_ALL_LABEL = "funker.release-adopted"
