"""Visitors of web apps."""

from __future__ import annotations

import hashlib
import random
import socket
import time

from tests.journeys.day.user import User
from tests.journeys.hosting import CATALOGUE
from tests.journeys.website import PATIENCE

PHOTOS = random.Random(2).randbytes(1 << 20) * 100
PHOTOS_SUM = hashlib.sha256(PHOTOS).hexdigest()
#: The server sends no pings, so that a chat is silent between two messages.
SILENT = ("-e", "UVICORN_WS_PING_INTERVAL=9999")


class Chat(User):
    """Talks over a WebSocket, and is silent for more than a minute (in short days, 35 s)."""

    every = 10.0

    def arrive(self) -> None:
        self._site = self.app("chat", *SILENT)

    def turn(self) -> None:
        silence = 75 if self.day.seconds >= 600 else 35
        with self.promise(runs=None), self.at(self._site).chat(ping_interval=None) as chat:
            for number, pause in enumerate((0, 2, silence, 1)):
                self.pause(pause)
                chat.send(f"message {number}")
                assert chat.recv(PATIENCE) == f"message {number}"


class Notebook(User):
    """Keeps a WebSocket to its kernel open, and downloads results meanwhile."""

    def arrive(self) -> None:
        self._site = self.app("notebook", "--timeout", "10s")

    def turn(self) -> None:
        site = self.at(self._site)
        with self.promise(runs=None), site.chat() as kernel:
            for _ in range(3):
                kernel.send("cell")
                assert kernel.recv(PATIENCE) == "cell"
                answer = site.ask("GET", "/catalogue.bin")
                assert (answer.status, answer.body == CATALOGUE) == (200, True)
                self.pause(5)


class Photographer(User):
    """Uploads 100 MB."""

    every = 45.0

    def arrive(self) -> None:
        self._site = self.app("photos")

    def turn(self) -> None:
        with self.promise(runs=None):
            answer = self.at(self._site).ask("PUT", "/upload", PHOTOS)
            assert (answer.status, answer.body.decode()) == (200, PHOTOS_SUM)


class SlowLine(User):
    """Downloads for longer than the app's `--max-stream`, without a pause."""

    def arrive(self) -> None:
        self._site = self.app("films", "--max-stream", "15s")

    def turn(self) -> None:
        seconds, received = 40, 0
        with self.promise(runs=None), self.at(self._site).socket() as line:
            # A small buffer, or the kernel would take most of the file at once.
            line.sendall(f"GET /catalogue.bin HTTP/1.1\r\nHost: {self._site.host}\r\n\r\n".encode())
            while received < len(CATALOGUE):
                part = line.recv(len(CATALOGUE) // (10 * seconds))
                assert part, f"the download ended after {received} of {len(CATALOGUE)} bytes"
                received += len(part)
                time.sleep(0.1 * len(part) / (len(CATALOGUE) // (10 * seconds)))


class Reader(User):
    """Reads news as server-sent events, of which some come after a long silence."""

    def arrive(self) -> None:
        self._site = self.app("news", "--max", "1")

    def turn(self) -> None:
        site = self.at(self._site)
        with self.promise(runs=None) as promise, site.socket() as line:
            line.sendall(f"GET /events HTTP/1.1\r\nHost: {site.host}\r\n\r\n".encode())
            self._read_until(line, b"welcome")
            for pause in (1, 35):
                self.pause(pause)
                assert site.ask("POST", "/events", promise.key.encode()).status == 200
                self._read_until(line, promise.key.encode())

    def _read_until(self, line: socket.socket, text: bytes) -> None:
        read = b""
        while text not in read:
            part = line.recv(9999)
            assert part, f"the news ended instead of {text!r}"
            read += part


class LateVisitor(User):
    """Opens an app that has fallen asleep, and does what a browser does until the app shows."""

    every = 30.0

    def arrive(self) -> None:
        self._site = self.app("museum", "--min", "0", "--idle", "5s", "-e", "RELEASE=1")

    def turn(self) -> None:
        with self.promise(runs=None):
            while (page := self.at(self._site).ask("GET", "/", Accept="text/html")).status != 200:
                assert page.body.endswith(b"<script>location.reload()</script>"), page.body[-300:]


class Colleague(User):
    """Is invited to a private app, works there, and loses the access again."""

    every = 60.0

    def arrive(self) -> None:
        self._site = self.app("intranet", "--no-public")

    def turn(self) -> None:
        self.day.place.funker("keys", "rm", "colleague")  # of a turn that has failed
        with self.promise(runs=None):
            code = self.run("invite", "colleague", "--call", "intranet").partition("#")[2]
            door = self.at(self._site).ask("GET", "/.funker/sign-in", Funker_Sign_In=code)
            cookie = door.headers["set-cookie"].partition(";")[0]
            for _ in range(8):
                answer = self.at(self._site).ask(
                    "GET", "/catalogue.bin", Cookie=cookie, Range="bytes=0-9"
                )
                assert answer.status in (200, 206), answer
                self.pause(4)
            self.run("keys", "rm", "colleague")
            self.pause(4)
            assert self.at(self._site).ask("GET", "/", Cookie=cookie).status == 401
