"""Users of web apps."""

from __future__ import annotations

import contextlib
import hashlib
import random
import time
from collections.abc import Iterator
from http.client import HTTPResponse

from tests.journeys.day.user import User, unexpected
from tests.journeys.hosting import CATALOGUE
from tests.journeys.website import STEP_TIMEOUT_S, Website

PHOTOS = random.Random(2).randbytes(1 << 20) * 100
PHOTOS_SUM = hashlib.sha256(PHOTOS).hexdigest()
NAVIGATION = {"Accept": "text/html", "Sec_Fetch_Mode": "navigate"}
#: The server sends no pings, so that a chat is silent between two messages.
SILENT = ("-e", "UVICORN_WS_PING_INTERVAL=9999")


class Chat(User):
    """Talks over a WebSocket, and is silent for more than a minute (in short runs, 35 s)."""

    interval_s = 10.0

    def set_up(self) -> None:
        self._site = self.app("chat", *SILENT)

    def step(self) -> None:
        silence = 75 if self.soak.plan.seconds >= 600 else 35
        with (
            self.operation(runs=0),
            self.at_gateway(self._site).chat(ping_interval=None) as chat,
        ):
            for number, pause in enumerate((0, 2, silence, 1)):
                self.pause(pause)
                chat.send(f"message {number}")
                assert chat.recv(STEP_TIMEOUT_S) == f"message {number}"


class Notebook(User):
    """Keeps a WebSocket to its kernel open, and downloads results meanwhile."""

    def set_up(self) -> None:
        self._site = self.app("notebook", "--timeout", "10s")

    def step(self) -> None:
        with self.operation(runs=0), self.at_gateway(self._site).chat() as kernel:
            for _ in range(3):
                kernel.send("cell")
                assert kernel.recv(STEP_TIMEOUT_S) == "cell"
                response = self.request(self._site, "GET", "/catalogue.bin")
                assert response.body == CATALOGUE, "the download has other bytes"
                self.pause(5)


class Uploader(User):
    """Uploads 100 MB."""

    interval_s = 45.0

    def set_up(self) -> None:
        self._site = self.app("photos")

    def step(self) -> None:
        with self.operation(runs=0):
            response = self.request(self._site, "PUT", "/upload", PHOTOS)
            assert response.body.decode() == PHOTOS_SUM, "the upload has other bytes"


class SlowDownloader(User):
    """Downloads for longer than the app's `--max-stream`, without a pause."""

    def set_up(self) -> None:
        self._site = self.app("films", "--max-stream", "15s")

    def step(self) -> None:
        per_second, received = len(CATALOGUE) // 40, 0
        with (
            self.operation(runs=0),
            _stream(self.at_gateway(self._site), "/catalogue.bin") as download,
        ):
            while received < len(CATALOGUE):
                if not (chunk := download.read1(per_second // 10)):
                    raise ConnectionError(f"the download ended after {received} bytes")
                assert CATALOGUE.startswith(chunk, received), f"other bytes after {received}"
                received += len(chunk)
                time.sleep(len(chunk) / per_second)


class EventStreamReader(User):
    """Reads news as server-sent events, of which some come after a long silence."""

    def set_up(self) -> None:
        self._site = self.app("news", "--max", "1")

    def step(self) -> None:
        with (
            self.operation(runs=0) as operation,
            _stream(self.at_gateway(self._site), "/events") as news,
        ):
            self._read_until(news, b"welcome")
            for pause in (1, 35):
                self.pause(pause)
                self.request(self._site, "POST", "/events", operation.key.encode())
                self._read_until(news, operation.key.encode())

    def _read_until(self, news: HTTPResponse, text: bytes) -> None:
        read = b""
        while text not in read:
            if not (chunk := news.read1(9999)):
                raise ConnectionError(f"the news ended instead of {text!r}")
            read += chunk


class ColdStartVisitor(User):
    """Opens an app that has fallen asleep, and does what a browser does until the app shows."""

    interval_s = 30.0

    def set_up(self) -> None:
        self._site = self.app("museum", "--min", "0", "--idle", "5s", "-e", "RELEASE=1")

    def step(self) -> None:
        with self.operation(runs=0) as operation:
            while (
                page := self.at_gateway(self._site).request("GET", "/", **NAVIGATION)
            ).status != 200:
                if b"<script>location.reload();" not in page.body:
                    raise unexpected(page.status, page.body, operation.at)
            assert page.body == b"release 1", page.body[-300:]


class InvitedUser(User):
    """Is invited to a private app, works there, and loses the access again."""

    interval_s = 60.0

    def set_up(self) -> None:
        self._site = self.app("intranet", "--no-public")

    def step(self) -> None:
        self.soak.deployment.funker("keys", "rm", "colleague")  # of a step that has failed
        with self.operation(runs=0):
            code = self.run("invite", "colleague", "--call", "intranet").partition("#")[2]
            sign_in = (self._site, "GET", "/.funker/sign-in")
            signed_in = self.request(*sign_in, statuses=(204,), Funker_Sign_In=code)
            cookie = signed_in.headers["set-cookie"].partition(";")[0]
            for _ in range(8):
                headers = {"Cookie": cookie, "Range": "bytes=0-9"}
                response = self.request(
                    self._site, "GET", "/catalogue.bin", statuses=(200, 206), **headers
                )
                assert response.body[:10] == CATALOGUE[:10], "the download has other bytes"
                self.pause(4)
            self.run("keys", "rm", "colleague")
            self.pause(4)
            self.request(self._site, "GET", "/", statuses=(401,), Cookie=cookie)


@contextlib.contextmanager
def _stream(site: Website, path: str) -> Iterator[HTTPResponse]:
    """Yield a successful response whose body is still to be read."""
    began = time.time()
    with contextlib.closing(site.connection()) as connection:
        connection.request("GET", path, headers={"Host": site.host})
        with connection.getresponse() as response:
            if response.status != 200:
                raise unexpected(response.status, response.read(), began)
            yield response
