"""A function that crashes, sleeps or returns, depending on its argument `act`."""

from __future__ import annotations

import os
import socket
import time
from typing import Any


def handle(act: str, **given: Any) -> Any:
    print(given.get("mark", act), "in", socket.gethostname(), flush=True)
    match act:
        case "abort":
            os.abort()
        case "sleep":
            time.sleep(given["seconds"])
    return {"where": socket.gethostname(), **given}
