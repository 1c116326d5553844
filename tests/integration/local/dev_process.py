"""Runs `funker dev` in the background, and calls the URLs that it prints."""

import contextlib
import http.client
import re
import signal
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

from tests.command_line import FUNKER
from tests.waiting import WAIT_TIMEOUT_S, until


def request(url, body=None, *, token="", headers=None):
    """Return the status and text of a GET, or of a POST with `body`."""
    parts = urlsplit(url)
    all_headers = {"Host": parts.netloc, **(headers or {})}
    if token:
        all_headers["Authorization"] = f"Bearer {token}"
    connection = http.client.HTTPConnection("127.0.0.1", parts.port, timeout=WAIT_TIMEOUT_S)
    with contextlib.closing(connection):
        connection.request("GET" if body is None else "POST", parts.path or "/", body, all_headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


class DevProcess:
    def __init__(self, words, environ, cwd, log):
        self._log = Path(log)
        with self._log.open("w") as stream:
            self.process = subprocess.Popen(
                [FUNKER, *map(str, words)],
                env=environ,
                cwd=cwd,
                stdin=subprocess.DEVNULL,
                stdout=stream,
                stderr=stream,
            )

    @property
    def output(self):
        return self._log.read_text()

    def wait_for(self, text, *, times=1, within=WAIT_TIMEOUT_S):
        def has_printed():
            has_ended = self.process.poll() is not None
            found = self.output.count(text) >= times
            assert found or not has_ended, f"ended without {text!r}:\n{self.output}"
            return found

        try:
            until(has_printed, text, within=within)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.output}") from None

    @contextlib.contextmanager
    def printing(self, text, *, within=WAIT_TIMEOUT_S):
        """Wait until the block has made the command print the text once more."""
        times = self.output.count(text) + 1
        yield
        self.wait_for(text, times=times, within=within)

    def _block_of(self, name, within=WAIT_TIMEOUT_S):
        self.wait_for(f"{name} is up.", within=within)
        return re.findall(rf"^{name} is up\..*\n((?:  .*\n)+)", self.output, re.M)[-1]

    def url_of(self, name, *, within=WAIT_TIMEOUT_S):
        return re.search(r"^  (http://\S+) ", self._block_of(name, within), re.M)[1]

    def token_of(self, name):
        match = re.search(r"Bearer (\S+)'", self._block_of(name))
        return match[1] if match else ""

    def call(self, name, body=None, **options):
        """Call the function as the command has suggested, and return the response's text."""
        status, text = request(self.url_of(name), body, token=self.token_of(name), **options)
        assert status == 200, text
        return text

    def stop(self):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
        return self.process.wait(WAIT_TIMEOUT_S)


@contextlib.contextmanager
def dev_processes(environ, directory, command="dev"):
    """Yield a function that starts the command. All its processes are stopped afterwards."""
    started = []

    def start(*words, cwd, log=None, **variables):
        log = log or directory / f"dev-{len(started)}.log"
        started.append(DevProcess([command, *words], {**environ, **variables}, cwd, log))
        return started[-1]

    try:
        yield start
    finally:
        for process in started:
            process.stop()
