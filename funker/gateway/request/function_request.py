"""Turns a request into a call. Pure.

A function receives the body and its content type, as with any call. Everything else about the
request is in the call's `http`. docs/guides/http.md has the rules for users.
"""

from __future__ import annotations

import re

from funker.client.call_encoding import request
from funker.gateway.http.parser import Head
from funker.gateway.http.types import Header
from funker.gateway.request.forwarded import ClientAddresses
from funker.gateway.request.function_cache import UNKNOWN, Known
from funker.gateway.request.headers import PARENT, passed_headers
from funker.gateway.request.routes import Target
from funker.gateway.request.sessions import Sessions
from funker.protocol.defaults import DEADLINE_S
from funker.protocol.errors import CallError, FunctionNotFound
from funker.protocol.messages import BYTES, JSON, Call, encode
from funker.spec.parse.values import SpecError, parse_duration

URL_HINT = "The URL of a function is /function/NAME."

#: The prefix of event ids that the gateway generates. The call's id follows.
EVENT_ID = "funker/"

#: Bytes of a call's header. The router accepts 16 KiB, and a repeated call needs a little more.
MAX_CALL_HEADER = 15 * 1024
#: How many times longer a text can become in JSON.
_ESCAPED = 6

_is_function = re.compile(r"[-\w.:]{1,128}", re.ASCII).fullmatch
_is_id = re.compile(r"[0-9a-f]{32}").fullmatch
_is_label = re.compile(r"[!-~]{1,128}").fullmatch

#: For requests from anywhere, without a trusted proxy.
_UNTRUSTED = ClientAddresses((), b"")
_NOBODYS = Sessions()


class HeadersTooLarge(CallError):
    """Raised when a request's headers are too large for a call."""

    code = "headers_too_large"
    status = 431
    fault = "caller"
    safe = True


class Request:
    """A request for a function, without its body.

    `started` is in nanoseconds since 1970.
    """

    def __init__(
        self,
        head: Head,
        target: Target,
        started: int,
        *,
        clients: ClientAddresses = _UNTRUSTED,
        known: Known = UNKNOWN,
        sessions: Sessions = _NOBODYS,
    ) -> None:
        self.target = target
        self.known = known
        self.started = started
        self.method = head.method
        self.path = head.path
        self.query = head.query
        #: All headers of the request. Of several with one name, the last.
        self.sent: dict[bytes, bytes] = dict(head.headers)
        headers = head.headers
        session = ""
        if b"cookie" in self.sent:
            headers, session = sessions.taken_out(headers, started / 1e9)
            session = session if target.own_host and not known.is_public else ""
        self.headers, token = passed_headers(
            headers,
            self.sent,
            clients,
            peer=head.client,
            prefix=head.path[: len(head.path) - len(target.path)],
            is_public=known.is_public or bool(session),  # `Authorization` may be the app's own
        )
        #: The hash of the client's token. Empty: the client has sent none, and isn't signed in.
        self.credential = token or session
        self.has_session = bool(session) and not token
        #: The trace of the function's own calls.
        self.traceparent = self._header(b"traceparent")
        #: The call whose function sends the request. Strangers can't say this.
        self.parent = self._header(PARENT) if token else ""
        label = self._header(b"x-call-id")
        #: The caller's own name for the call, or else the call's id.
        self.label = label if _is_label(label) else ""

    def _header(self, name: bytes) -> str:
        return self.sent.get(name, b"").decode("latin-1")

    @property
    def prefix(self) -> bytes:
        """The part of the URL's path that the function doesn't see, as the client knows the URL."""
        return dict(self.headers).get(b"x-forwarded-prefix", b"")

    @property
    def scheme(self) -> str:
        """`https` if the client uses HTTPS, perhaps to a proxy in front."""
        return dict(self.headers).get(b"x-forwarded-proto", b"http").decode()

    @property
    def length(self) -> int:
        """The content length, or 0 if unknown."""
        text = self._header(b"content-length")
        return int(text) if text.isdecimal() else 0

    def call(self, body: bytes, patience: float = DEADLINE_S, *, upload: bool = False) -> Call:
        """Create the call, which must be answered within `patience` seconds.

        `upload` announces a body in parts. Raises `FunctionNotFound` for an invalid name,
        `PayloadTooLarge` or `HeadersTooLarge`.
        """
        function, path = self.target[:2]
        if not _is_function(function):
            raise FunctionNotFound(f"no function {function[:128]!r}", hint=URL_HINT)
        default = BYTES if body or upload else JSON
        content_type = self._header(b"content-type") or default
        timeout = self.client_timeout()
        deadline = patience if timeout is None else min(timeout, patience)
        made = request(function, body, content_type, deadline=deadline)
        self.label = self.label or made.id
        headers = [
            [name.decode("latin-1"), value.decode("latin-1")]
            for name, value in self.function_headers()
            if name != b"expect"
        ]
        query = self.query.decode("latin-1")
        http = {"method": self.method, "path": path, "query": query, "headers": headers}
        call = made.replace(
            http=http,
            credential=self.credential,
            traceparent=self.traceparent,
            parent=self.parent if _is_id(self.parent) else None,
            firm=timeout is not None,
            upload=upload,
        )
        size = len(path) + len(query) + sum(len(name) + len(value) for name, value in headers)
        if size * _ESCAPED > MAX_CALL_HEADER // 2 and (
            len(encode(call.replace(body=None))[1]) > MAX_CALL_HEADER
        ):
            raise HeadersTooLarge(
                f"the headers and the URL have more than {MAX_CALL_HEADER} bytes together",
                hint="Send fewer or shorter headers. Cookies are the usual reason.",
            )
        return call

    def function_headers(self) -> list[Header]:
        """Return the headers for the function, with the request's name and start."""
        own = [(b"x-call-id", self.label.encode()), (b"x-start-time", b"%d" % self.started)]
        if self.traceparent:
            own.append((b"traceparent", self.traceparent.encode("latin-1")))
        return self.headers + own

    def client_timeout(self) -> float | None:
        """Return the seconds that the client is willing to wait, if given."""
        if text := self._header(b"x-timeout"):
            try:
                return parse_duration(text)
            except SpecError:
                pass  # OpenFaaS ignores invalid values, too
        return None

    @property
    def is_head(self) -> bool:
        return self.method == "HEAD"

    @property
    def is_page_view(self) -> bool:
        """Whether a person opens a web app. Without HTTPS, browsers send no `Sec-Fetch-Mode`."""
        return self.known.is_app and self.method == "GET" and "text/html" in self._header(b"accept")

    @property
    def has_door(self) -> bool:
        """Whether people can sign in here: to an app that isn't public, at its own host name."""
        return self.known.is_app and self.target.own_host and not self.known.is_public

    @property
    def is_at_door(self) -> bool:
        return self.has_door and self.target.path in ("/.funker/sign-in", "/.funker/sign-out")

    @property
    def wants_events(self) -> bool:
        """Whether the client accepts a streamed answer as server-sent events."""
        return "text/event-stream" in self._header(b"accept")

    @property
    def wants_text(self) -> bool:
        """Whether the client wants errors as plain text."""
        return self._header(b"accept").startswith("text/plain") or (
            self._header(b"user-agent").startswith("faas-cli")
        )

    @property
    def is_reconnect(self) -> bool:
        """Whether a browser's `EventSource` has reconnected after the end of an answer.

        Every `EventSource` does so, and must not call the function a second time.
        """
        return self._header(b"last-event-id").startswith(EVENT_ID)
