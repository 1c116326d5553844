"""Checks whether a Caddy serves a host name. The handshake makes it order a missing certificate.

Commands run this file's text in the controller's image, which may lack this module. So it
imports only the standard library.
"""

from __future__ import annotations

import socket
import ssl
import sys
import time

NO_RESPONSE = "Caddy doesn't respond"
NO_CERTIFICATE = "Caddy has no certificate for this name"
NO_GATEWAY = "Caddy can't reach the gateway"
#: How long a client waits for an order. The order itself continues.
ORDER_TIMEOUT_S = 20.0
_CONNECT_TIMEOUT_S = 2.0
#: Caddy refuses a new name until the gateway knows it.
_RETRY_DELAYS_S = (1.0, 2.0)


def handshake(connection: socket.socket, name: str, timeout_s: float) -> ssl.SSLSocket:
    """Doesn't verify the certificate, whose CA may be private. Raises `OSError`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    connection.settimeout(timeout_s)
    return context.wrap_socket(connection, server_hostname=name)


def problem(host: str, port: int, name: str, *, timeout_s: float) -> str:
    """Return why the Caddy at this IP address can't serve the name, or "". Runs no function."""
    failure = NO_RESPONSE
    try:
        with socket.create_connection((host, port), _CONNECT_TIMEOUT_S) as connection:
            failure = NO_CERTIFICATE
            with handshake(connection, name, timeout_s) as secured:
                failure = NO_GATEWAY
                secured.sendall(f"GET /healthz HTTP/1.1\r\nhost: {host}\r\n\r\n".encode())
                return "" if secured.recv(1024).startswith(b"HTTP/1.1 200") else failure
    except OSError:
        return failure


def problem_after_deploy(host: str, port: int, name: str) -> str:
    """Like `problem`, but gives a new name time to get its certificate."""
    deadline = time.monotonic() + ORDER_TIMEOUT_S
    failure = problem(host, port, name, timeout_s=ORDER_TIMEOUT_S)
    for delay_s in _RETRY_DELAYS_S:
        remaining_s = deadline - time.monotonic() - delay_s
        if failure and remaining_s > 0:
            time.sleep(delay_s)
            failure = problem(host, port, name, timeout_s=remaining_s)
    return failure


if __name__ == "__main__":
    sys.stdout.write(problem_after_deploy(sys.argv[1], int(sys.argv[2]), sys.argv[3]))
