"""Fixtures for all suites: the command line, a browser, PostgreSQL, and new functions."""

from __future__ import annotations

import contextlib
import gc
import os
import signal
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from funker.backends.local.install import lifecycle
from tests import engine_guard, warm_python
from tests.command_line import Funker
from tests.postgres import Postgres, programs, server
from tests.swarm import kept_controller

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

ROOT = Path(__file__).resolve().parent.parent

WriteFunction = Callable[..., Path]

# Objects between two searches for garbage. With the default, searching takes a sixth of the time.
gc.set_threshold(50_000)
# A shell's background jobs ignore Ctrl-C. The programs that tests interrupt would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_configure() -> None:
    """Hide the user's engines, and give each parallel worker its own disposable engine."""
    engine_guard.confine(os.environ)
    engines = os.environ.get(engine_guard.APPROVED, "").split()
    if len(engines) > 1 and (worker := os.environ.get("PYTEST_XDIST_WORKER")):
        os.environ["DOCKER_HOST"] = engines[int(worker.removeprefix("gw"))]
        if "FUNKER_LAB_GOES_FIRST" in os.environ:  # the same priority as the engines
            with contextlib.suppress(OSError):
                Path("/proc/self/autogroup").write_text("-8")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    kept_controller.before_teardown(nextitem)


@pytest.fixture(scope="session", autouse=True)
def _isolated_environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Hide the user's local controller from commands, and the user's cache from functions.

    All tests of a run share a new cache.
    """
    directory = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        directory = directory.parent
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FUNKER_STATE_DIR", "/nonexistent")
        patch.setenv("XDG_CACHE_HOME", str(directory / "cache"))
        # Compiling Go's standard library takes half a minute, so later runs reuse the result.
        patch.setenv("GOCACHE", str(Path.home() / ".cache" / "go-build"))
        patch.delenv("FUNKER_BACKEND", raising=False)
        yield


@pytest.fixture(scope="session", autouse=True)
def _warm_controllers() -> Iterator[None]:
    """Start local controllers without importing their modules each time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lifecycle, "subprocess", warm_python)
        yield


@pytest.fixture(scope="session")
def funker() -> Funker:
    """`funker("call", "add")` returns code, stdout and stderr; `funker.ok(...)` requires code 0."""
    return Funker()


@pytest.fixture(scope="module")  # not longer, because it blocks other event loops
def chromium() -> Iterator[Browser]:
    """A headless browser."""
    from tests.browser import launch_chromium  # imports Playwright, which few tests need

    with launch_chromium() as browser:
        yield browser


@pytest.fixture
def page(chromium: Browser) -> Iterator[Page]:
    """A browser tab with a new profile. If the test fails, pytest shows the tab's errors."""
    from tests.browser import print_problems  # imports Playwright, which few tests need

    with chromium.new_context() as context:
        tab = context.new_page()
        print_problems(tab)
        yield tab


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """A PostgreSQL server. `postgres.database()` creates a database, and returns the URL."""
    found = programs()
    if found is None:
        assert os.environ.get("CI", "").lower() != "true", "PostgreSQL isn't installed"
        pytest.skip("PostgreSQL isn't installed: apt-get install postgresql")
    with server(found) as running:
        yield running


@pytest.fixture
def write_function(tmp_path: Path) -> WriteFunction:
    """Write a function's directory: write_function(handler, name=..., files={path: content})."""

    def write(
        handler: str, *, name: str = "function", files: Mapping[str, str | bytes] | None = None
    ) -> Path:
        directory = tmp_path / name
        contents: dict[str, str | bytes] = {"handler.py": handler, **(files or {})}
        for path, content in contents.items():
            file = directory / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content.encode() if isinstance(content, str) else content)
        return directory

    return write


@pytest.fixture(scope="session")
def examples() -> Path:
    """The directory of the examples."""
    return ROOT / "examples"
