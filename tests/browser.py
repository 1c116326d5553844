"""Headless Chromium from the PATH, driven by Playwright, for tests of web pages.

Most tests use the fixtures `page` and `chromium`. Chromium resolves all names that end in
`.localhost` to 127.0.0.1.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from playwright.sync_api import Browser, Page, Request, Response, expect, sync_playwright

from tests import without_netlink

#: The timeout of assertions. It equals Playwright's default for actions and navigation.
TIMEOUT_MS = 30_000
#: In order of preference: the headless shell needs half the CPU time.
PROGRAMS = ("chromium-headless-shell", "chromium")
#: Otherwise Chromium contacts Google's servers, and waits for them.
NO_BACKGROUND_TRAFFIC = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
)


@contextmanager
def launch_chromium() -> Iterator[Browser]:
    """Run Chromium. If it isn't installed, skip the test, or in CI fail it.

    Meanwhile, Playwright's event loop occupies the thread, so `asyncio.run` fails.
    """
    program = next(filter(None, map(shutil.which, PROGRAMS)), None)
    if program is None:
        assert os.environ.get("CI", "").lower() != "true", "Chromium isn't installed"
        pytest.skip(f"Chromium isn't installed: apt-get install {PROGRAMS[0]}")
    expect.set_options(timeout=TIMEOUT_MS)
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(
            executable_path=without_netlink.__file__,
            args=NO_BACKGROUND_TRAFFIC,
            env={**os.environ, without_netlink.PROGRAM_VARIABLE: program},
        ) as browser,
    ):
        yield browser


def print_problems(page: Page) -> None:
    """Print the page's console, exceptions and failed requests, which pytest shows on a failure."""

    def on_failure(request: Request) -> None:
        print(f"request failed: {request.method} {request.url}: {request.failure}")

    def on_response(response: Response) -> None:
        if response.status >= 400:
            print(f"status {response.status}: {response.request.method} {response.url}")

    page.on("console", lambda message: print(f"console: {message.text}"))
    page.on("pageerror", lambda error: print(f"uncaught exception: {error}"))
    page.on("requestfailed", on_failure)
    page.on("response", on_response)
