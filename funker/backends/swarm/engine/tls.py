"""TLS for connections to an engine, accepting the same certificates as the Docker CLI.

Since Python 3.13, urllib3 rejects CA certificates without `keyUsage`, which is what Docker's guide
creates. The certificate chain and the hostname are still verified.
"""

from __future__ import annotations

import ssl
from typing import Any

from docker.tls import TLSConfig
from requests.adapters import HTTPAdapter
from urllib3.util.ssl_ import create_urllib3_context


class EngineTLS(TLSConfig):
    """A copy of a `TLSConfig`, without strict X.509 checks."""

    def __init__(self, config: TLSConfig) -> None:
        super().__init__(client_cert=config.cert, ca_cert=config.ca_cert, verify=config.verify)

    def configure_client(self, client: Any) -> None:
        super().configure_client(client)
        if self.verify:
            client.mount("https://", _LenientAdapter())


class _LenientAdapter(HTTPAdapter):
    def init_poolmanager(self, *arguments: Any, **options: Any) -> None:
        super().init_poolmanager(*arguments, ssl_context=_context(), **options)

    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        return super().proxy_manager_for(proxy, ssl_context=_context(), **options)


def _context() -> ssl.SSLContext:
    context = create_urllib3_context()
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
