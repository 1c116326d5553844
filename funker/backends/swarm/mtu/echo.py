"""Finds the largest packet that reaches each address and returns, with ICMP echo requests.

    python3 -c SOURCE ADDRESS...

Prints `{ADDRESS: [LARGEST, MTU]}` as JSON, in bytes: the largest packet, or 0 without any reply,
and the MTU of the interface. The peer's kernel replies, so any container can be the peer. This
program runs in images of any release, so it only uses the standard library.
"""

import contextlib
import fcntl
import json
import socket
import struct
import sys
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from functools import partial

#: The smallest MTU of IPv4.
_MIN_PACKET_BYTES = 68
_IP_HEADER_BYTES = 20
_ECHO_REQUEST = 8
#: A round adds these to the largest size so far, and so finds one hexadecimal digit of the result.
_INCREMENTS = {digit * 16**place for place in range(4) for digit in range(16)}
#: Four rounds find a usual size, and the others make up for lost packets.
_ROUNDS = 6
_ROUND_TIMEOUT_S = 0.3
_SIOCGIFADDR, _SIOCGIFMTU = 0x8915, 0x8921

#: Sends packets of these sizes, and returns the sizes of the replies, including late ones.
Exchange = Callable[[Collection[int]], Collection[int]]


def largest_packet(exchange: Exchange, mtu: int) -> int:
    """Return the largest size up to `mtu` that gets a reply, or 0."""
    largest = 0
    sizes = {_MIN_PACKET_BYTES, mtu}
    for _ in range(_ROUNDS):
        largest = max([largest, *exchange(sizes)])
        if largest >= mtu:
            break
        known = max(largest, _MIN_PACKET_BYTES)
        sizes = {mtu, *(min(known + increment, mtu) for increment in _INCREMENTS)}
    return largest


def _exchange(peer: socket.socket, sizes: Collection[int]) -> set[int]:
    # An ICMP error, such as "fragmentation needed", is raised by the socket's next operation. The
    # kernel then fragments the next attempt, as it would shorten the segments of TCP.
    peer.settimeout(_ROUND_TIMEOUT_S)
    for size in sizes:
        with contextlib.suppress(OSError):
            peer.send(bytes([_ECHO_REQUEST]).ljust(size - _IP_HEADER_BYTES, b"\0"))
    replies: set[int] = set()
    deadline = time.monotonic() + _ROUND_TIMEOUT_S
    while max(sizes) not in replies and (remaining_s := deadline - time.monotonic()) > 0:
        peer.settimeout(remaining_s)
        with contextlib.suppress(OSError):
            replies.add(len(peer.recv(2**16)) + _IP_HEADER_BYTES)
    return replies


def _interface_mtu(peer: socket.socket) -> int:
    """Return the MTU of the socket's interface. The path's MTU would only hold in one direction."""
    address = socket.inet_aton(peer.getsockname()[0])
    for _, name in socket.if_nameindex():
        request = struct.pack("40s", name.encode())
        with contextlib.suppress(OSError):  # it has no address
            if fcntl.ioctl(peer, _SIOCGIFADDR, request)[20:24] == address:
                return int(struct.unpack_from("i", fcntl.ioctl(peer, _SIOCGIFMTU, request), 16)[0])
    raise OSError("the network has no interface in this container")


def _measure(address: str) -> tuple[int, int]:
    # Docker allows this kind of socket to all users, without the capability NET_RAW.
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP) as peer:
        peer.connect((address, 0))
        mtu = _interface_mtu(peer)
        return largest_packet(partial(_exchange, peer), mtu), mtu


def main(addresses: list[str]) -> None:
    try:
        with ThreadPoolExecutor(len(addresses)) as pool:
            sizes = dict(zip(addresses, pool.map(_measure, addresses), strict=True))
    except OSError as error:
        sys.exit(f"can't send ICMP echo requests: {error}")
    sys.stdout.write(json.dumps(sizes))


if __name__ == "__main__":
    main(sys.argv[1:])
