"""Makes HTTP requests with minimal client overhead, one at a time per connection.

    web.py ADDRESS FUNCTION CONNECTIONS SECONDS

Calls the function with x=1 and y=2 through the gateway at HOST:PORT. Prints {"results": responses,
"seconds", "cpu_seconds": the program's own CPU time}. Exits on any status except 200.
"""

from __future__ import annotations

import json
import selectors
import socket
import sys
import time

BODY = b'{"x":1,"y":2}'
REQUEST = (
    b"POST /function/%s HTTP/1.1\r\nhost: %s\r\ncontent-type: application/json\r\n"
    b"content-length: %d\r\n\r\n%s"
)


class Connection:
    def __init__(self, address: str, function: str) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._request = REQUEST % (function.encode(), address.encode(), len(BODY), BODY)
        self._received = b""

    def send_request(self) -> None:
        self.socket.sendall(self._request)

    def receive_response(self) -> bool:
        """Receive data, and return whether the response is complete. Expects short responses."""
        self._received += self.socket.recv(65536)
        head, end, body = self._received.partition(b"\r\n\r\n")
        if end and not head.startswith(b"HTTP/1.1 200 "):
            sys.exit(f"unexpected response: {self._received!r}")
        if not body:
            return False
        self._received = b""
        return True


def main(address: str, function: str, connections: int, seconds: float) -> None:
    selector = selectors.DefaultSelector()
    for _ in range(connections):
        connection = Connection(address, function)
        selector.register(connection.socket, selectors.EVENT_READ, connection)
        connection.send_request()
    began = time.monotonic()
    results = 0
    used = time.process_time()
    while (now := time.monotonic()) < began + seconds:
        for key, _ in selector.select(1.0):
            if key.data.receive_response():
                results += 1
                key.data.send_request()
    used = time.process_time() - used
    print(json.dumps({"results": results, "seconds": now - began, "cpu_seconds": used}))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4]))
