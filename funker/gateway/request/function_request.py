"""Turns a request into a call. Pure.

A function receives the body and its content type, as with any call. The method, path, query and
headers are in the call's `http` field. docs/guides/http.md documents the behaviour for users.
"""

from __future__ import annotations

import os
import re
from itertools import chain

from funker.client.call_encoding import milliseconds
from funker.gateway.http.parser import Head
from funker.gateway.http.types import Header
from funker.gateway.request import user_agents
from funker.gateway.request.errors import HeadersTooLarge
from funker.gateway.request.forwarded import ClientAddresses, Forwarding, identity_headers
from funker.gateway.request.function_cache import UNKNOWN, CachedFunction
from funker.gateway.request.headers import PARENT_HEADER, filter_request_headers
from funker.gateway.request.public_paths import is_below
from funker.gateway.request.routes import Target
from funker.gateway.request.sessions import Sessions
from funker.protocol.defaults import default_wait_s
from funker.protocol.errors import FunctionNotFound
from funker.protocol.flow_control import WINDOW_BYTES
from funker.protocol.http_tokens import PUBLIC_PATH_CREDENTIAL
from funker.protocol.messages import BYTES, JSON, Call, encode, is_id
from funker.protocol.type_parameter import without_types
from funker.spec.parse.values import SpecError, parse_duration

URL_HINT = "The URL of a function is /function/NAME."

#: Prefix of the ids of server-sent events that the gateway generates. The call id follows.
EVENT_ID_PREFIX = "funker/"

#: Size limit of a call's encoded header. The router accepts 16 KiB, and a resent call adds fields.
MAX_CALL_HEADER_BYTES = 15 * 1024
#: Worst-case growth of a string through JSON escaping (`\u00ff`).
_MAX_JSON_EXPANSION = 6

_PREFIX_HEADER = b"x-forwarded-prefix"
is_function_name = re.compile(r"[-\w.:]{1,128}", re.ASCII).fullmatch
_is_request_id = re.compile(r"[!-~]{1,128}").fullmatch

#: The default for `Request`: trusts no proxy.
_NO_TRUSTED_PROXIES = ClientAddresses((), b"")
#: The default for `Request`: has a random secret, so no session cookie is valid.
_NO_SESSIONS = Sessions()


