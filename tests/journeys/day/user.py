"""What all users have in common."""

from __future__ import annotations

import itertools
import json
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tests.faults.ground import PROGRAM
from tests.journeys import hosting
from tests.journeys.day.ledger import Promise, Trouble
from tests.journeys.website import Website

if TYPE_CHECKING:
    from tests.journeys.day.day import Day

_NUMBERS = itertools.count()


class User:
    """Uses one feature all day: `arrive` once, then a `turn` from time to time.

    Whatever the product has to do is a `promise`. Errors within the promise's block break it.
    """

    #: Seconds from the beginning of a turn to the beginning of the next.
    every = 20.0
    backends: tuple[str, ...] = ("local", "swarm")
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

    def accept(self, key: str = "", runs: int | None = 1, **fields: Any) -> Promise:
        """Note work that the product has accepted."""
        key = key or f"{self.name}-{next(_NUMBERS)}"
        promise = Promise(self.name, key, time.time(), runs, **fields)
        self.day.promises.append(promise)
        return promise

    @contextmanager
    def promise(self, runs: int | None = 1, **fields: Any) -> Iterator[Promise]:
        """Note a promise, and the error if the block raises one."""
        promise = self.accept("", runs, **fields)
        try:
            yield promise
        except Exception as error:  # noqa: BLE001 - whatever users meet belongs into the ledger
            promise.error = f"{type(error).__name__}: {error}"
        promise.ended = time.time()

    @contextmanager
    def trouble(self, kind: str, target: str = "") -> Iterator[None]:
        """Note what is done in the block, because the product may fail or complain meanwhile."""
        trouble = Trouble(kind, target, time.time())
        self.day.troubles.append(trouble)
        try:
            yield
        finally:
            trouble.ended = time.time()

    def pause(self, seconds: float) -> None:
        self.day.interrupted.wait(seconds)

    # What users do

    def app(self, name: str, *options: str) -> Website:
        """Deploy the web app of `websites/python`."""
        self.day.owners[name] = self.name
        return hosting.deploy(self.day.hosting, "python", name, *options)

    def at(self, site: Website) -> Website:
        """Return the app at the gateway's present address."""
        return replace(site, address=self.day.place.address)

    def source(self, name: str, code: str) -> Path:
        """Write a function that can `note("started", key)`."""
        self.day.owners[name] = self.name
        place = self.day.place.write(code, name)  # type: ignore[misc]
        shutil.copy(PROGRAM / "handler.py", place / "notes.py")
        return place

    def deploy(self, name: str, code: str, *options: str) -> None:
        self.day.place.funker.ok("deploy", self.source(name, code), *self.day.place.noted, *options)

    def run(self, *words: str | Path, **options: Any) -> str:
        """Run a command that has to succeed, and return its output."""
        return self.day.place.funker.ok(*words, **options).stdout.strip()

    def ask(self, path: str, body: Any, status: int = 200) -> str:
        """Send JSON with the users' token, and return the answer."""
        place = self.day.place
        told = place.ask(path, json.dumps(body), "application/json", token=place.token)
        assert told[0] == status, f"{told[0]}: {told[1]}"
        return told[1]

    def call(self, function: str, **arguments: Any) -> str:
        return self.ask(f"/function/{function}", arguments)
