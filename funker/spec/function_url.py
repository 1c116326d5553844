"""Builds the URLs of a function that are shown to users."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from funker.spec.route import Address

_LOOPBACK_PREFIXES = ("127.0.0.1:", "localhost:", "[::1]:")


def urls_of(
    name: str,
    address: Address | None,
    gateway: str,
    *,
    hosts: Collection[str] = (),
    https: int = 0,
) -> list[str]:
    """Return a function's URLs. The first is best for a browser, and the last always works.

    `gateway` is HOST:PORT or empty. `hosts` has the custom domains of all functions. `https` is the
    HTTPS port, or 0 if HTTPS is off.
    """
    urls = []
    if address and https:
        port = "" if https == 443 else f":{https}"
        urls.append(f"https://{address.host}{port}{address.path}")
    if not gateway:
        return urls
    port = gateway.rpartition(":")[2]
    if address and not https:
        urls.append(f"http://{address.host}:{port}{address.path}")
    elif (
        not address and gateway.startswith(_LOOPBACK_PREFIXES) and f"{name}.localhost" not in hosts
    ):
        urls.append(f"http://{name}.localhost:{port}")
    return [*urls, f"http://{gateway}/function/{name}"]
