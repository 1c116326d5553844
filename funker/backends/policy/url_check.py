"""The URL check: one anonymous GET for a web app's URL, sent to its new version.

- A preflight replica sends the request to its own server, before it replaces anything. Where no
  preflight does, the request goes through the router once the new replicas are up.
- A version is broken if two requests end in the same of `FAILURES`. Any other problem is a warning,
  unless the app is private: it may well refuse an anonymous request.
- A broken version is refused, whatever the state of the previous one. If there is nothing to return
  to, it stays so that it can be repaired, and its deploy reports an error.
- Restarts and new secret values are checked in the same way, with new replicas as the new version.
- Redirects aren't followed, and no request wakes an app.
"""

from __future__ import annotations

import contextlib
import json
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from http import HTTPStatus
from typing import Literal, Protocol
from urllib.parse import urlsplit

from funker.backends.errors import BackendError, UrlCheckFailed
from funker.backends.models import LogLine
from funker.client.call_encoding import request
from funker.client.transport.base import Transport
from funker.client.transport.stream_reader import StreamReader
from funker.progress_log import report_progress
from funker.protocol.errors import Cancelled, FunkerError
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.messages import Error, HttpRequest, Result
from funker.spec import FunctionSpec
from funker.spec.access import Access
from funker.spec.function_url import urls_of
from funker.spec.labels import LAST_APPLIED_LABEL
from funker.spec.versions import is_same
from funker.telemetry.proxy_stats import ASLEEP
from funker.util.url_statuses import (
    BAD_REQUEST,
    BODY_TIMEOUT_S,
    FAILURES,
    HTTPS_REDIRECT,
    NO_RESPONSE,
    SELF_REDIRECT,
    TIMEOUT_S,
    TOTAL_TIMEOUT_S,
    TRUNCATED,
    VARIABLE,
    effective_status,
    statuses_of,
)

#: The client's address in the request. It is reserved for documentation, so no app trusts it.
_CLIENT_ADDRESS = "192.0.2.1"
#: How long a replica that is up may take to join the router.
_JOIN_TIMEOUT_S = 10.0
_POLL_INTERVAL_S = 0.1
#: How long the app's output takes to reach its log.
_LOG_DELAY_S = 0.3
_OUTPUT_LINES = 20
_PROBLEMS = {
    NO_RESPONSE: "no response",
    TRUNCATED: "a response that breaks off",
    SELF_REDIRECT: "a redirect to itself",
    HTTPS_REDIRECT: "a redirect to HTTPS, which that port doesn't serve",
}
_REMEDIES = {
    BAD_REQUEST: (
        "The app probably refuses the host name {host}. Allow it, in Django with ALLOWED_HOSTS, or "
        "choose a name that the app allows with `--http-host`."
    ),
    HTTPS_REDIRECT: "Turn the app's redirect off, or use `funker up --https` and `--http-host`.",
}
_RESTART_HINT = "`--no-url-check` skips this check once."
_DEPLOY_HINT = "`--health-path` checks another path instead, and `--no-url-check` skips this once."


class CheckedBackend(Protocol):
    """The methods of a backend that the check uses."""

    def deployed(self) -> dict[str, FunctionSpec]: ...
    def gateway(self) -> str: ...
    def https(self) -> int: ...
    def has_controller(self) -> bool: ...
    def controller(self) -> contextlib.AbstractContextManager[Transport]: ...
    def logs(self, name: str, *, tail: int) -> Iterable[LogLine]: ...


class _Asleep(FunkerError):
    """Raised if the function has no replica to ask."""


def verdict(
    statuses: Sequence[int], *, has_domain: bool = False
) -> Literal["ok", "warn", "broken"]:
    """Judge the result of `statuses_of`."""
    if all(status < 400 and status not in _PROBLEMS for status in statuses):
        return "ok"
    if has_domain and HTTPS_REDIRECT in statuses:  # the user's own proxy may serve HTTPS
        return "warn"
    return "broken" if any(statuses.count(status) > 1 for status in FAILURES) else "warn"


def _remedy(statuses: Sequence[int], url: str) -> str:
    """Return the usual remedy if both requests have failed in the same way, or else ""."""
    if statuses.count(statuses[0]) < 2:
        return ""
    host = urlsplit(url).hostname or ""
    remedy = _REMEDIES.get(statuses[0], "").format(host=host)
    if statuses[0] == BAD_REQUEST and "_" in host:
        return f"{remedy} Django allows no name with an underscore."
    return remedy


