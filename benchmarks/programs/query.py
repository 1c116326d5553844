"""Queries the router in FUNKER_ROUTER for its status or the latest calls, and prints the reply.

query.py status
query.py calls FUNCTION LIMIT
"""

from __future__ import annotations

import os
import sys

import zmq

from funker.protocol.key_files import client_keys, enable_curve
from funker.protocol.messages import Query, Reply, decode, encode

REPLY_TIMEOUT_MS = 10_000


def main(what: str, function: str = "", limit: str = "0") -> None:
    context = zmq.Context()
    dealer = context.socket(zmq.DEALER)
    dealer.rcvtimeo = REPLY_TIMEOUT_MS
    enable_curve(dealer, client_keys(os.environ))
    dealer.connect(f"tcp://{os.environ['FUNKER_ROUTER']}")
    query = Query(number=1, what=what, function=function, limit=int(limit))
    dealer.send_multipart(encode(query))
    reply = decode(dealer.recv_multipart())
    assert isinstance(reply, Reply)
    print((reply.body or b"").decode())
    dealer.close(linger=0)
    context.term()


if __name__ == "__main__":
    main(*sys.argv[1:])