class Request:
    """A request for a function, without its body.

    `started` is Unix time in nanoseconds.
    """

    #: Whether the peer counts as a trusted proxy, whatever its address.
    is_from_traefik: bool = False
    #: Whether its proxy may break the loading page, so that it gets one only in place of a timeout.
    avoids_loading_page: bool = False
    #: None if the request's forwarding headers pass unchanged, and so haven't been read.
    forwarding: Forwarding | None = None
    #: With `--login-proxy`, the identity headers. They count only if the token is that key's.
    identity: list[Header] | None = None

    def __init__(
        self,
        head: Head,
        target: Target,
        started: int,
        *,
        clients: ClientAddresses = _NO_TRUSTED_PROXIES,
        function: CachedFunction = UNKNOWN,
        sessions: Sessions = _NO_SESSIONS,
    ) -> None:
        self.target = target
        self.function = function
        http = function.http
        self.started = started
        self.method = head.method
        self.path = head.path
        self.query = head.query
        #: The headers as the client sent them. For a repeated header, the last value.
        self.client_headers: dict[bytes, bytes] = dict(head.headers)
        #: The path that the function sees.
        self.function_path = head.path.decode("latin-1") if http.keep_prefix else target.path
        if head.target == b"*" and function.is_app:  # the whole server (RFC 9112, 3.2.4)
            self.function_path = "*"
        is_anonymous = bool(http.public_paths) and is_below(self.function_path, http.public_paths)
        is_public = http.public or is_anonymous
        #: Whether the request neither wakes an app nor keeps it awake (see `Call.probe`).
        self.is_probe = self._is_probe(is_public=is_public)
        headers = head.headers
        session = ""
        if b"cookie" in self.client_headers:
            headers, session = sessions.extract(headers, started / 1e9)
            session = session if target.own_host and not is_public else ""
        forwarding = self.forwarding = clients.forwarding(head.client, headers)
        self.headers, token = filter_request_headers(
            headers,
            self.client_headers,
            forwarding,
            prefix=head.path[: len(head.path) - len(target.path)],
            is_public=is_public or bool(session),  # `Authorization` may be the app's own
        )
        #: The SHA-256 of the client's token. Empty without a token or a session.
        self.token = token or session
        #: The credential of the call: `token`, unless the path is public.
        self.credential = self.token
        if is_anonymous and not http.public:
            token = ""
            self.credential = PUBLIC_PATH_CREDENTIAL
        if token and http.login_proxy and not is_anonymous:
            self.identity = identity_headers(headers)
        self.has_session = bool(session) and not token
        #: The W3C trace context for the calls that the function makes.
        self.traceparent = self._header(b"traceparent")
        #: The id of the call that sends this request. Ignored for unauthenticated clients.
        self.parent = self._header(PARENT_HEADER) if token else ""
        request_id = self._header(b"x-call-id")
        #: The client's `X-Call-Id`. If it is empty, the gateway assigns an id later.
        self.request_id = request_id if request_id and _is_request_id(request_id) else ""

    def _is_probe(self, *, is_public: bool) -> bool:
        status = self.function.status
        if not (status.sleeps and self.function.is_app):
            return False
        paths = self.function.http.no_wake_paths
        agents = self.function.http.no_wake_agents
        return bool(
            (is_public and self.is_from_monitor)
            or (paths and is_below(self.function_path, paths))
            or (agents and user_agents.has_agent(self.client_headers, agents))
        )

    @property
    def is_from_monitor(self) -> bool:
        return self.method in ("GET", "HEAD") and user_agents.is_monitor(self.client_headers)

    def _header(self, name: bytes) -> str:
        return self.client_headers.get(name, b"").decode("latin-1")

    @property
    def prefix(self) -> bytes:
        """The path prefix that selects the function, including that of a proxy in front."""
        return dict(self.headers).get(_PREFIX_HEADER, b"")

    @property
    def outer_prefix(self) -> bytes:
        """The path prefix that a proxy in front has stripped."""
        prefix = self.prefix
        return prefix[: len(prefix) - len(self.path) + len(self.target.path)]

    @property
    def scheme(self) -> str:
        """The scheme that the client used, to the gateway or to a proxy in front."""
        return dict(self.headers).get(b"x-forwarded-proto", b"http").decode()

    @property
    def length(self) -> int:
        """The content length, or 0 if unknown."""
        text = self._header(b"content-length")
        return int(text) if text.isdecimal() else 0

    def call(self, body: bytes, *, upload: bool = False) -> Call:
        """Create the call, which has a deadline only if the client has set one.

        `upload` means that the body follows as a stream. Raises `FunctionNotFound` for an invalid
        name, or `HeadersTooLarge`.
        """
        function = self.target.function
        path = self.function_path
        if not is_function_name(function):
            raise FunctionNotFound(f"no function {function[:128]!r}", hint=URL_HINT)
        default_type = BYTES if body or upload else JSON
        content_type = without_types(self._header(b"content-type")) or default_type
        timeout = self.client_timeout()
        id = os.urandom(16).hex()
        self.request_id = self.request_id or id
        headers = [
            [name.decode("latin-1"), value.decode("latin-1")]
            for name, value in self.function_headers()
            if name != b"expect"
        ]
        query = self.query.decode("latin-1")
        call = Call(
            id=id,
            function=function,
            deadline_ms=None if timeout is None else milliseconds(timeout),
            content_type=content_type,
            http={"method": self.method, "path": path, "query": query, "headers": headers},
            credential=self.credential,
            access_tag=self.function.access_tag,
            traceparent=self.traceparent,
            parent=self.parent if self.parent and is_id(self.parent) else None,
            firm=timeout is not None,
            stream=WINDOW_BYTES,
            upload=upload,
            probe=self.is_probe,
            body=body,
        )
        size = len(path) + len(query) + sum(map(len, chain.from_iterable(headers)))
        if size * _MAX_JSON_EXPANSION > MAX_CALL_HEADER_BYTES // 2 and (
            len(encode(call.replace(body=None))[1]) > MAX_CALL_HEADER_BYTES
        ):
            raise HeadersTooLarge(
                f"the headers and the URL have more than {MAX_CALL_HEADER_BYTES} bytes together",
                hint="Send fewer or shorter headers. Cookies are the usual reason.",
            )
        return call

    def function_headers(self) -> list[Header]:
        """Return the headers for the function, including the request's id and start time."""
        added = [(b"x-call-id", self.request_id.encode()), (b"x-start-time", b"%d" % self.started)]
        if self.traceparent:
            added.append((b"traceparent", self.traceparent.encode("latin-1")))
        if not self.function.http.keep_prefix:
            return self.headers + added
        if self.outer_prefix:
            added.append((_PREFIX_HEADER, self.outer_prefix))
        return [header for header in self.headers if header[0] != _PREFIX_HEADER] + added

    def client_timeout(self) -> float | None:
        """Return the client's `X-Timeout` in seconds, or None if it is missing or invalid."""
        if text := self._header(b"x-timeout"):
            try:
                return parse_duration(text)
            except SpecError:
                pass  # OpenFaaS ignores invalid values, too
        return None

    @property
    def max_wait_s(self) -> float:
        """How long the request waits for a replica, unless the client has set a timeout."""
        return default_wait_s(self.function.status.timeout_s or 0.0)

    @property
    def is_head(self) -> bool:
        return self.method == "HEAD"

    @property
    def is_page_view(self) -> bool:
        """Whether the client requests a page of a web app, and so expects errors as HTML."""
        is_get = self.function.is_app and self.method == "GET"
        return is_get and user_agents.prefers_html(self.client_headers)

    @property
    def has_sign_in(self) -> bool:
        """Whether the target has a sign-in endpoint: it is a private web app at its own host."""
        return self.function.is_app and self.target.own_host and not self.function.http.public

    @property
    def is_sign_in_endpoint(self) -> bool:
        return self.has_sign_in and self.target.path in ("/.funker/sign-in", "/.funker/sign-out")

    @property
    def accepts_events(self) -> bool:
        """Whether the client accepts server-sent events (SSE)."""
        return "text/event-stream" in self._header(b"accept")

    @property
    def prefers_text(self) -> bool:
        """Whether the client prefers errors as plain text instead of JSON."""
        return self._header(b"accept").startswith("text/plain") or (
            self._header(b"user-agent").startswith("faas-cli")
        )

    @property
    def is_reconnect(self) -> bool:
        """Whether a browser's `EventSource` is reconnecting after a stream has ended.

        `EventSource` always reconnects, which must not call the function a second time.
        """
        return self._header(b"last-event-id").startswith(EVENT_ID_PREFIX)
