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

from tests.faults.ground import PROGRAM
from tests.journeys import hosting
from tests.journeys.day import symptoms
from tests.journeys.day.ledger import Call, Promise, Trouble
from tests.journeys.day.symptoms import Failure
from tests.journeys.website import Response, Website

if TYPE_CHECKING:
    from tests.journeys.day.day import Day

#: Seconds for which a client waits. A function with a longer `--timeout` needs more.
CLIENT_TIMEOUT_S = 90.0
_NUMBERS = itertools.count()


class User:
    """Uses one feature all day: `arrive` once, then a `turn` from time to time.

    Whatever the product has to do is a `promise`. Errors within the promise's block break it.
    A failed `assert` is a wrong result, which no fault excuses.
    """

    #: Seconds from the beginning of a turn to the beginning of the next.
    every = 20.0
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

    def __init__(self, day: Day) -> None:
        self.day = day

    def arrive(self) -> None:
        """Deploy what the turns need."""

    def turn(self) -> None:
        raise NotImplementedError

    def leave(self) -> None:
        """Check what only this user knows, after the last turn."""

    def accept(self, key: str = "", runs: int | None = 1, **fields) -> Promise:
        """Note work that the product has accepted."""
        key = key or f"{self.name}-{next(_NUMBERS)}"
        promise = Promise(self.name, key, time.time(), runs, **fields)
        self.day.promises.append(promise)
        return promise

    @contextmanager
    def promise(self, runs: int | None = 1, **fields) -> Iterator[Promise]:
        """Note a promise, and the error if the block raises one."""
        promise = self.accept("", runs, **fields)
        try:
            yield promise
        except Exception as error:  # noqa: BLE001 - whatever users meet belongs into the ledger
            promise.symptom = symptoms.of_exception(error)
            promise.ended = time.time()
            if isinstance(error, Failure):
                promise.since, promise.error = error.since, str(error)
            else:
                promise.error = f"{type(error).__name__}: {error}"
        else:
            promise.ended = time.time()

    @contextmanager
    def trouble(self, kind: str, target: str = "") -> Iterator[Trouble]:
        """Note what is done in the block, because the product may fail or complain meanwhile."""
        trouble = Trouble(kind, target, time.time())
        self.day.troubles.append(trouble)
        try:
            yield trouble
        finally:
            trouble.ended = time.time()

    def pause(self, seconds: float) -> None:
        self.day.interrupted.wait(seconds)

    # What users do

    def app(self, name: str, *options: str) -> Website:
        """Deploy the web app of `websites/python`."""
        self.day.users_of[name].add(self.name)
        return hosting.deploy(self.day.hosting, "python", name, *options)

    def at(self, site: Website) -> Website:
        """Return the app at the gateway's present address."""
        moved = copy.copy(site)
        moved.address = self.day.place.address
        return moved

    def source(self, name: str, code: str) -> Path:
        """Write a function that can `note("started", key)`."""
        self.day.users_of[name].add(self.name)
        place = self.day.place.write(code, name)  # type: ignore[misc]
        shutil.copy(PROGRAM / "handler.py", place / "notes.py")
        return place

    def deploy(self, name: str, code: str, *options: str) -> None:
        self.run("deploy", self.source(name, code), *self.day.place.noted, *options)

    def run(self, *words: str | Path, exit_code: int = 0, **options) -> str:
        """Run a command, and return its output. Raises `Failure` for another exit code."""
        began = time.time()
        done = self.day.place.funker(*words, **options)
        if done.code != exit_code:
            message = f"funker {' '.join(map(str, words))}: {done}"
            raise Failure(symptoms.of_command(done.code, done.stderr), message, began)
        return done.stdout.strip()

    def ask(
        self,
        path: str,
        body,
        *,
        statuses: tuple[int, ...] = (200,),
        token: str = "",
        timeout: float = CLIENT_TIMEOUT_S,
    ) -> str:
        """Send JSON, and return the response's text. Raises `Failure` for another status."""
        place = self.day.place
        with _request() as began:
            status, text = place.post(path, body, token=token or place.token, timeout=timeout)
        if function := path.partition("/function/")[2]:
            self.day.users_of[function].add(self.name)
            if status in (200, 500):
                self.day.calls.append(Call(function, time.time(), failed=status == 500))
        if status not in statuses:
            raise Failure(symptoms.of_response(status, text), f"{path}: {status}: {text}", began)
        return text

    def call(self, function: str, **arguments) -> str:
        return self.ask(f"/function/{function}", arguments)

    def visit(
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
        with _request() as began:
            answer = self.at(site).request(method, path, body, **headers)
        if answer.status not in statuses:
            raise unexpected(answer.status, answer.body, began)
        return answer


def unexpected(status: int, body: bytes, since: float) -> Failure:
    """Return the error for an unexpected response of a web app."""
    text = body[-500:].decode(errors="replace")  # an error page begins with its style sheet
    return Failure(symptoms.of_response(status, text), f"{status}: {text}", since)


@contextmanager
def _request() -> Iterator[float]:
    """Yield the time, and raise `Failure` for an error of the request in the block."""
    began = time.time()
    try:
        yield began
    except Exception as error:
        symptom = symptoms.of_exception(error)
        # A client that waits for its response notices a closed connection at once.
        since = time.time() if symptom == symptoms.DISCONNECTED else began
        raise Failure(symptom, f"{type(error).__name__}: {error}", since) from error