def _is_truncated(body: StreamReader) -> bool:
    """Read a streamed response for at most `BODY_TIMEOUT_S`, and return whether it breaks off."""

    def stop() -> None:
        body.close()
        body.put(Result(id=body.head.id))  # ends the loop even if the router has gone

    timer = threading.Timer(BODY_TIMEOUT_S, stop)
    timer.start()
    try:
        for _ in body:
            pass
    except FunkerError as error:
        return not isinstance(error, Cancelled)
    finally:
        timer.cancel()
    return False


def request_for(url: str, *, keeps_prefix: bool) -> HttpRequest:
    """Return the request that an app gets from the gateway when a visitor opens its URL."""
    parts = urlsplit(url)
    host = f'"{parts.netloc}"' if ":" in parts.netloc else parts.netloc
    headers = {
        "host": parts.netloc,
        "user-agent": "funker-deploy",
        "accept": "*/*",
        "x-forwarded-proto": parts.scheme,
        "x-forwarded-host": parts.netloc,
        "x-forwarded-port": str(parts.port or (443 if parts.scheme == "https" else 80)),
        "x-forwarded-for": _CLIENT_ADDRESS,
        "x-real-ip": _CLIENT_ADDRESS,
        "forwarded": f"for={_CLIENT_ADDRESS};host={host};proto={parts.scheme}",
    }
    if parts.path and not keeps_prefix:
        headers["x-forwarded-prefix"] = parts.path
    path = parts.path if parts.path and keeps_prefix else "/"
    return {"method": "GET", "path": path, "query": "", "headers": [*map(list, headers.items())]}


