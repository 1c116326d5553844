"""Headers that concern one connection: logins with NTLM or Negotiate, and `Connection`."""

from __future__ import annotations

import contextlib
import json
from urllib.parse import quote

import pytest

from tests.integration.gateway.conftest import send_catalogue, web_settings
from tests.waiting import until

#: Signs in connections. `NTLM hello` starts a handshake, and `NTLM USER` ends it. `Negotiate USER`
#: needs no handshake. `/open` counts the connections that are signed in.
INTRANET = """
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

signed_in = set()

class Intranet(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    user = ""
    is_challenged = False

    def do_GET(self):
        scheme, _, token = self.headers.get("authorization", "").partition(" ")
        if token == "hello":
            self.is_challenged = True
        elif scheme.lower() == "negotiate" or (token and self.is_challenged):
            self.user = token
            signed_in.add(self)
        body = str(len(signed_in)) if self.path == "/open" else self.user
        self.send_response(200 if body else 401)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body.encode())

    def finish(self):
        signed_in.discard(self)

ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Intranet).serve_forever()
"""
APP = {"http": {"public": True, "port": 1, "host": "web.example"}}
#: With retries, requests are calls, which the replica's runtime forwards to the server.
ROUTES = {"proxied": APP, "as calls": APP | {"calls": {"retries": 1}}}


@pytest.fixture
def intranet(router, start_function, start_gateway):
    def begin(route="proxied", replicas=1):
        send_catalogue(router, web=ROUTES[route])
        for _ in range(replicas):
            command = json.dumps(["python3", "-c", INTRANET])
            start_function("", name="web", **web_settings() | {"FUNKER_COMMAND": command})
        gateway = start_gateway()

        def get(connection=None, path="/", **headers):
            return gateway(path, connection=connection, host="web.example", **headers).body.decode()

        return gateway, get

    return begin


@pytest.mark.parametrize("route", ROUTES)
def test_no_client_inherits_the_login_of_another(intranet, route):
    gateway, get = intranet(route)
    with contextlib.closing(gateway.connect()) as ann:
        for scheme in ("Negotiate", "negotiate") * 3:
            assert get(ann, authorization=f"{scheme} ann") == "ann"
            assert get() == ""
        get(ann, authorization="NTLM hello")
        assert get(authorization="NTLM eve") == ""


def test_a_handshake_continues_on_its_client_s_connection(intranet):
    gateway, get = intranet(replicas=2)
    with contextlib.closing(gateway.connect()) as ann, contextlib.closing(gateway.connect()) as bob:
        assert get(ann, authorization="NTLM hello") == get(bob, authorization="NTLM hello") == ""
        assert get(ann, authorization="NTLM ann") == "ann"
        assert get(bob, authorization="NTLM bob") == "bob"
        for _ in range(5):
            assert (get(ann), get(), get(bob)) == ("ann", "", "bob")


def test_a_login_ends_with_its_client_s_connection(intranet):
    gateway, get = intranet()
    with contextlib.closing(gateway.connect()) as ann:
        assert get(ann, authorization="Negotiate ann") == "ann"
        assert get(path="/open") == "1"
    until(lambda: get(path="/open") == "0", within=30)


def test_users_of_a_proxy_s_connection_share_no_login(intranet):
    gateway, get = intranet()
    ann, eve = {"x_forwarded_for": "192.0.2.1"}, {"x_forwarded_for": "192.0.2.2"}
    with contextlib.closing(gateway.connect()) as proxy:
        assert get(proxy, authorization="NTLM hello", **ann) == ""
        assert get(proxy, **eve) == ""
        assert get(proxy, authorization="NTLM ann", **ann) == "ann"
        assert get(proxy, **eve) == get(proxy, **ann) == ""  # two users may have one address
        assert get(proxy, authorization="NTLM hello", **ann) == ""
        assert get(proxy, authorization="NTLM eve", **eve) == ""


@pytest.mark.parametrize("route", ROUTES)
def test_headers_named_in_any_connection_line_are_stripped_and_options_asterisk_passes(
    router, start_web_app, start_gateway, route
):
    send_catalogue(router, web=ROUTES[route])
    start_web_app()
    lines = [("connection", "x-one"), ("connection", "keep-alive, X-Two")]
    lines += [("x-one", "1"), ("x-two", "2"), ("x-three", "3")]
    gateway = start_gateway()
    with contextlib.closing(gateway.connect()) as connection:
        connection.putrequest("OPTIONS", "*", skip_host=True)
        for name, value in [("host", "web.example"), *lines]:
            connection.putheader(name, value)
        connection.endheaders()
        received = json.load(connection.getresponse())
    assert received["target"] == "*"
    assert {"x-one: 1", "x-two: 2", "x-three: 3"} & {*received["headers"]} == {"x-three: 3"}
    head = "".join(f"{name}: {value}\r\n" for name, value in lines)
    raw = quote(f"HTTP/1.1 200 OK\r\n{head}content-length: 0\r\n\r\n")
    headers = gateway(f"/raw?{raw}", host="web.example").headers
    assert [headers[name] for name in ("x-one", "x-two", "x-three")] == [None, None, "3"]


def test_headers_named_in_a_handler_s_connection_header_are_stripped(start_function, gateway):
    start_function("""
        import funker
        def handle():
            return funker.Response("", headers={"Connection": "X-One", "X-One": "1", "X-Two": "2"})
    """)
    headers = gateway("/function/add").headers
    assert (headers["x-one"], headers["x-two"]) == (None, "2")
