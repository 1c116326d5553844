"""No text of a function's error reaches a client without a valid token."""

from __future__ import annotations

import http.client
import json
import queue
import re
import shutil
import textwrap
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from funker.deploy.keys import create_key
from funker.gateway.app import ROUTES
from funker.gateway.request.routes import GATEWAY_PATHS
from funker.jobs.api.jobs_function import REQUESTS as JOB_REQUESTS
from funker.jobs.dashboard.dashboard_function import REQUESTS as DASHBOARD_REQUESTS
from funker.protocol.key_permissions import FLEET, JOB_SERVICE_FUNCTIONS
from tests.integration.local.conftest import TemporaryMachine, kill
from tests.integration.local.dev_process import dev_processes
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

SECRET = "hunter2"
INVALID = "funker_invalid"

PYTHON = """
    import os, sys

    def parts():
        yield "first"
        raise RuntimeError("hunter2")

    def handle(way):
        print("hunter2", file=sys.stderr, flush=True)
        if way == "crash":
            os._exit(3)
        if way == "stream":
            return parts()
        raise RuntimeError("hunter2")
"""
JAVASCRIPT = """
    async function* parts() {
      yield 'first'
      throw new Error('hunter2')
    }

    export function handle({way}) {
      console.error('hunter2')
      if (way === 'crash') process.exit(3)
      if (way === 'stream') return parts()
      throw Object.assign(new Error('hunter2'), {code: 'bad_request'})
    }
"""
PROGRAM = "#!/bin/sh\necho hunter2 >&2\nexit 3\n"
SOURCES = {
    "python": ("handler.py", PYTHON),
    "javascript": ("handler.mjs", JAVASCRIPT),
    "program": ("handler", PROGRAM),
}
#: Loads until the file in $BROKEN exists. As a web server, it closes each connection at /drop.
FRAGILE = """
    import os
    from http.server import BaseHTTPRequestHandler, HTTPServer

    if os.path.exists(os.environ["BROKEN"]):
        raise RuntimeError("hunter2")

    def handle():
        return "ok"

    class App(BaseHTTPRequestHandler):
        def do_GET(self):
            if self.path == "/drop":
                self.wfile.write(b"hunter2\\r\\n\\r\\n")
            else:
                self.send_error(404)

    if __name__ == "__main__":
        HTTPServer(("127.0.0.1", int(os.environ["PORT"])), App).serve_forever()
"""


