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

from tests.faults import symptoms
from tests.faults.harness import PROGRAM
from tests.faults.ledger import CallResult, Fault, FunctionUser, Operation, Outcome
from tests.faults.symptoms import Failure
from tests.journeys import hosting
from tests.journeys.website import Response, Website

if TYPE_CHECKING:
    from tests.journeys.day.soak import Soak

#: Seconds for which a client waits. A function with a longer `--timeout` needs more.
CLIENT_TIMEOUT_S = 90.0
_NUMBERS = itertools.count()


class User:
    """Uses one feature for the whole run: `set_up` once, then a `step` from time to time.

    Whatever the product has to do is an `operation`. An exception in its block is its error.
    A failed `assert` is a wrong result, which no fault excuses.
    """

    #: Seconds from the beginning of a step to the beginning of the next.
    interval_s = 20.0
    backends: tuple[str, ...] = ("local", "swarm")
    #: The most operations that the user has open at once. Error budgets depend on it.
    callers = 1
    #: Whether the interval is independent of `--load`. A lower load must not mean fewer faults.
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
        self._failed_keys: set[str] = set()

    def set_up(self) -> None:
        """Deploy what the steps need."""

    def step(self) -> None:
        raise NotImplementedError

    def tear_down(self) -> None:
        """Check what only this user knows, after the last step."""

    def first_step_s(self, stagger_s: float) -> float:
        """Return the seconds from the run's start to the first step, given the proposed ones."""
        return stagger_s

    def has_time_for_step(self) -> bool:
        """Whether a whole interval is left of the planned run."""
        return self.soak.elapsed_s + self.interval_s <= self.soak.plan.seconds

    # The ledger

    @contextmanager
    def operation(self, **fields) -> Iterator[Operation]:
        """Record an operation, and its outcome: success, or the exception of the block."""
        operation = self._begin(f"{self.name}-{next(_NUMBERS)}", **fields)
        try:
            yield operation
        except Exception as error:  # noqa: BLE001 - the judge decides whether a fault excuses it
            if isinstance(error, Failure):
                operation.function = error.function
            self._failed_keys.add(operation.key)
            outcome = symptoms.failed_outcome(operation, error, time.time())
        else:
            outcome = Outcome(key=operation.key, at=time.time())
        self.soak.ledger.outcomes.append(outcome)

    def has_failed(self, operation: Operation) -> bool:
        return operation.key in self._failed_keys

    def expect(self, key: str, **fields) -> None:
        """Record work that the product has accepted without a request of its own."""
        self._begin(key, **fields)
        self.soak.ledger.outcomes.append(Outcome(key=key, at=time.time()))

    def _begin(self, key: str, **fields) -> Operation:
        operation = Operation(key=key, at=time.time(), user=self.name, **fields)
        self.soak.ledger.operations.append(operation)
        return operation

    @contextmanager
    def fault(self, kind: str, **fields) -> Iterator[Fault]:
        """Record a fault that lasts for the block."""
        fault = Fault(kind=kind, began=time.time(), callers=self.soak.callers, **fields)
        self.soak.ledger.faults.append(fault)
        try:
            yield fault
        finally:
            fault.ended = time.time()

    def uses(self, function: str) -> None:
        """Record that this user's errors may show in a function's status."""
        if (record := FunctionUser(function, self.name)) not in self.soak.ledger.function_users:
            self.soak.ledger.function_users.append(record)

    def pause(self, seconds: float) -> None:
        self.soak.interrupted.wait(seconds)

    # What users do

    def app(self, name: str, *options: str) -> Website:
        """Deploy the web app of `websites/python`."""
        self.uses(name)
        return hosting.deploy(self.soak.hosting, "python", name, *options)

    def at_gateway(self, site: Website) -> Website:
        """Return the app at the gateway's present address."""
        moved = copy.copy(site)
        moved.address = self.soak.deployment.address
        return moved

    def source(self, name: str, code: str) -> Path:
        """Write a function that can record a run with `notes.begin(key)`."""
        self.uses(name)
        directory = self.soak.deployment.write(code, name)  # type: ignore[misc]
        shutil.copy(PROGRAM / "handler.py", directory / "notes.py")
        return directory

    def deploy(self, name: str, code: str, *options: str) -> None:
        if "process" in options and "--preload" not in options:  # each call opens the ledger
            options += ("--writable", str(self.soak.deployment.harness.ledger_path))
        self.run(
            "deploy",
            "--reset",
            self.source(name, code),
            *self.soak.deployment.ledger_options,
            *options,
        )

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
            self.uses(function)
            if status in (200, 500):
                result = CallResult(function, time.time(), failed=status == 500)
                self.soak.ledger.call_results.append(result)
        if status not in statuses:
            symptom = symptoms.of_response(status, text)
            raise Failure(symptom, f"{path}: {status}: {text}", began, function=function)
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
