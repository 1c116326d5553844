"""The backend interface for code that prints or checks URLs."""

from __future__ import annotations

from typing import Protocol


class Addresses(Protocol):
    """Reports the public addresses of the gateway."""

    def gateway(self) -> str:
        """Return the `HOST:PORT` in function URLs, or an empty string."""

    def gateways(self) -> list[str]:
        """Return the `HOST:PORT` of each gateway. Unlike `gateway`, a failover changes none."""

    def expects_gateway_address(self) -> bool:
        """Return whether the settings give the gateway an address, even if it has none just now."""

    def https(self) -> int:
        """Return the HTTPS port for functions with a host name, or 0 if HTTPS is off."""

    def https_problem(self, host: str) -> str:
        """Return why a host name has no HTTPS, or "". This orders a missing certificate."""

    def dashboard_host(self) -> str:
        """Return the host name set by `up --dashboard-host`, or an empty string."""

    def preview_host(self) -> str:
        """Return the domain set by `up --preview-host`, or an empty string."""
