"""The backends under test, which have the same behaviour. `tests.backend_cases` chooses them.

The local backend has its own state directory. The swarm backend uses the engine of the environment,
which scripts/test sets. Without an engine, the tests on the swarm are skipped, or fail with
CI=true.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import secrets
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from funker.backends.base import Backend
from funker.backends.errors import BackendError
from funker.backends.interfaces.connections import Controller, Transport
from funker.backends.local.backend import Local
from funker.backends.local.process import remove_tree
from funker.backends.models import Deployment
from funker.client.call_encoding import encode_value
from funker.client.transport.base import invoke
from funker.images.source.reader import read_source
from funker.protocol import errors
from funker.protocol.status import FunctionStatus, RouterStatus
from funker.protocol.values import decode_value
from funker.spec import FunctionSpec
from tests.backend_cases import local, on_backends, swarm
from tests.swarm import kept_controller

ACTS = Path(__file__).parent / "acts"
#: Seconds until a wait fails the test. Replacing a lone replica takes about 1 s.
STEP_TIMEOUT_S = 60.0
#: Part of the name of each function in this run.
RUN = secrets.token_hex(3)
ISOLATIONS = ("container", "process", "none")
#: Runs a test with the fixture `function` in each isolation locally, and in one on a swarm.
function_on_both_backends = on_backends(
    ["function"], [*map(local, ISOLATIONS), swarm("container")], indirect=["function"]
)
_numbers = itertools.count(1)


class Platform:
    """A backend with a running controller, and the operations of the tests."""

    def __init__(self, backend: Backend, transport: Transport, controller: Controller) -> None:
        self.backend = backend
        self.transport = transport
        #: Stays open: on a busy swarm, connecting takes longer than the calls that tests watch.
        self.controller = controller
        self._names: list[str] = []

    def name(self, stem: str = "acts") -> str:
        """Return a new name for a function. `clear` removes the function."""
        self._names.append(f"{stem}-{RUN}-{next(_numbers):03}")
        return self._names[-1]

    def deploy(self, name: str, **spec) -> Deployment:
        """Deploy the function in `acts` with these fields of its spec."""
        base = os.environ.get("FUNKER_BASE")
        prepared = self.backend.prepare(read_source(ACTS, name=name), base=base)
        return self.backend.deploy(
            FunctionSpec(
                name=name,
                image=prepared.image,
                image_name=prepared.image_name,
                platform=prepared.platform,
                **spec,
            )
        )

    def function(self, name: str) -> Function:
        return Function(name, self)

    def deploy_new(self, stem: str = "acts", **spec) -> Function:
        """Deploy the function in `acts` under a new name."""
        name = self.name(stem)
        self.deploy(name, **spec)
        return self.function(name)

    def clear(self) -> None:
        existing = {function.name for function in self.backend.functions()}
        # In parallel, because one removal after the other would take longer than the tests.
        with ThreadPoolExecutor() as threads:
            list(threads.map(self.backend.remove, existing.intersection(self._names)))


class Function:
    """A function, called over the platform's transport."""

    def __init__(self, name: str, platform: Platform) -> None:
        self.name = name
        self.platform = platform

    def __call__(self, value=None, /, **arguments):
        """Call the function. Options such as `deadline` go to `invoke`, the rest to the handler."""
        names = ("timeout", "deadline", "idempotent", "cancel")
        options = {k: arguments.pop(k) for k in names if k in arguments}
        content_type, body = encode_value(arguments if value is None else value)
        return self.send(body, content_type, **options)

    def send(self, body: bytes, content_type: str, **options):
        """Call the function with exactly this body."""
        options.setdefault("deadline", STEP_TIMEOUT_S)
        result = invoke(self.platform.transport, self.name, body, content_type, **options)
        return decode_value(result.content_type, result.body or b"")

    @contextlib.contextmanager
    def raises_and_recovers(self, expected: type[errors.CallError]) -> Iterator[Any]:
        """Check that the block raises this error, and that the next call succeeds."""
        with pytest.raises(expected) as caught:
            yield caught
        assert caught.value.function == self.name
        self.assert_serves()

    def assert_serves(self) -> None:
        """Check that the function serves a call."""
        number = secrets.randbelow(1000)
        assert self(number=number) == {"number": number}

    def until(self, **counts: int) -> None:
        """Wait until the controller's counts for the function match: busy=1."""
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while True:
            functions = RouterStatus.from_json(self.platform.controller.query("status")).functions
            status = functions.get(self.name, FunctionStatus())
            if all(getattr(status, key) == count for key, count in counts.items()):
                return
            assert time.monotonic() < deadline, f"the counts never became {counts}: {status}"
            threading.Event().wait(0.02)


@pytest.fixture(scope="module", params=["local"])
def platform(request: pytest.FixtureRequest) -> Iterator[Platform]:
    """The backend that the test has chosen. Its functions are removed at the end."""
    open_backend = {"local": _local, "swarm": _swarm}[request.param]
    with (
        open_backend() as backend,
        backend.transport() as transport,
        backend.controller() as controller,
    ):
        platform = Platform(backend, transport, controller)
        try:
            yield platform
        finally:
            platform.clear()


@contextlib.contextmanager
def _local() -> Iterator[Backend]:
    # A short path, because pytest's directories have paths that are too long for sockets.
    directory = Path(tempfile.mkdtemp(prefix="fk-", dir="/tmp"))
    environ = {name: value for name, value in os.environ.items() if not name.startswith("FUNKER_")}
    backend = Local({**environ, "FUNKER_STATE_DIR": f"{directory}/state"})
    try:
        backend.up({"FUNKER_HTTP": "off"})
        yield backend
    finally:
        backend.down()
        remove_tree(directory)


@contextlib.contextmanager
def _swarm() -> Iterator[Backend]:
    from funker.backends.swarm.backend import Swarm
    from funker.backends.swarm.engine.client import connect

    reason = os.environ.get("FUNKER_NO_ENGINE", "")
    with contextlib.closing(connect()) as engine:
        backend = Swarm(engine)
        try:
            backend.require_ready()
        except BackendError as error:
            reason = reason or f"{error.message}; {error.hint}"
        if reason and os.environ.get("CI", "").lower() == "true":
            pytest.fail(f"no engine to test on: {reason}", pytrace=False)
        if reason:
            pytest.skip(f"no engine to test on: {reason}")
        with kept_controller.running():
            yield backend


@pytest.fixture(scope="module", params=ISOLATIONS)
def function(platform: Platform, request: pytest.FixtureRequest) -> Function:
    """A function with three replicas, shared by all tests that don't change the function."""
    return platform.deploy_new(replicas=3, isolation=request.param)


@pytest.fixture(scope="module")
def limited_function(platform: Platform) -> Function:
    """A function with its own limits, whose handler refuses unknown arguments."""
    return platform.deploy_new(timeout="1s", max_body="1k", handler="handler:strict")


@pytest.fixture
def background() -> Iterator[Callable[..., Future[Any]]]:
    """Run a function in a thread. Returns a future."""
    with ThreadPoolExecutor(max_workers=32) as threads:
        yield threads.submit
