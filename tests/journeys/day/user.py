"""The code shared by all simulated users."""

from __future__ import annotations

import copy
import itertools
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from tests.faults.harness import PROGRAM
from tests.journeys import hosting
from tests.journeys.day import symptoms
from tests.journeys.day.ledger import Call, Fault, Operation
from tests.journeys.day.symptoms import Failure
from tests.journeys.website import Response, Website

if TYPE_CHECKING:
    from tests.journeys.day.soak import Soak

#: Seconds for which a client waits. A function with a longer `--timeout` needs more.
CLIENT_TIMEOUT_S = 90.0
_NUMBERS = itertools.count()


class User:
    """Uses one feature all day: `arrive` once, then a `turn` from time to time.

    Whatever the product has to do is a `promise`. Errors within the promise's block break it.
    A failed `assert` is a wrong result, which no fault excuses.
    """

    #: Seconds from the beginning of a turn to the beginning of the next.
    interval_s = 20.0
    backends: tuple[str, ...] = ("local", "swarm")
    #: Whether the user makes processes or nodes fail. Such users wait until the calm period ends.
    injects_faults = False
    #: Whether `every` is independent of `--load`. A lower load must not mean fewer faults.
    has_fixed_rate = False
    #: In the ledger, and for `scripts/day NAME`.
    name = ""

    def __init_subclass__(cls) -> None:
        cls.name = "-".join(re.findall("[A-Z][a-z]*", cls.__name__)).lower()
        for other in User.__subclasses__():
            if other is not cls and other.name == cls.name:
                raise TypeError(
                    f"{other.__module__} and {cls.__module__} both have a user called {cls.name}, "
                    "and only one would take part: rename a class"
                )

    def __init__(self, soak: Soak) -> None:
        self.soak = soak

    def set_up(self) -> None:
        """Deploy what the turns need."""

    def step(self) -> None:
        raise NotImplementedError

    def tear_down(self) -> None:
        """Check what only this user knows, after the last turn."""

    def expect(self, key: str = "", runs: int | None = 1, **fields) -> Operation:
        """Note work that the product has accepted."""
        key = key or f"{self.name}-{next(_NUMBERS)}"
        operation = Operation(self.name, key, time.time(), runs, **fields)
        self.soak.operations.append(operation)
        return operation

    @contextmanager
    def operation(self, runs: int | None = 1, **fields) -> Iterator[Operation]:
        """Note a promise, and the error if the block raises one."""
        operation = self.expect("", runs, **fields)
        try:
            yield operation
        except Exception as error:  # noqa: BLE001 - whatever users meet belongs into the ledger
            operation.symptom = symptoms.of_exception(error)
            operation.ended = time.time()
            if isinstance(error, Failure):
                operation.since, operation.error = error.since, str(error)
            else:
                operation.error = f"{type(error).__name__}: {error}"
        else:
            operation.ended = time.time()

    @contextmanager
    def fault(self, kind: str, target: str = "") -> Iterator[Fault]:
        """Note what is done in the block, because the product may fail or complain meanwhile."""
        fault = Fault(kind, target, time.time())
        self.soak.faults.append(fault)
        try:
            yield fault
        finally:
            fault.ended = time.time()

    def pause(self, seconds: float) -> None:
        self.soak.interrupted.wait(seconds)

    # What users do

    def app(self, name: str, *options: str) -> Website:
        """Deploy the web app of `websites/python`."""
        self.soak.users_of[name].add(self.name)
        return hosting.deploy(self.soak.hosting, "python", name, *options)

    def at_gateway(self, site: Website) -> Website:
        """Return the app at the gateway's present address."""
        moved = copy.copy(site)
        moved.address = self.soak.deployment.address
        return moved

    def source(self, name: str, code: str) -> Path:
        """Write a function that can `note("started", key)`."""
        self.soak.users_of[name].add(self.name)
        deployment = self.soak.deployment.write(code, name)  # type: ignore[misc]
        shutil.copy(PROGRAM / "handler.py", deployment / "notes.py")
        return deployment

    def deploy(self, name: str, code: str, *options: str) -> None:
        self.run("deploy", self.source(name, code), *self.soak.deployment.ledger_options, *options)

    def run(self, *words: str | Path, exit_code: int = 0, **options) -> str:
        """Run a command, and return its output. Raises `Failure` for another exit code."""
        began = time.time()
        done = self.soak.deployment.funker(*words, **options)
        if done.code != exit_code:
            message = f"funker {' '.join(map(str, words))}: {done}"
            raise Failure(symptoms.of_command(done.code, done.stderr), message, began)
        return done.stdout.strip()

    def post(
        self,
        path: str,
        body,
        *,
        statuses: tuple[int, ...] = (200,),
        token: str = "",
        timeout: float = CLIENT_TIMEOUT_S,
    ) -> str:
        """Send JSON, and return the response's text. Raises `Failure` for another status."""
        deployment = self.soak.deployment
        with _as_failure() as began:
            status, text = deployment.post(
                path, body, token=token or deployment.token, timeout=timeout
            )
        if function := path.partition("/function/")[2]:
            self.soak.users_of[function].add(self.name)
            if status in (200, 500):
                self.soak.calls.append(Call(function, time.time(), failed=status == 500))
        if status not in statuses:
            raise Failure(symptoms.of_response(status, text), f"{path}: {status}: {text}", began)
        return text

    def call(self, function: str, **arguments) -> str:
        return self.post(f"/function/{function}", arguments)

    def request(
        self,
        site: Website,
        method: str,
        path: str,
        body: bytes | None = None,
        *,
        statuses: tuple[int, ...] = (200,),
        **headers: str,
    ) -> Response:
        """Send a request to a web app. Raises `Failure` for another status."""
        with _as_failure() as began:
            response = self.at_gateway(site).request(method, path, body, **headers)
        if response.status not in statuses:
            raise unexpected(response.status, response.body, began)
        return response


def unexpected(status: int, body: bytes, since: float) -> Failure:
    """Return the error for an unexpected response of a web app."""
    text = body[-500:].decode(errors="replace")  # an error page begins with its style sheet
    return Failure(symptoms.of_response(status, text), f"{status}: {text}", since)


@contextmanager
def _as_failure() -> Iterator[float]:
    """Yield the time, and raise `Failure` for an error of the request in the block."""
    began = time.time()
    try:
        yield began
    except Exception as error:
        symptom = symptoms.of_exception(error)
        # A client that waits for its response notices a closed connection at once.
        since = time.time() if symptom == symptoms.DISCONNECTED else began
        raise Failure(symptom, f"{type(error).__name__}: {error}", since) from error