class Gateway:
    """A controller with a gateway that adds tracebacks, and a token for all functions."""

    def __init__(self, machine):
        self.machine = machine
        self.port = free_port()
        options = {"FUNKER_HTTP_TRACEBACKS": "1", "FUNKER_CALLBACK_HOSTS": "127.0.0.1"}
        machine.funker.ok("up", "--backend=local", f"--http={self.port}", env=options)
        self.token = create_key(machine.backend, "ann", call=["*"], serve=[]).token

    def deploy(self, name, *options, file="handler.py", code=PYTHON):
        source = self.machine.sources / name
        source.mkdir(exist_ok=True)
        (source / file).write_text(textwrap.dedent(code))
        (source / file).chmod(0o755)
        self.machine.funker.ok("deploy", "--reset", *options, source)

    def request(self, path, method="GET", token="", body=None, **headers):
        """Return the status, the headers and the body of the response as one text."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if token:
            headers["authorization"] = f"Bearer {token}"
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=WAIT_TIMEOUT_S)
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            try:
                content = response.read()
            except http.client.IncompleteRead as error:
                content = error.partial
            return f"{response.status}\n{response.headers}{content.decode()}"
        finally:
            connection.close()

    def submit(self, path, **options):
        """Submit a job, and return its URL."""
        response = self.request(f"/async-function/{path}", "POST", **options)
        return re.search(r"location: (\S+)", response)[1]


def assert_hidden(response):
    """Check for the generic message, and return the id of its call."""
    assert SECRET not in response
    match = re.search(r"(?:the call |--call )([0-9a-f]{32})", response)
    assert match, response
    return match[1]


@pytest.fixture(scope="module")
def gateway():
    with TemporaryMachine() as machine:
        gateway = Gateway(machine)
        gateway.deploy("shop", "--public", "--isolation=none")
        yield gateway


@pytest.fixture
def webhook():
    """A URL, and the queue of the requests to it."""
    received = queue.Queue()

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            received.put(f"{self.headers}{body.decode()}")
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/", received
        server.shutdown()


@pytest.mark.parametrize(
    ("language", "isolation"),
    [("python", "process"), ("javascript", "none"), ("program", "container")],
)
def test_errors_and_crashes_are_hidden_in_each_runtime(gateway, language, isolation):
    if language == "javascript" and not shutil.which("node"):
        pytest.skip("needs Node.js")
    name = f"{language}-{isolation}"
    file, code = SOURCES[language]
    gateway.deploy(name, "--public", f"--isolation={isolation}", file=file, code=code)
    for way in ("raise", "stream", "crash"):
        path = f"/function/{name}?way={way}"
        assert_hidden(gateway.request(path, accept="text/event-stream"))
        response = gateway.request(path, token=gateway.token, accept="text/event-stream")
        assert ("status 3" if way == "crash" or language == "program" else SECRET) in response
    gateway.machine.funker.ok("rm", "-y", name)


def call_with(path="/function/shop?way=raise", **headers):
    return lambda gateway, token, _: gateway.request(path, token=token, **headers)


def job_at(suffix, method="GET"):
    def request(gateway, token, webhook):
        job = gateway.submit("shop?way=raise", token=token)
        gateway.request(f"{job}/result?wait=60s", token=token)
        return gateway.request(job + suffix, method, token)

    return request


def callback(gateway, token, webhook):
    url, received = webhook
    gateway.submit("shop?way=raise", token=token, x_callback_url=url)
    return received.get(timeout=WAIT_TIMEOUT_S)


#: The ways to run a public function without a token. Each returns what the client learns.
ENTRANCES = {
    "json": call_with(accept="application/json"),
    "text": call_with(accept="text/plain"),
    "browser": call_with(accept="text/html"),
    "stream": call_with("/function/shop?way=stream", accept="text/event-stream"),
    "own host": call_with("/?way=raise", host="shop.localhost"),
    "openfaas": call_with("/function/shop.openfaas-fn?way=raise", user_agent="faas-cli/0.17"),
    "job status": job_at(""),
    "job result": job_at("/result"),
    "job cancellation": job_at("", "DELETE"),
    "callback": callback,
}
STRANGERS = ["", INVALID, "the-app-s-own"]
#: The gateway's other endpoints, as (method, path).
ENDPOINTS = [
    ("POST", "/mcp"),
    *(
        (method, re.sub(r"{.*}", "shop", route.path))
        for route in ROUTES
        for method in sorted(route.methods - {"HEAD"})
    ),
]


@pytest.mark.parametrize("entrance", ENTRANCES)
def test_only_a_valid_token_gets_the_error_text(gateway, webhook, entrance):
    for token in STRANGERS:
        assert_hidden(ENTRANCES[entrance](gateway, token, webhook))
    assert SECRET in ENTRANCES[entrance](gateway, gateway.token, webhook)


@pytest.mark.parametrize("token", STRANGERS)
def test_no_endpoint_tells_a_stranger_about_a_failed_call(gateway, token):
    assert {path.split("/")[1] for _, path in ENDPOINTS} >= GATEWAY_PATHS
    call_id = assert_hidden(gateway.request("/function/shop?way=raise", token=token))
    until(lambda: SECRET in str(gateway.machine.funker("logs", "shop", "--call", call_id)))
    params = {"name": "shop", "arguments": {"way": "raise"}}
    tool_call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    requests = [(method, f"{path}?name=shop", tool_call) for method, path in ENDPOINTS]
    requests += [
        ("POST", f"/function/{function}", {"do": operation, **fields})
        for function in (*JOB_SERVICE_FUNCTIONS, FLEET)
        for operation in (*JOB_REQUESTS, *DASHBOARD_REQUESTS, "logs")
        for fields in ({}, {"id": call_id})
    ]
    for method, path, body in requests:
        text = None if method == "GET" else json.dumps(body)
        response = gateway.request(path, method, token, text, content_type="application/json")
        assert SECRET not in response, (method, path, body)


@pytest.mark.smoke
def test_the_call_id_leads_to_the_error_text_in_the_logs(gateway):
    response = gateway.request("/function/shop?way=raise", x_call_id="mine")
    assert response.startswith("500")
    assert '"error": "function_error"' in response
    call_id = assert_hidden(response)
    funker = gateway.machine.funker
    until(lambda: SECRET in str(funker("logs", "shop", "--call", call_id)))
    until(lambda: SECRET in funker.ok("calls", "shop", "--failed", "-o", "json").stdout)


def test_a_failed_plain_stream_ends_without_an_error_text(gateway):
    assert gateway.request("/function/shop?way=stream").endswith("\n\nfirst")


def test_invalid_arguments_are_still_explained(gateway):
    response = gateway.request("/function/shop")
    assert response.startswith("400")
    assert "'way'" in response
    assert "Traceback" not in response


def test_dev_shows_errors_to_everyone_until_a_deploy_takes_its_name(gateway):
    machine = gateway.machine
    path = "/function/blog?way=raise"
    source = machine.write(PYTHON, "blog")
    with dev_processes(machine.environ, machine.sources) as dev:
        dev("--public", "--isolation=none", str(source), cwd=machine.sources).url_of("blog")
        assert SECRET in gateway.request(path)
        job = gateway.submit("blog?way=raise")
        assert SECRET in gateway.request(f"{job}/result?wait=60s")
    gateway.deploy("blog", "--public", "--isolation=none")
    assert_hidden(gateway.request(path))
    assert_hidden(gateway.request(job))


def test_a_public_path_hides_errors_from_anonymous_clients(gateway):
    gateway.deploy("inbox", "--public-path=/hook", "--isolation=none")
    path = "/function/inbox/hook?way=raise"
    assert_hidden(gateway.request(path))
    assert_hidden(gateway.request(path, token=INVALID))
    assert SECRET in gateway.request(path, token=gateway.token)


def test_a_canary_s_errors_are_hidden(gateway):
    gateway.deploy("cart", "--public", "--isolation=none", code="def handle(way): return 'old'")
    source = gateway.machine.write(PYTHON, "cart")
    options = ("--public", "--isolation=none", "--canary=90%")
    with gateway.machine.funker.started("deploy", *options, source) as deploy:
        try:
            response = until(
                lambda: (text := gateway.request("/function/cart?way=raise"))[0] == "5" and text
            )
        finally:
            deploy.kill()
    assert_hidden(response)


@pytest.mark.parametrize("kind", ["handler", "web app"])
def test_load_errors_are_hidden(gateway, kind, tmp_path):
    name = kind.replace(" ", "-")
    options = ["--public", "--watch=off", "-e", f"BROKEN={tmp_path}/broken"]
    if kind == "web app":
        options += [f"--port={free_port()}", "--command=python3 handler.py"]
    gateway.deploy(name, *options, code=FRAGILE)
    if kind == "web app":
        response = gateway.request("/function/web-app/drop")
        assert response.startswith("502")
        assert_hidden(response)
    (tmp_path / "broken").touch()
    for replica in gateway.machine.replicas(name):
        kill(replica["pid"])
    path = f"/function/{name}/"
    until(lambda: "init_failed" in gateway.request(path, token=gateway.token))
    reason = "exited with status 1" if kind == "web app" else SECRET
    assert reason in gateway.request(path, token=gateway.token)
    assert_hidden(gateway.request(path))
    for headers in ({"accept": "text/html"}, {"user_agent": "Uptime-Kuma/1.23"}):
        assert SECRET not in gateway.request(path, **headers)
    # A job waits until the handler loads, and only a caller with a token learns why.
    job = gateway.submit(name)
    until(lambda: "can't run: the function has no replica" in gateway.request(job))
    for response in (gateway.request(job), gateway.request(f"{job}/result")):
        assert '"state": "waiting"' in response
        assert reason not in response
    own_job = gateway.submit(name, token=gateway.token)
    until(lambda: reason in gateway.request(own_job, token=gateway.token))
    assert reason not in gateway.request(job, "DELETE")
    gateway.machine.funker.ok("rm", "-y", name)


@pytest.mark.parametrize("token", ["", INVALID])
def test_an_anonymous_job_hides_its_error(gateway, webhook, token):
    url, received = webhook
    job = gateway.submit("shop?way=raise", token=token, x_callback_url=url)
    call_id = assert_hidden(gateway.request(f"{job}/result?wait=60s", token=token))
    assert assert_hidden(gateway.request(job, token=token)) == call_id
    assert assert_hidden(gateway.request(job, "DELETE", token=token)) == call_id
    assert assert_hidden(received.get(timeout=WAIT_TIMEOUT_S)) == call_id
    assert SECRET in gateway.machine.funker.ok("jobs", "ls").stdout


def test_a_job_with_a_token_keeps_its_error(gateway, webhook):
    url, received = webhook
    job = gateway.submit("shop?way=raise", token=gateway.token, x_callback_url=url)
    assert SECRET in gateway.request(f"{job}/result?wait=60s", token=gateway.token)
    assert SECRET in gateway.request(job, token=gateway.token)
    assert SECRET in received.get(timeout=WAIT_TIMEOUT_S)
    assert gateway.request(job).startswith("404")


def test_a_callback_function_gets_no_more_than_the_client(gateway, tmp_path):
    file = tmp_path / "received"
    code = f"def handle(**fields): print(fields, file=open({str(file)!r}, 'w'), flush=True)"
    gateway.deploy("board", "--public", "--isolation=none", code=code)
    gateway.submit("shop?way=crash", x_callback_url="board")
    assert_hidden(until(lambda: file.exists() and file.read_text()))


def test_the_jobs_of_a_removed_function_stay_hidden(gateway):
    gateway.deploy("gone", "--public", "--isolation=none")
    job = gateway.submit("gone?way=raise")
    assert_hidden(gateway.request(f"{job}/result?wait=60s"))
    gateway.machine.funker.ok("rm", "-y", "gone")
    until(lambda: gateway.request("/function/gone").startswith("404"))
    assert_hidden(gateway.request(job))


def test_the_jobs_of_a_function_that_became_private_stay_hidden(gateway):
    gateway.deploy("closed", "--public", "--isolation=none")
    job = gateway.submit("closed?way=raise")
    assert_hidden(gateway.request(f"{job}/result?wait=60s"))
    gateway.deploy("closed", "--isolation=none")
    assert_hidden(gateway.request(job))


def test_tool_calls_need_a_valid_token(gateway):
    params = {"name": "shop", "arguments": {"way": "raise"}}
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params})

    def call(token):
        return gateway.request("/mcp", "POST", token, body, content_type="application/json")

    assert [call(token)[:3] for token in ("", INVALID)] == ["401", "401"]
    token = create_key(gateway.machine.backend, "bob", call=["shop"], serve=[]).token
    assert SECRET in call(token)
    gateway.machine.funker.ok("keys", "rm", "bob")
    response = call(token)
    assert SECRET not in response
    # While the gateway still has the key's list of tools, the public function runs as for anybody.
    code = "unauthorized" if response.startswith("401") else "function_error"
    assert f'{{"io.funker/error": {{"code": "{code}",' in response