class UrlCheck:
    """The check of one deploy. The methods that judge raise `UrlCheckFailed`, or note a problem."""

    def __init__(
        self,
        backend: CheckedBackend,
        spec: FunctionSpec,
        deployed: Sequence[FunctionSpec],
        *,
        is_restart: bool = False,
    ) -> None:
        """`deployed` are all functions before the deploy."""
        self._backend = backend
        self._spec = spec
        self._old = next((each for each in deployed if each.name == spec.name), None)
        self._gateway, self._https = backend.gateway(), backend.https()
        self._hosts = {address.host for each in deployed for address in each.addresses}
        self._hint = _RESTART_HINT if is_restart else _DEPLOY_HINT
        self._is_judged = False
        self.url = self._url_of(spec)
        self.warnings: list[str] = []
        #: Set if the version is broken, but there is none to return to.
        self.error: UrlCheckFailed | None = None

    @property
    def preflight_variables(self) -> dict[str, str]:
        """The variables with which a preflight replica makes the check. Empty if it can't."""
        if not self._spec.has_long_lived_server:
            return {}
        return {VARIABLE: json.dumps(self._request_to(self._spec))}

    def judge_preflight(
        self, read: Callable[[], Sequence[int] | None], output: Callable[[], str]
    ) -> None:
        """Wait for the result of a ready preflight replica. `read` returns it as in PONG."""
        deadline = time.monotonic() + TOTAL_TIMEOUT_S
        if (statuses := read()) is None:  # another runtime than Funker's may make no check
            return
        report_progress(f"{self._spec.name}: requesting {self.url}")
        while not statuses and time.monotonic() < deadline:
            time.sleep(_POLL_INTERVAL_S)
            statuses = read()
        self._judge(statuses or [NO_RESPONSE], output, is_new=True)

    def judge_replicas(self, name: str, *, is_new: bool = True, may_sleep: bool = False) -> None:
        """Ask the replicas of the function or of its canary, unless a preflight has been judged.

        `is_new` is false if they are the replicas of the previous version.
        """
        has_router = self._spec.env.get("FUNKER_ROUTER") != "direct"
        if self._is_judged or not (has_router and self._backend.has_controller()):
            return
        report_progress(f"{self._spec.name}: requesting {self.url}")
        wait_s = 0.0 if may_sleep else _JOIN_TIMEOUT_S
        sent = self._request_to(self._spec)
        try:
            statuses = statuses_of(
                lambda path: self._get(name, {**sent, "path": path}, wait_s=wait_s), sent["path"]
            )
        except FunkerError as error:
            if not (may_sleep and isinstance(error, _Asleep)):
                self.warnings.append(f"{self.url} can't be checked: {error.message}")
            return

        def output() -> str:
            return "\n".join(line.quotable for line in self._backend.logs(name, tail=_OUTPUT_LINES))

        self._judge(statuses, output, is_new=is_new)

    def _judge(self, statuses: Sequence[int], output: Callable[[], str], *, is_new: bool) -> None:
        self._is_judged = True
        result = verdict(statuses, has_domain=self._spec.address is not None)
        if result == "ok" or (result == "warn" and not self._spec.public):
            return
        time.sleep(_LOG_DELAY_S)
        last_output = ""
        with contextlib.suppress(BackendError):  # some log drivers can't be read
            last_output = output()
        of_url = statuses[:1] if statuses[0] == BAD_REQUEST else statuses
        responses = (_PROBLEMS.get(status, f"status {status}") for status in of_url)
        problem = f"{self.url} gives {', and then '.join(dict.fromkeys(responses))}"
        hint = f"{_remedy(statuses, self.url)} {self._hint}".lstrip()
        if result == "broken":
            if self._should_be_undone(is_new=is_new):
                message = f"{self._spec.name}: {problem} in the new replicas"
                raise UrlCheckFailed(message, hint=hint, output_tail=last_output)
            message = f"{self._spec.name} is deployed, but {problem}"
            self.error = UrlCheckFailed(message, hint=hint, output_tail=last_output)
            return
        if {*statuses} == {HTTPStatus.NOT_FOUND}:  # usual for an API, and no log explains it
            last_output = ""
        lines = ["The app's last output:", *last_output.splitlines()] if last_output else []
        self.warnings.append((f"{problem}. {hint} " + "\n  ".join(lines)).rstrip())

    def _should_be_undone(self, *, is_new: bool) -> bool:
        """Whether the change may have broken the app, and does more than narrow its access."""
        old, spec = self._old, self._spec
        if old is None:
            return False
        old_access = Access.of(old)
        if old_access.beyond(Access.of(spec)) and is_same(old_access.applied_to(spec), old):
            return False
        return is_new or self._request_to(old) != self._request_to(spec)

    def _get(self, name: str, sent: HttpRequest, *, wait_s: float) -> int:
        """Return the status from a replica, for which this waits `wait_s`. Raises `FunkerError`."""
        deadline = time.monotonic() + wait_s
        is_truncated = False
        fields = {"http": sent, "probe": True, "stream": WINDOW_BYTES}
        with self._backend.controller() as controller:
            while True:
                outcome = controller.begin(request(name, b"", deadline=TIMEOUT_S).replace(**fields))
                if not (isinstance(outcome, Error) and outcome.code == ASLEEP):
                    break
                if time.monotonic() >= deadline:
                    raise _Asleep("no replica has joined the router")
                time.sleep(_POLL_INTERVAL_S)
            if isinstance(outcome, StreamReader):
                is_truncated = _is_truncated(outcome)
                http, content_type = outcome.head.http, outcome.head.content_type
            elif not isinstance(outcome, Error):
                http, content_type = outcome.http, outcome.content_type
            elif outcome.retry_safe:  # the request hasn't reached the app
                raise outcome.exception()
            else:
                return NO_RESPONSE
        status, headers = (int(http["status"]), http["headers"]) if http else (200, [])
        by_name = {name.lower(): value for name, value in headers}
        return effective_status(
            sent,
            status,
            by_name.get("location", ""),
            is_truncated=is_truncated,
            # An empty header says that the app has sent no type, and that the field is a guess.
            content_type=by_name.get("content-type", content_type),
        )

    def _url_of(self, spec: FunctionSpec) -> str:
        urls = urls_of(spec.name, spec.address, self._gateway, hosts=self._hosts, https=self._https)
        # Without a gateway, the app gets its requests from the user's proxy, or as calls.
        own_url = f"http://{spec.address.host}{spec.address.path}" if spec.address else ""
        return next(iter(urls), own_url or "http://localhost")

    def _request_to(self, spec: FunctionSpec) -> HttpRequest:
        return request_for(self._url_of(spec), keeps_prefix=spec.keep_prefix)


def url_check_of(
    backend: CheckedBackend,
    spec: FunctionSpec,
    deployed: Sequence[FunctionSpec],
    *,
    is_restart: bool = False,
) -> UrlCheck | None:
    """Return the check of a web app. One with a health path is checked by that path instead."""
    if spec.port is None or spec.health_path:
        return None
    return UrlCheck(backend, spec, deployed, is_restart=is_restart)


def was_turned_off(spec: FunctionSpec) -> bool:
    """Whether the function's last deploy had `--no-url-check`."""
    try:
        return json.loads(spec.labels[LAST_APPLIED_LABEL])["url_check"] is False
    except KeyError, ValueError, TypeError:
        return False
