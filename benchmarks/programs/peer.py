"""Echoes one message from the forwarder, then exits.

    peer.py [PEERS]

PEERS is the forwarder's endpoint. Default: port 5572 on the host in FUNKER_ROUTER.
"""

from __future__ import annotations

import os
import sys

import zmq

from funker.protocol.key_files import client_keys, enable_curve

if sys.argv[1:]:
    endpoint = sys.argv[1]
else:
    endpoint = f"tcp://{os.environ['FUNKER_ROUTER'].partition(':')[0]}:5572"
context = zmq.Context()
dealer = context.socket(zmq.DEALER)
enable_curve(dealer, client_keys(os.environ))
dealer.connect(endpoint)
dealer.send(b"")
dealer.send_multipart(dealer.recv_multipart())
dealer.close(linger=1000)
context.term()
