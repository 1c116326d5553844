"""Logs the errors of periodic checks, without repeating them."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator

from funker.backends.errors import EngineUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.protocol.errors import FunkerError

log = logging.getLogger(__name__)


class ErrorLog:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._last_errors: dict[str, str] = {}

    @contextlib.contextmanager
    def attempt(self, action: str) -> Iterator[None]:
        """Suppress the errors of a block. Logs each, unless it is the same as the last time."""
        try:
            with self._engine.errors():
                yield
        except EngineUnavailable:
            pass  # the reconciler logs that once for all checks
        except FunkerError as error:
            if self._last_errors.get(action) != error.message:
                log.warning(FunkerError(f"can't {action}: {error.message}", hint=error.hint))
            self._last_errors[action] = error.message
        except Exception:  # a bug must not end the other checks
            log.exception("can't %s", action)
        else:
            self._last_errors.pop(action, None)
