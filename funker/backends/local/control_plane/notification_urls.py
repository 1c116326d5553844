"""Stores the URLs of `funker up --notify` and `--heartbeat` in the state directory.

Each value has a file that is named after its content, and only that name is a setting. A new value
therefore restarts the controller, and the URLs reach no process's environment.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from funker.backends.local.state import StateDirectory
from funker.notifications import urls
from funker.progress_log import report_progress
from funker.protocol.pause import is_paused


class NewUrls:
    """The URLs in the overrides of one `funker up`. Raises `InvalidUrl`."""

    def __init__(self, state: StateDirectory, overrides: Mapping[str, str]) -> None:
        self._state = state
        #: The overrides, with file names in place of the URLs.
        self.overrides = dict(overrides)
        self._urls: dict[urls.UrlOption, list[str]] = {}
        for option in urls.OPTIONS:
            if not (value := self.overrides.pop(option.variable, "")):
                continue
            self.overrides[option.file_variable] = ""
            if new_urls := urls.parse(option, value):
                self._urls[option] = new_urls
                digest = hashlib.sha256(urls.encode(new_urls)).hexdigest()[:12]
                file = state.notifications / f"{option.name}-{digest}.json"
                self.overrides[option.file_variable] = str(file.relative_to(state.root))

    def test_and_store(self, settings: Mapping[str, str]) -> list[str]:
        """Test the URLs, and write their files. Return a line per URL. Raises `DeliveryFailed`."""
        if not self._urls:
            return []
        from funker.notifications import check

        report_progress("testing the notification URLs")
        lines = [check.PAUSED_NOTE] if is_paused(settings) else check.send_tests(self._urls)
        self._state.create()
        for option, new_urls in self._urls.items():
            file = self._state.root / self.overrides[option.file_variable]
            self._state.write(file, urls.encode(new_urls))
        return lines


def remove_unused(state: StateDirectory, settings: Mapping[str, str]) -> None:
    with state.translate_errors():
        for option in urls.OPTIONS:
            for file in state.notifications.glob(f"{option.name}-*.json"):
                if file != state.root / settings.get(option.file_variable, ""):
                    file.unlink(missing_ok=True)
