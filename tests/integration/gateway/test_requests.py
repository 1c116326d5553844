"""Requests through a real gateway and a real router."""

from __future__ import annotations

import json
import random
import socket
import threading
import time
from collections.abc import Callable
from hashlib import sha256
from http.client import HTTPResponse
from pathlib import Path

from funker.protocol.key_permissions import Key
from tests.integration.client.conftest import RouterProcess
from tests.integration.conftest import HandlerReports, SupervisedReplica
from tests.integration.gateway.conftest import Gateway, Response, send_catalogue
from tests.waiting import SHORT_TIMEOUT_S, until

ADD = "def handle(x=0, y=0): return x + y"
#: A replica for eight concurrent calls.
EIGHT_SLOTS = {"FUNKER_ISOLATION": "process", "FUNKER_SLOTS": "8"}
SLOW = """
    import os, time
    from reporting import report

    def handle(until=""):
        report(os.getpid())
        while not (until and os.path.exists(until)):
            time.sleep(0.01)
        return "done"
"""


def test_an_http_request_calls_the_function_and_returns_its_result(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function(ADD, **EIGHT_SLOTS)
    status, headers, body = gateway("/function/add", {"x": 1, "y": 2})
    assert (status, headers["content-type"], body) == (200, "application/json", b"3")
    assert len(headers["x-call-id"]) == 32
    assert headers["x-served-by"].startswith("funker/")
    assert 0 < float(headers["x-duration-seconds"]) < SHORT_TIMEOUT_S
    assert abs(int(headers["x-start-time"]) / 1e9 - time.time()) < SHORT_TIMEOUT_S
    assert gateway("/function/add").body == b"0"
    assert (
        gateway("/function/add", b'{"x": 5}', content_type="application/x-www-form-urlencoded")[2]
        == b"5"
    ), "as `curl -d` sends it"
    assert gateway("/function/add", {}, x_call_id="mine-1").headers["x-call-id"] == "mine-1"
    assert gateway("/function/add.openfaas-fn/any/path?a=b", {"y": 1}, "PUT").body == b"1"
    head = gateway("/function/add", method="HEAD")
    assert (head.status, head.headers["content-length"], head.body) == (200, "1", b"")


def test_a_handler_sees_the_request_and_chooses_the_response(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    code = """
        import funker

        def handle(request, id=None):
            seen = [request.method, request.path, id, request.headers.get("authorization")]
            return funker.Response(seen, status=201, headers={"Location": "/orders/7"})
    """
    start_function(code, name="shop_orders", **EIGHT_SLOTS)
    path = "/function/shop_orders/new?id=7"
    response = gateway(path, method="PATCH", authorization="Bearer secret")
    assert (response.status, response.headers["location"]) == (201, "/orders/7")
    assert response.json() == ["PATCH", "/new", 7, None]


def test_a_function_s_page_has_its_own_origin(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    code = """
        import funker

        def handle(request):
            policy = "sandbox allow-scripts allow-same-origin"
            headers = {"Content-Type": "text/html", "Content-Security-Policy": policy}
            return funker.Response(b"<script>localStorage.token</script>", headers=headers)
    """
    start_function(code, name="page", **EIGHT_SLOTS)
    for path in ("/function/page", "/function/page/any"):
        policies = gateway(path).headers.get_all("content-security-policy")
        # A browser applies all policies, so the strictest one wins.
        assert policies[-1].startswith("sandbox allow-scripts allow-forms")
        assert "allow-same-origin" not in policies[-1]


def test_a_function_s_cookies_are_scoped_to_its_path(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    code = """
        import funker

        def handle(parts: int):
            body = iter(["a"] * parts) if parts else "a"
            return funker.Response(body, headers={"Set-Cookie": "a=1; Path=/; HttpOnly"})
    """
    start_function(code, name="shop", **EIGHT_SLOTS)
    for parts in (0, 2):
        cookie = gateway(f"/function/shop?parts={parts}").headers["set-cookie"]
        assert cookie == "a=1; HttpOnly; Path=/function/shop"


def test_a_guessed_id_reveals_no_call(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function(ADD, **EIGHT_SLOTS)
    id = gateway("/function/add", {"x": 1, "y": 2}).headers["x-call-id"]
    assert gateway("/function/add", {"x": 5}, x_call_id=id).body == b"5"


def test_one_connection_or_many_can_carry_many_requests(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function(ADD, **EIGHT_SLOTS)
    responses: list[bytes] = []

    def send_requests(x: int) -> None:
        connection = gateway.connect()
        responses.extend(
            gateway("/function/add", {"x": x, "y": y}, connection=connection).body
            for y in range(10)
        )
        connection.close()

    threads = [threading.Thread(target=send_requests, args=[10 * x]) for x in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(SHORT_TIMEOUT_S)
    assert sorted(map(int, responses)) == list(range(80))


def test_errors_have_a_status_and_a_hint(
    router: RouterProcess,
    start_gateway: Callable[..., Gateway],
    start_function: Callable[..., SupervisedReplica],
) -> None:
    start_function("def handle(): raise ValueError('no such order')", **EIGHT_SLOTS)
    send_catalogue(router, add={})
    gateway = start_gateway()
    status, headers, _ = response = gateway("/function/add")
    assert (status, headers["content-type"]) == (500, "application/json")
    assert response.json() == {
        "error": "function_error",
        "message": "ValueError: no such order",
        "hint": "`funker logs add` has the traceback.",
    }
    assert headers["x-openfaas-internal"] is None
    response = gateway("/function/addd")
    assert (response.status, response.json()["error"]) == (404, "function_not_found")
    assert "'add'" in response.json()["hint"]
    assert response.headers["x-openfaas-internal"] == "proxy"
    text = gateway("/function/add", user_agent="faas-cli/0.17.8 (openfaas; linux; amd64)").body
    assert text == b"ValueError: no such order\n`funker logs add` has the traceback.\n"
    assert gateway("/function/..%2fsystem").status == 404
    assert gateway("/nothing").json()["error"] == "not_found"
    assert gateway("/healthz").body == b"ok\n"
    traceback = start_gateway(FUNKER_HTTP_TRACEBACKS="1")("/function/add").json()["traceback"]
    assert "raise ValueError" in traceback


def test_a_token_permits_the_calls_of_its_key(
    router: RouterProcess,
    start_gateway: Callable[..., Gateway],
    start_function: Callable[..., SupervisedReplica],
    gateway_key: tuple[str, Key],
) -> None:
    start_function(ADD, **EIGHT_SLOTS)
    start_function(ADD, name="open", **EIGHT_SLOTS)
    file, own = gateway_key
    keys = [own, Key("shop", "", call=["add"], token=sha256(b"secret").hexdigest())]
    send_catalogue(
        router, keys, add={}, open={"http": {"public": True, "host": "open.example.com"}}
    )
    gateway = start_gateway(FUNKER_KEY_FILE=file)
    assert gateway("/function/open").body == b"0"
    refused = gateway("/function/add")
    assert (refused.status, refused.json()["error"]) == (401, "unauthorized")
    assert "Bearer TOKEN" in refused.json()["hint"]
    assert gateway("/function/add", authorization="Bearer wrong").status == 403
    assert gateway("/function/add", authorization="Bearer secret").body == b"0"
    assert gateway("/function/funker.fleet", authorization="Bearer secret").status in (403, 404)
    until(lambda: gateway("/", host="open.example.com").body == b"0", within=30)


def test_too_large_requests_are_refused(
    start_gateway: Callable[..., Gateway], start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function("def handle(body): return len(body)", **EIGHT_SLOTS)
    gateway = start_gateway(FUNKER_MAX_BODY="100000")
    assert gateway("/function/add", b"x" * 100_000).body == b"100000"
    # A larger body is streamed, and only the function's own limit applies.
    assert gateway("/function/add", b"x" * 100_001).body == b"100001"
    assert gateway("/function/add", iter([b"x" * 60_000] * 2), "POST").body == b"120000"  # chunked
    start_function(
        "def handle(body): return len(body)", name="small", FUNKER_MAX_BODY="100000", **EIGHT_SLOTS
    )
    assert gateway("/function/small", b"x" * 100_001).status == 413
    assert gateway("/function/add", b"x", cookie="c" * 14_000).status == 200
    response = gateway("/function/add", b"x", cookie='"' * 9_000)
    assert (response.status, response.json()["error"]) == (431, "headers_too_large")
    with socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) as client:
        client.sendall(b"GET / HTTP/1.1\r\na: ")
        until(lambda: _is_refused(client), within=30)
    assert gateway("/healthz").status == 200


def test_a_disconnect_cancels_the_call(
    gateway: Gateway,
    start_function: Callable[..., SupervisedReplica],
    reports: HandlerReports,
    is_gone: Callable[[int], bool],
) -> None:
    start_function(SLOW, **EIGHT_SLOTS)
    connection = gateway.connect()
    connection.request(
        "POST", "/function/add", b" " * 300_000, {"content-type": "application/json"}
    )
    connection.close()  # during the call, or before it starts
    connection = gateway.connect()
    connection.request("GET", "/function/add")
    worker = int(reports.wait())
    connection.close()
    assert is_gone(worker)


def test_clients_can_shorten_the_timeout(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function(SLOW, **EIGHT_SLOTS)
    response = gateway("/function/add", x_timeout="300ms")
    assert (response.status, response.json()["error"]) == (504, "deadline_exceeded")


def test_a_request_survives_a_router_restart(
    router: RouterProcess,
    gateway: Gateway,
    start_function: Callable[..., SupervisedReplica],
    reports: HandlerReports,
) -> None:
    replica = start_function(SLOW, **EIGHT_SLOTS)
    responses: list[Response] = []
    path = str(replica.directory / "go")
    client = threading.Thread(
        target=lambda: responses.append(gateway("/function/add", {"until": path}))
    )
    client.start()
    reports.wait()
    router.stop()
    router.start()
    (replica.directory / "go").touch()
    client.join(SHORT_TIMEOUT_S)
    assert [response.body for response in responses] == [b"done"]
    router.stop()
    # The first request may still go to the old router, and then wait for the next one.
    gateway("/function/add", x_timeout="1s")
    response = gateway("/function/add")
    assert (response.status, response.headers["retry-after"]) == (503, "1")
    router.start()
    send_catalogue(router, add={})
    until(lambda: gateway("/function/add", {"until": path}).body == b"done", within=30)


def test_a_function_can_have_a_host_name(
    router: RouterProcess, gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function(ADD, **EIGHT_SLOTS)
    send_catalogue(router, add={"http": {"host": "add.example.com", "path": "/v1"}})
    until(lambda: gateway("/v1/x", {"x": 7}, host="Add.example.com:80").body == b"7", within=30)
    response = gateway("/v1", {"x": 7}, host="add.example.com")
    assert response.headers["content-security-policy"] is None
    assert gateway("/v11", {"x": 7}, host="add.example.com").status == 404
    assert gateway("/v1", {"x": 7}).status == 404


def test_invalid_requests_do_no_harm(
    router: RouterProcess,
    start_gateway: Callable[..., Gateway],
    start_function: Callable[..., SupervisedReplica],
) -> None:
    start_function(ADD, **EIGHT_SLOTS)
    send_catalogue(router, add={})
    gateway = start_gateway(**{"parser.READ_TIMEOUT_S": 1})
    good = (
        b"POST /function/add/x?y=1 HTTP/1.1\r\nHost: a\r\nContent-Type: application/json"
        b"\r\nX-Call-Id: b\r\nTransfer-Encoding: chunked\r\nConnection: close, te"
        b"\r\n\r\n2\r\n{}\r\n0\r\n\r\n"
    )
    invalid = [
        b"CONNECT a:1 HTTP/1.1\r\n\r\n",
        b"OPTIONS * HTTP/1.1\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\n",
        good[:-5],
    ]
    rng = random.Random(7)
    for _ in range(300):
        mutated = bytearray(good)
        for _ in range(rng.randint(1, 4)):
            mutated[rng.randrange(len(good))] = rng.randrange(256)
        invalid.append(bytes(mutated))
    clients = []
    for sent in [good, *invalid]:
        clients.append(socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S))
        clients[-1].sendall(sent)
    statuses = [client.recv(12)[9:] for client in clients]
    for client in clients:
        client.close()
    assert {b"200", b"400", b"404", b"408"} <= set(statuses)
    assert statuses[0] == b"200"
    assert gateway("/function/add").body == b"0"


def test_a_request_that_arrives_too_slowly_is_refused(
    start_gateway: Callable[..., Gateway],
) -> None:
    gateway = start_gateway(**{"parser.READ_TIMEOUT_S": 1})
    head = b"POST /function/work HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n"
    for begin in (b"", head[:-2], head):
        with socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) as client:
            client.sendall(begin)
            client.settimeout(0.1)
            received = b""
            deadline = time.monotonic() + SHORT_TIMEOUT_S
            while b"408" not in received:
                assert time.monotonic() < deadline
                try:
                    received += client.recv(1000)
                except TimeoutError:
                    client.sendall(b"x" if begin else b"")


def test_an_upload_may_take_long_if_it_makes_progress(
    start_gateway: Callable[..., Gateway], start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function("def handle(body): return len(body)", **EIGHT_SLOTS)
    gateway = start_gateway(**{"parser.READ_TIMEOUT_S": 1, "parser.MIN_BODY_PROGRESS_BYTES": 1000})
    head = b"POST /function/add HTTP/1.1\r\nHost: a\r\nContent-Type: image/png\r\n"
    with socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) as client:
        client.sendall(head + b"Content-Length: 30000\r\n\r\n")
        for _ in range(30):  # 3 s, because the gateway checks every second
            client.sendall(bytes(1000))
            time.sleep(0.1)
        assert _read_response_body(client) == b"30000"


def test_a_pipelined_request_does_not_time_out(
    start_gateway: Callable[..., Gateway],
    start_function: Callable[..., SupervisedReplica],
    reports: HandlerReports,
) -> None:
    replica = start_function(SLOW, **EIGHT_SLOTS)
    gateway = start_gateway(**{"parser.READ_TIMEOUT_S": 1})
    go = replica.directory / "go"
    body = json.dumps({"until": str(go)}).encode()
    with socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) as client:
        client.sendall(f"GET /function/add?until={go} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        reports.wait()
        head = f"POST /function/add HTTP/1.1\r\nHost: a\r\nContent-Length: {len(body)}\r\n"
        client.sendall(f"{head}Content-Type: application/json\r\n\r\n".encode())
        time.sleep(3)  # the gateway checks every second
        go.touch()
        assert _read_response_body(client) == b"done"
        client.sendall(body)
        assert _read_response_body(client) == b"done"


def test_urls_and_headers_may_contain_more_than_ascii(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    code = """
        def handle(request, name):
            return [request.path, name, request.headers["X-Name"]]
    """
    start_function(code, **EIGHT_SLOTS)
    url = "/function/add/é?name=José"
    with socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) as client:
        for name in ("José".encode(), "José".encode("latin-1")):
            request = f"GET {url} HTTP/1.1\r\nHost: a\r\nX-Name: ".encode() + name + b"\r\n\r\n"
            for part in (request[:21], request[21:]):  # in the middle of the é
                client.sendall(part)
            assert json.loads(_read_response_body(client)) == ["/%C3%A9", "José", "José"]


def test_a_connection_is_closed_if_its_client_does_not_read_the_response(
    start_gateway: Callable[..., Gateway], start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function("def handle(): return b'x' * 15_000_000", **EIGHT_SLOTS)
    gateway = start_gateway(**{"connection.WRITE_TIMEOUT_S": 1})
    with socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) as client:
        client.sendall(b"GET /function/add HTTP/1.1\r\nHost: a\r\n\r\n")
        until(lambda: b"200 OK" in client.recv(20, socket.MSG_PEEK), within=30)
        connected = _descriptors(gateway)
        until(lambda: _descriptors(gateway) < connected, within=30)
    assert len(gateway("/function/add").body) == 15_000_000


def test_the_number_of_connections_is_limited(start_gateway: Callable[..., Gateway]) -> None:
    gateway = start_gateway(**{"sockets.MAX_CONNECTIONS": 20})
    idle = [
        socket.create_connection(("127.0.0.1", gateway.port), SHORT_TIMEOUT_S) for _ in range(30)
    ]
    assert [client.recv(1) for client in idle[20:]] == [b""] * 10
    for client in idle:
        client.close()
    assert gateway("/healthz").status == 200


def test_shutdown_waits_for_running_requests(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica], reports: HandlerReports
) -> None:
    replica = start_function(SLOW, **EIGHT_SLOTS)
    connection = gateway.connect()
    body = json.dumps({"until": str(replica.directory / "go")})
    connection.request("POST", "/function/add", body, {"content-type": "application/json"})
    reports.wait()
    gateway.process.terminate()
    until(lambda: not _is_listening(gateway), within=30)
    (replica.directory / "go").touch()
    assert connection.getresponse().read() == b"done"
    gateway.stop()


def test_shutdown_ends_slow_requests_with_an_error(
    start_gateway: Callable[..., Gateway],
    start_function: Callable[..., SupervisedReplica],
    reports: HandlerReports,
) -> None:
    start_function(SLOW, **EIGHT_SLOTS)
    gateway = start_gateway(**{"listener.GRACEFUL_SHUTDOWN_TIMEOUT_S": 0.1})
    connection = gateway.connect()
    connection.request("GET", "/function/add")
    reports.wait()
    gateway.process.terminate()
    response = connection.getresponse()
    assert (response.status, response.headers["retry-after"]) == (503, "1")
    _, stderr = gateway.process.communicate(timeout=SHORT_TIMEOUT_S)
    assert "graceful shutdown timed out, so 1 requests fail" in stderr.decode()


def _read_response_body(client: socket.socket) -> bytes:
    response = HTTPResponse(client)
    response.begin()
    return response.read()


def _is_refused(client: socket.socket) -> bool:
    """Whether the peer has closed the connection."""
    try:
        client.sendall(b"x" * 10_000)
    except OSError:
        return True
    return False


def _descriptors(gateway: Gateway) -> int:
    return len([*Path(f"/proc/{gateway.process.pid}/fd").iterdir()])


def _is_listening(gateway: Gateway) -> bool:
    try:
        socket.create_connection(("127.0.0.1", gateway.port)).close()
    except OSError:
        return False
    return True


def test_a_reconnecting_browser_makes_no_second_call(
    gateway: Gateway, start_function: Callable[..., SupervisedReplica]
) -> None:
    start_function("def handle(n): yield from range(n)", **EIGHT_SLOTS)
    events = {"accept": "text/event-stream"}
    response = gateway("/function/add?n=2", **events)
    first, *others = response.body.decode().splitlines()
    assert others == ["data: 0", "", "data: 1", ""]
    assert response.headers["cache-control"] == "no-cache"
    again = gateway("/function/add?n=2", last_event_id=first.removeprefix("id: "), **events)
    assert (again.status, again.body) == (204, b"")
    assert gateway("/function/add?n=2", last_event_id="7", **events).status == 200, "its own"
    assert gateway("/function/add?n=0").body == b"[]"
