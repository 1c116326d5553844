"""Reads Docker's health check of a service, and finds the HTTP request that it makes. Pure.

A command counts as a request only if all of it is understood. Otherwise only Docker can perform it.
"""

from __future__ import annotations

import getopt
import posixpath
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from funker.protocol.upstreams import HealthCheck

#: Docker's defaults.
_INTERVAL_S = 30.0
_START_INTERVAL_S = 5.0
_TIMEOUT_S = 30.0
_OWN_HOSTS = ("localhost", "127.0.0.1", "0.0.0.0", "::1")  # noqa: S104  # compared, not bound
_DEFAULT_PORTS = {"http": 80, "https": 443}
#: The short and the long options that are understood, in the notation of `getopt`.
_OPTIONS = {
    "curl": (
        "fsSkLIiv4o:m:H:",
        (
            "fail fail-with-body silent show-error insecure location head include verbose ipv4 "
            "no-progress-meter output= max-time= connect-timeout= retry= noproxy= header="
        ),
    ),
    "wget": (
        "qS4n:O:T:t:Y:",
        (
            "quiet no-verbose spider server-response no-check-certificate no-proxy "
            "output-document= timeout= tries= header="
        ),
    ),
}
#: Longer commands aren't searched.
_MAX_COMMAND_CHARS = 1024
#: The parts of a shell command that don't change whether it succeeds.
_WITHOUT_EFFECT = re.compile(r"( [12&])?> ?/dev/null| 2>&1|\|\| *(exit( [1-9])?|false);?$")
_VARIABLE = re.compile(r"\$(?:(\w+)|\{(\w+)(?::-([\w./-]*))?\})")
_python_request = re.compile(
    r"(?:import urllib\.request(?: as \w+)?|from urllib\.request import urlopen); *"
    r"""[\w.]*urlopen\(['"]([^'"]+)['"](?:, *timeout=(\d+))?\)(?:\.read\(\))?;?"""
).fullmatch


class DockerCheck(NamedTuple):
    """As in Docker's API, a duration of 0 stands for the default."""

    #: Begins with `CMD`, `CMD-SHELL` or `NONE`. Empty if it depends on an image that is unknown.
    test: tuple[str, ...] = ()
    interval_s: float = 0.0
    timeout_s: float = 0.0
    start_period_s: float = 0.0
    start_interval_s: float = 0.0
    #: The container's variables.
    environment: Mapping[str, str] = {}

    @property
    def may_exist(self) -> bool:
        return self.test[:1] != ("NONE",)

    @property
    def delay_s(self) -> float:
        """The time between two checks of a container that is starting."""
        if self.start_period_s:
            return self.start_interval_s or _START_INTERVAL_S
        return self.interval_s or _INTERVAL_S

    @property
    def request(self) -> HealthCheck | None:
        """A request whose success shows that the check would pass."""
        if sum(map(len, self.test)) > _MAX_COMMAND_CHARS:
            return None
        try:
            return _request(self._words(), self.timeout_s or _TIMEOUT_S)
        except ValueError, getopt.GetoptError:
            return None

    def _words(self) -> Sequence[str]:
        match self.test:
            case ("CMD-SHELL", script) | ("CMD", "sh" | "/bin/sh" | "bash", "-c", script):
                return _shell_words(script, self.environment)
        return self.test[1:]


def _shell_words(script: str, environment: Mapping[str, str]) -> list[str]:
    """Split a script. Its operators become words, which no known command accepts."""
    script = _WITHOUT_EFFECT.sub("", script.strip())
    if "'" not in script:
        script = _VARIABLE.sub(
            lambda match: environment.get(match[1] or match[2]) or match[3] or match[0], script
        )
    if re.search(r"[$`\n]|\{\{", script):
        raise ValueError("only a shell or the swarm can expand it")
    lexer = shlex.shlex(script, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    lexer.commenters = ""
    return [*lexer]


def _request(words: Sequence[str], timeout_s: float) -> HealthCheck | None:
    path, *arguments = words
    program = posixpath.basename(path)
    if program in ("python", "python3"):
        option, code = arguments
        match = _python_request(code) if option == "-c" else None
        return _get(match[1], min(timeout_s, float(match[2] or timeout_s))) if match else None
    if program not in _OPTIONS:
        return None
    short_options, long_options = _OPTIONS[program]
    options, (url,) = getopt.gnu_getopt(arguments, short_options, long_options.split())
    check = _get(url, timeout_s)._replace(follows_redirects=program == "wget")
    for option, value in options:
        if option in ("-L", "--location"):
            check = check._replace(follows_redirects=True)
        elif option in ("-I", "--head"):
            check = check._replace(method="HEAD")
        elif option in ("-m", "--max-time", "-T", "--timeout"):
            check = check._replace(timeout_s=min(timeout_s, float(value) or timeout_s))
        elif option in ("-H", "--header"):
            name, text = value.split(":", 1)
            check = check._replace(headers={**check.headers, name.lower(): text.strip()})
    return check


def _get(url: str, timeout_s: float) -> HealthCheck:
    parts = urlsplit(url if "://" in url else f"http://{url}")
    if parts.scheme not in _DEFAULT_PORTS or parts.hostname not in _OWN_HOSTS or parts.username:
        raise ValueError("not an anonymous HTTP request to the container itself")
    return HealthCheck(
        path=(parts.path or "/") + (f"?{parts.query}" if parts.query else ""),
        port=parts.port or _DEFAULT_PORTS[parts.scheme],
        uses_tls=parts.scheme == "https",
        headers={"host": parts.netloc},
        timeout_s=timeout_s,
        follows_redirects=True,
    )
