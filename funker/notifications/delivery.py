"""Sends a message or a heartbeat in a child process.

The child's memory (Apprise takes 45 MB) is freed after each message, and a server that never
finishes its response can't block the caller. URLs reach the child through its standard input.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping

from funker.notifications.messages import Message
from funker.protocol.errors import FunkerError

#: Time limit for the child process.
DELIVERY_TIMEOUT_S = 30.0


class DeliveryFailed(FunkerError):
    """A message or heartbeat wasn't accepted. The error contains no part of the URL."""


def send_message(url: str, message: Message) -> str:
    """Send a message, and return the name of the service. Raises `DeliveryFailed`."""
    return _run_sender({"url": url, "message": message._asdict()})


def send_heartbeat(url: str) -> None:
    """Request the URL. Raises `DeliveryFailed`."""
    _run_sender({"url": url})


def _run_sender(request: Mapping[str, object]) -> str:
    try:
        child = subprocess.run(
            [sys.executable, "-P", "-m", "funker.notifications.sender"],
            input=json.dumps(request).encode(),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,  # a library's warning or traceback may contain the URL
            timeout=DELIVERY_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise DeliveryFailed(f"no response within {DELIVERY_TIMEOUT_S:g} s") from None
    except OSError as error:
        raise DeliveryFailed(f"can't start the sender process: {error.strerror}") from None
    try:
        result = json.loads(child.stdout.splitlines()[-1])
    except ValueError, IndexError:
        raise DeliveryFailed(f"the sender process exited with status {child.returncode}") from None
    if "error" in result:
        raise DeliveryFailed(result["error"], hint=result["hint"])
    return str(result["service"])
