"""Checks the address of an adopted service's task while the list of tasks may be outdated.

The swarm reuses addresses, and these tasks have no port forwarder that would refuse a connection
meant for another container.
"""

from __future__ import annotations

import asyncio

from funker.protocol import dns


class AddressReassigned(OSError):
    """Raised if the swarm's DNS doesn't list an address for a service."""


async def require_listed(service: str, address: str) -> None:
    """Raise `AddressReassigned` unless one of the service's healthy tasks has the address."""
    if address not in await asyncio.to_thread(dns.addresses, f"tasks.{service}"):
        raise AddressReassigned(f"the DNS name tasks.{service} doesn't list {address}")
