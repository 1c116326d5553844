"""Records when containers start and exit, and waits for changes that emit no event."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

import docker

#: Seconds for containers to start or end.
WAIT_TIMEOUT_S = 60.0


class Events:
    """Records when containers of the benchmark's services start and end, by the engine's clock."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._seen: list[tuple[str, str, float]] = []
        self._docker = docker.from_env()
        # A live stream, because the engine only remembers the last 256 events: a few seconds.
        self._stream = self._docker.api.events(
            filters={"type": "container", "event": ["start", "die"]}, decode=True
        )
        self._thread = threading.Thread(target=self._listen, daemon=True)
        self._thread.start()

    def starts(self, name: str) -> list[float]:
        """Unix times, in order, at which containers of the service `name` started."""
        return self._times("start", name)

    def ends(self, name: str) -> list[float]:
        """Unix times, in order, at which containers of the service `name` ended."""
        return self._times("die", name)

    def close(self) -> None:
        self._stream.close()
        self._thread.join()
        self._docker.close()

    def _times(self, kind: str, name: str) -> list[float]:
        wanted = (kind, self._prefix + name)
        return sorted(at for action, service, at in list(self._seen) if (action, service) == wanted)

    def _listen(self) -> None:
        for event in self._stream:
            service = event["Actor"]["Attributes"].get("com.docker.swarm.service.name", "")
            if service.startswith(self._prefix):
                self._seen.append((event["Action"], service, event["timeNano"] / 1e9))


def until(condition: Callable[[], bool], description: str) -> None:
    """Wait until the condition holds. Raises `TimeoutError`, with `description` in it."""
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {WAIT_TIMEOUT_S:g} s in vain for {description}")
        time.sleep(0.1)


def event_rate(times: list[float]) -> float:
    """Return the events per second, from the first to the last of these times.

    Dividing by a window's length instead would be wrong by up to one event in some thirty. Raises
    `ValueError` for fewer than two times.
    """
    if len(times) < 2:
        raise ValueError(f"{len(times)} events are too few for a rate")
    return (len(times) - 1) / (max(times) - min(times))
