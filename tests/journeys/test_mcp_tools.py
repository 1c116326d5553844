"""A language model's client uses functions as tools."""

from __future__ import annotations

import base64
import contextlib
import http.client
import http.server
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from funker.gateway.api.tool_list import CACHE_TTL_S
from funker.mcp import progress
from tests.command_line import COMMAND_TIMEOUT_S
from tests.journeys.conftest import LocalPlatform
from tests.journeys.hosting import until_status
from tests.pictures import data_url, picture
from tests.ports import free_port

#: Pinned versions of the official clients.
CLIENTS = Path(__file__).parent / "mcp_clients"
FUNCTIONS = {
    "weather": '''
        from typing import Literal

        def handle(city: str, unit: Literal["C", "F"] = "C"):
            """Tell the temperature.

            Args:
                city: In English.
            """
            return {"city": city, "degrees": 21}
    ''',
    "mirror": "def handle(photo: bytes, flip: bool = False): return bytes(photo)",
    "count": "def handle(to: int):\n    yield from map(str, range(to))",
    "slow": "import time\ndef handle(seconds: int = 60): time.sleep(seconds); return 'done'",
    "pay": "def handle(): return 'paid'",
}
CLIENT = Path(__file__).with_name("model_client.py")


@pytest.fixture(scope="module")
def mcp_config(local_platform: LocalPlatform) -> dict:
    """The output of `funker mcp` for all functions but `pay`."""
    local_platform.funker.ok("up", env={"FUNKER_GATEWAY_PROCESSES": "2"})
    for name, code in FUNCTIONS.items():
        more = ("--tool", "reads") if name == "weather" else ()
        local_platform.funker.ok(
            "deploy", local_platform.write(code, name), "--isolation=process", *more
        )
    return local_platform.funker.ok("mcp", "weather", "mirror", "c*", "slow", "--json").json


@pytest.fixture(scope="module", params=["2"])
def client(request, tmp_path_factory) -> dict[str, str]:
    """The variables with which Python finds the official package."""
    directory = tmp_path_factory.mktemp("mcp")
    pinned = CLIENTS / f"mcp-{request.param}.txt"
    install = ("pip", "install", "--quiet", "--target", directory, "--requirements", pinned)
    subprocess.run([sys.executable, "-m", "uv", *install], check=True)
    return {**os.environ, "PYTHONPATH": str(directory)}


def send(mcp_config: dict, method: str, id=1, headers=(), **params) -> http.client.HTTPConnection:
    """Send a message of an earlier client, over a new connection."""
    connection = http.client.HTTPConnection(mcp_config["url"].split("/")[2], timeout=60)
    message = {"jsonrpc": "2.0", "id": id, "method": method, "params": params}
    sent = {"Authorization": f"Bearer {mcp_config['token']}", **dict(headers)}
    connection.request("POST", "/mcp", json.dumps(message), sent)
    return connection


def read_response(connection: http.client.HTTPConnection) -> tuple[int, str]:
    with contextlib.closing(connection), connection.getresponse() as response:
        return response.status, response.read().decode()


def run_client(client: dict, transport: str, mcp_config: dict, **calls: tuple[str, dict]) -> dict:
    """Make calls with the official client. Return the results by name, `list` and `progress`."""
    command = [sys.executable, "-P", CLIENT, transport, json.dumps(mcp_config)]
    sent = json.dumps(calls).encode()
    return json.loads(
        subprocess.check_output(command, input=sent, env=client, timeout=COMMAND_TIMEOUT_S)
    )


def image(data: bytes) -> dict:
    return {"type": "image", "data": base64.b64encode(data).decode(), "mimeType": "image/png"}


@pytest.mark.parametrize("transport", ["http", "stdio"])
@pytest.mark.parametrize("client", ["2", "1"], indirect=True)
def test_the_official_client_lists_and_calls_tools(local_platform, mcp_config, client, transport):
    results = run_client(
        client,
        transport,
        mcp_config,
        right=("weather", {"city": "Oslo"}),
        wrong=("weather", {"unit": "K", "day": 1}),
        picture=("mirror", {"photo": data_url(picture(), "")}),
        parts=("count", {"to": 2}),
    )
    tools = {tool["name"]: tool for tool in results["list"]["tools"]}
    assert {*tools} == {"weather", "mirror", "count", "slow"}
    assert tools["weather"]["description"] == "Tell the temperature."
    assert tools["weather"]["annotations"] == {"readOnlyHint": True}
    assert tools["weather"]["inputSchema"]["properties"] == {
        "city": {"type": "string", "description": "In English."},
        "unit": {"type": "string", "enum": ["C", "F"], "default": "C"},
    }
    assert results["right"]["structuredContent"] == {"city": "Oslo", "degrees": 21}
    assert results["wrong"]["isError"]
    assert results["wrong"]["_meta"]["io.funker/error"]["code"] == "bad_request"
    assert results["wrong"]["content"][0]["text"].splitlines()[:3] == [
        'unit: the value is not one of "C" or "F"',
        '"city" is a required property',
        "there is no day, only city, unit",
    ]
    assert results["picture"]["content"] == [image(picture())]
    assert (results["progress"]["parts"], results["parts"]["content"][0]["text"]) == (
        ["0", "1"],
        "01",
    )
    assert f"mcp:{mcp_config['name']}" in local_platform.funker.ok("calls", "weather").stdout


#: The same tool in each language. It returns its arguments and its caller, or `size` bytes.
ECHO_PARAMETERS = ("value = None", "limit: int = 3", "size: int = 0")
ECHOES = {
    "python": (
        "handler.py",
        """
def handle(request, value=None, limit: int = 3, size: int = 0):
    return b"\\xff" * size or {"value": value, "limit": repr(limit), "caller": request.caller}
""",
    ),
    "javascript": (
        "handler.mjs",
        """
export function handle({value = null, limit = 3, size = 0}, {request}) {
  return size ? Buffer.alloc(size, 255) : {value, limit: `${limit}`, caller: request.caller}
}
""",
    ),
    "program": (
        "handler",
        """#!/usr/bin/env python3
import json, os, sys
given = json.load(sys.stdin)
caller = os.environ.get("FUNKER_CALL_CALLER", "")
echo = {"value": given.get("value"), "limit": repr(given.get("limit", 3)), "caller": caller}
sys.stdout.buffer.write(b"\\xff" * given.get("size", 0) or json.dumps(echo).encode())
""",
    ),
}


@pytest.fixture(scope="module", params=ECHOES)
def echo(request, local_platform: LocalPlatform) -> dict:
    """The output of `funker mcp` for the public function `reply`, in each language."""
    file, code = ECHOES[request.param]
    source = local_platform.sources / request.param
    source.mkdir(exist_ok=True)
    (source / file).write_text(code)
    (source / file).chmod(0o755)
    declared = [f"--parameter={parameter}" for parameter in ECHO_PARAMETERS]
    options = ("reply", "--isolation=process", "--public")
    local_platform.funker.ok(
        "deploy", source, *options, *(declared if file != "handler.py" else ())
    )
    return local_platform.funker.ok("mcp", "reply", "--json").json


@pytest.mark.parametrize("transport", ["http", "stdio"])
def test_arguments_and_results_are_the_same_in_each_language(echo, client, transport):
    mention = "Write data:image/png;base64,iVBORw0KGgo... in 東京"
    large = picture(size=(1200, 1200))
    files = {"a.pdf": data_url(b"%PDF-1", "application/pdf"), "b": data_url(picture())}
    results = run_client(
        client,
        transport,
        echo,
        null=("reply", {"limit": None, "value": mention}),
        whole=("reply", {"limit": 2.0}),
        files=("reply", {"value": files}),
        large=("reply", {"value": data_url(large)}),
        binary=("reply", {"size": 3}),
        huge=("reply", {"size": 9_000_000}),
    )
    expected = {"value": mention, "limit": "3", "caller": echo["name"]}
    assert results["null"]["structuredContent"] == expected
    (text,) = results["null"]["content"]
    assert mention in text["text"]
    assert results["whole"]["structuredContent"]["limit"] == "2"
    text, pdf, png = results["files"]["content"]
    placeholders = {"a.pdf": "(file 1: application/pdf, 6 bytes)", "b": "(picture 1)"}
    assert json.loads(text["text"])["value"] == placeholders
    assert pdf["resource"]["uri"].endswith("/a.pdf")
    assert (base64.b64decode(pdf["resource"]["blob"]), png) == (b"%PDF-1", image(picture()))
    assert base64.b64decode(results["large"]["content"][1]["resource"]["blob"]) == large
    assert results["binary"]["content"][0]["resource"]["blob"] == "////"
    assert results["huge"]["content"][0]["text"].startswith("(left out: ")


def test_a_client_cannot_forge_the_caller_name_that_the_handler_sees(local_platform, echo):
    claims = {"X-Forwarded-User": "admin", "Funker-Call-Caller": "admin", "Caller": "admin"}
    for token, caller in (("", ""), ("funker_unknown", ""), (echo["token"], echo["name"])):
        connection = http.client.HTTPConnection(echo["url"].split("/")[2], timeout=60)
        headers = {**claims, "Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        connection.request("POST", "/function/reply", '{"request": {"caller": "admin"}}', headers)
        assert json.loads(read_response(connection)[1])["caller"] == caller


@pytest.mark.parametrize(
    ("file", "code", "options"),
    [
        ("handler.py", "def handle(text: bytes): return len(text.split())", ()),
        ("handler.py", "def handle(text: bytes | None = None): return len(text.split())", ()),
        (
            "handler.mjs",
            "export const handle = ({text}) => `${text}`.split(' ').length",
            ("--parameter=text: bytes",),
        ),
        ("handler", "#!/bin/sh\nwc -w", ("--parameter=text: bytes",)),
    ],
    ids=["python", "optional", "javascript", "program"],
)
def test_a_file_arrives_as_its_bytes(local_platform, tmp_path, file, code, options):
    (tmp_path / file).write_text(code)
    (tmp_path / file).chmod(0o755)
    local_platform.funker.ok("deploy", tmp_path, "words", "--isolation=process", *options)
    mcp_config = local_platform.funker.ok("mcp", "words", "--json").json
    assert "words" in read_response(send(mcp_config, "tools/list"))[1]
    for text in ("one two three", data_url(b'{"a": 1, "b":2}', "application/json")):
        response = read_response(
            send(mcp_config, "tools/call", name="words", arguments={"text": text})
        )[1]
        assert json.loads(response)["result"]["content"][0]["text"].strip() == "3"


def test_a_large_result_of_a_long_call_reaches_the_official_client(local_platform, client):
    code = "import time\ndef handle(): time.sleep(6); return b'\\xff' * 2_000_000"
    local_platform.funker.ok("deploy", local_platform.write(code, "render"), "--isolation=process")
    mcp_config = local_platform.funker.ok("mcp", "render", "--json").json
    results = run_client(client, "http", mcp_config, whole=("render", {}), parts=("render", {}))
    assert len(base64.b64decode(results["whole"]["content"][0]["resource"]["blob"])) == 2_000_000
    (content,) = results["parts"]["content"]
    if next(Path(client["PYTHONPATH"]).glob("mcp-2.*"), None):  # limits the size of an event
        assert "has room for 100 files and 600000 bytes" in content["text"]
    else:
        assert content["type"] == "resource"


def test_a_typed_handler_gets_its_defaults_and_reports_its_errors(local_platform, client):
    code = """
        import funker
        from pydantic import BaseModel

        class Page(BaseModel):
            size: int = 10

        @funker.typed
        def handle(request, page: Page, file: bytes | None = None, limit: int = 3):
            return [page.size, list(file or b""), limit, request.caller]
    """
    local_platform.funker.ok("deploy", local_platform.write(code, "search"), "--isolation=process")
    mcp_config = local_platform.funker.ok("mcp", "search", "--json").json
    right = {"page": {"size": None}, "file": data_url(b"\xff"), "limit": None}
    results = run_client(
        client,
        "http",
        mcp_config,
        right=("search", right),
        wrong=("search", {"page": {"size": "a"}}),
        misspelt=("search", {"page": {}, "limt": 1}),
    )
    assert results["misspelt"]["content"][0]["text"].startswith("there is no limt, only page, file")
    (tool,) = results["list"]["tools"]
    assert tool["inputSchema"]["properties"]["page"]["properties"] == {
        "size": {"type": "integer", "default": 10}
    }
    assert json.loads(results["right"]["content"][0]["text"]) == [10, [255], 3, mcp_config["name"]]
    error = results["wrong"]["content"][0]["text"]
    assert "page.size" in error
    assert error.endswith("Nothing was done. Correct the arguments.")


def test_the_official_client_gets_typed_results_and_errors_of_the_caller(local_platform, client):
    code = """
        import funker
        from pydantic import BaseModel

        class Account(BaseModel):
            name: str

        @funker.typed
        def handle(name: str, count: int = 1) -> list[Account]:
            if name != "ada":
                raise funker.CallerError("no such account", status=404)
            return [{"name": name, "password_hash": "secret"}] * count
    """
    local_platform.funker.ok("deploy", local_platform.write(code, "users"), "--isolation=process")
    mcp_config = local_platform.funker.ok("mcp", "users", "--json").json
    results = run_client(
        client,
        "http",
        mcp_config,
        one=("users", {"name": "ada"}),
        many=("users", {"name": "ada", "count": 10_000}),
        missing=("users", {"name": "bob"}),
    )
    (tool,) = results["list"]["tools"]
    assert [*tool["outputSchema"]["$defs"]["Account"]["properties"]] == ["name"]
    assert results["one"]["structuredContent"] == {"result": [{"name": "ada"}]}
    assert len(results["many"]["structuredContent"]["result"]) == 10_000
    assert "secret" not in json.dumps(results)
    assert results["missing"]["isError"]
    assert results["missing"]["content"] == [{"type": "text", "text": "no such account"}]
    assert results["missing"]["_meta"]["io.funker/error"]["status"] == 404


def post(mcp_config: dict, body: object, **headers: str) -> tuple[int, str]:
    connection = http.client.HTTPConnection(mcp_config["url"].split("/")[2], timeout=60)
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    text = body if isinstance(body, str) else json.dumps(body)
    connection.request(
        "POST", "/mcp", text, {"Authorization": f"Bearer {mcp_config['token']}", **sent}
    )
    return read_response(connection)


def test_an_error_has_the_id_of_its_request(mcp_config):
    fields = {"method": "tools/call", "params": {"name": "count", "arguments": "{}"}}
    status, text = post(mcp_config, {"jsonrpc": "2.0", "id": 7, **fields})
    assert (status, json.loads(text)["id"]) == (400, 7)


def test_an_invalid_cursor_or_id_gets_an_error(mcp_config):
    assert (
        json.loads(read_response(send(mcp_config, "tools/list", cursor="2"))[1])["error"]["code"]
        == -32602
    )
    assert (
        "tools"
        in json.loads(read_response(send(mcp_config, "tools/list", cursor=None))[1])["result"]
    )
    status, text = read_response(send(mcp_config, "tools/list", None))
    assert (status, json.loads(text)["error"]["code"]) == (400, -32600)


def test_many_chunks_give_few_progress_notifications_and_the_complete_result(mcp_config):
    call = {"name": "count", "arguments": {"to": 3000}, "_meta": {"progressToken": "a"}}
    started = time.monotonic()
    _, events = read_response(send(mcp_config, "tools/call", **call))
    allowed = progress.BURST + (time.monotonic() - started) * progress.PER_SECOND
    assert progress.BURST <= events.count("notifications/progress") <= allowed
    assert "".join(map(str, range(3000))) in events


def test_a_tool_continues_the_trace_of_its_call(local_platform):
    code = "import os\ndef handle(): return os.environ['TRACEPARENT']"
    local_platform.funker.ok("deploy", local_platform.write(code, "traced"), "--isolation=process")
    mcp_config = local_platform.funker.ok("mcp", "traced", "--json").json
    assert "traced" in read_response(send(mcp_config, "tools/list"))[1]
    in_meta, in_header = (f"00-{digit * 32}-{digit * 16}-01" for digit in "12")
    for meta, expected in (({"traceparent": in_meta}, in_meta), ({"traceparent": 1}, in_header)):
        call = {"name": "traced", "_meta": meta, "headers": {"traceparent": in_header}}
        assert expected in read_response(send(mcp_config, "tools/call", **call))[1]


def test_a_batch_gets_a_response_for_each_request(mcp_config):
    call = {"name": "count", "arguments": {"to": 2}}
    batch = [
        {"id": 1, "method": "tools/call", "params": call},
        {"method": "notifications/initialized"},
        {"id": 2, "method": "unknown"},
    ]
    status, text = post(mcp_config, batch)
    counted, unknown = json.loads(text)
    assert (status, counted["id"], counted["result"]["content"][0]["text"]) == (200, 1, "01")
    assert (unknown["id"], unknown["error"]["code"]) == (2, -32601)
    call["_meta"] = {"progressToken": "a"}
    assert post(mcp_config, batch)[1].count("event: message") == 4
    assert post(mcp_config, batch[1:2]) == (202, "")
    assert post({**mcp_config, "token": "funker_wrong"}, batch)[0] == 401
    assert post(mcp_config, batch, Mcp_Protocol_Version="2025-06-18")[0] == 400
    assert post(mcp_config, [])[0] == post(mcp_config, batch * 2)[0] == 400


@pytest.mark.parametrize("depth", [400, 900, 100_000])
def test_deeply_nested_arguments_are_an_error_of_the_client(mcp_config, depth):
    params = {"name": "count", "arguments": {"to": "NESTED"}}
    text = json.dumps({"id": 1, "method": "tools/call", "params": params})
    status, response = post(mcp_config, text.replace('"NESTED"', "[" * depth + "]" * depth))
    assert status == 400 or json.loads(response)["result"]["isError"]


#: An MCP server with sessions, written with either version of the official SDK.
NOTES_SERVER = """
import os
import mcp.server

port = int(os.environ["PORT"])
options = {"port": port, "streamable_http_path": "/mcp"}
is_new = hasattr(mcp.server, "MCPServer")
server = mcp.server.MCPServer("notes") if is_new else mcp.server.FastMCP("notes", **options)

@server.tool()
def shout(text: str) -> str:
    return text.upper()

server.run("streamable-http", **(options if is_new else {}))
"""


def test_an_mcp_server_as_a_web_app_gets_its_own_url(local_platform, client):
    source = local_platform.write("", "notes", server_py=NOTES_SERVER)
    command = f"env PYTHONPATH={client['PYTHONPATH']} {sys.executable} server.py"
    local_platform.funker.ok("deploy", source, "--port", str(free_port()), "--command", command)
    mcp_config = local_platform.funker.ok("mcp", "notes", "--json").json
    assert mcp_config["url"] == f"{local_platform.url}/function/notes/mcp"
    for transport in ("http", "stdio"):
        results = run_client(client, transport, mcp_config, shout=("shout", {"text": "größe"}))
        assert results["shout"]["content"][0]["text"] == "GRÖSSE"
    assert local_platform.request("/function/notes/mcp", "{}")[0] == 401
    assert "`funker mcp notes`" in local_platform.funker.ok("mcp", "*").stderr
    assert "--path" in local_platform.funker("mcp", "*", "--path", "/mcp").stderr


def test_the_url_of_a_web_app_follows_its_route(local_platform):
    route = ("--http-host=shop.example.com", "--http-path=/mcp", "--keep-prefix")
    server = (
        "--command",
        "sh -c 'exec python3 -m http.server -b 127.0.0.1 $PORT'",
        "--port",
        str(free_port()),
    )
    source = local_platform.write("", "shop")
    local_platform.funker.ok("deploy", source, *server, *route)
    port = local_platform.url.rpartition(":")[2]
    url = local_platform.funker.ok("mcp", "shop", "--json").json["url"]
    assert url == f"http://shop.example.com:{port}/mcp"


@pytest.mark.smoke
def test_a_key_neither_sees_nor_calls_other_functions(local_platform, mcp_config):
    assert "Unknown tool: pay" in read_response(send(mcp_config, "tools/call", name="pay"))[1]
    assert read_response(send({**mcp_config, "token": "funker_wrong"}, "initialize"))[0] == 401
    for origin in ("https://example.com", "null"):
        assert read_response(send(mcp_config, "tools/list", headers={"Origin": origin}))[0] == 403
    assert local_platform.request("/mcp")[0] == 405
    paths = json.loads(local_platform.request("/openapi.json", token=mcp_config["token"])[1])[
        "paths"
    ]
    body = paths["/function/count"]["post"]["requestBody"]["content"]["application/json"]
    assert body["schema"]["properties"] == {"to": {"type": "integer"}}
    assert "/function/pay" not in paths
    assert "funker mcp count mirror" in local_platform.funker("mcp").stderr


def test_a_long_tool_call_sends_progress_heartbeats(mcp_config):
    call = {"name": "slow", "arguments": {"seconds": 6}, "_meta": {"progressToken": "a"}}
    _, events = read_response(send(mcp_config, "tools/call", **call))
    assert events.index("slow is running") < events.index('"text": "done"')


def test_a_client_that_cancels_or_disconnects_ends_the_call(local_platform, mcp_config):
    """Each message has its own connection, so most pairs reach both gateway processes."""
    session = {"Mcp-Session-Id": "a"}
    for id in range(8):
        running = send(mcp_config, "tools/call", id, session, name="slow")
        until_status(local_platform, "slow", lambda slow: slow.inflight == 1)
        if id:
            assert (
                read_response(
                    send(mcp_config, "notifications/cancelled", None, session, requestId=id)
                )[0]
                == 202
            )
            status, events = read_response(running)
            assert (status, events.strip(":\n")) == (200, "")
        running.close()
        until_status(local_platform, "slow", lambda slow: not slow.inflight)


def test_a_program_is_a_tool_if_the_deploy_describes_it(local_platform, mcp_config):
    words = ("deploy", local_platform.write("", "cat"), "--command", "cat")
    local_platform.funker.ok(*words)
    assert "no tools: cat" in local_platform.funker.ok("mcp", "cat").stderr
    local_platform.funker.ok(*words, "--description", "Repeats.", "--parameter", "times: int = 3")
    result = json.loads(
        read_response(send(mcp_config, "tools/call", name="cat", arguments={"times": 1}))[1]
    )
    assert json.loads(result["result"]["content"][0]["text"]) == {"times": 1}
    local_platform.funker.ok(*words, "--tool", "off")
    assert '"cat"' not in read_response(send(mcp_config, "tools/list"))[1]


#: The tools that the scenarios call.
SCENARIO_TOOLS = {
    "test_simple_text": "return 'This is a simple text response for testing.'",
    "test_image_content": f"return {picture()!r}",
    "test_audio_content": "return funker.Response(b'RIFF', headers={'content-type': 'audio/wav'})",
    "test_error_handling": "raise ValueError('This tool intentionally returns an error')",
    "test_tool_with_progress": "yield from 'abc'",
}
SCENARIOS = """server-initialize ping tools-list tools-call-simple-text tools-call-image
    tools-call-audio tools-call-error tools-call-with-progress dns-rebinding-protection"""


def test_the_official_mcp_conformance_scenarios_for_tools_pass(
    local_platform, mcp_config, tmp_path
):
    for name, line in SCENARIO_TOOLS.items():
        source = local_platform.write(f"import funker\ndef handle(): {line}", name)
        local_platform.funker.ok("deploy", source, "--isolation=none")
    token = local_platform.funker.ok("mcp", "test_*", "--json").json["token"]

    class WithToken(http.server.BaseHTTPRequestHandler):
        """The scenarios can't send a token."""

        def do_POST(self):
            gateway = http.client.HTTPConnection(mcp_config["url"].split("/")[2])
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            gateway.request(
                self.command, "/mcp", body, {**self.headers, "Authorization": f"Bearer {token}"}
            )
            with contextlib.closing(gateway), gateway.getresponse() as response:
                self.send_response(response.status)
                self.send_header("content-type", response.headers.get("content-type", ""))
                self.end_headers()
                self.wfile.write(response.read())

        do_GET = do_DELETE = do_POST  # noqa: N815

    shutil.copytree(CLIENTS / "conformance", tmp_path, dirs_exist_ok=True)
    subprocess.run(["npm", "ci", "--no-audit"], cwd=tmp_path, check=True)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), WithToken) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        url = f"http://localhost:{proxy.server_port}/mcp"
        for scenario in SCENARIOS.split():
            command = ["npx", "conformance", "server", "--url", url, "--scenario", scenario]
            subprocess.run(command, cwd=tmp_path, check=True)
        proxy.shutdown()


@pytest.mark.parametrize("component", ["reconciler", "jobs"])
def test_a_known_tool_works_while_a_component_does_not_respond(
    local_platform, mcp_config, component
):
    params = {"name": "weather", "arguments": {"city": "Oslo"}}
    message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params})
    # One connection, so that both calls reach the same process of the gateway.
    connection = http.client.HTTPConnection(mcp_config["url"].split("/")[2], timeout=60)

    def call() -> str:
        connection.request(
            "POST", "/mcp", message, {"Authorization": f"Bearer {mcp_config['token']}"}
        )
        return connection.getresponse().read().decode()

    assert "degrees" in call()
    pid = local_platform.controller()[component]
    os.kill(pid, signal.SIGSTOP)
    try:
        time.sleep(CACHE_TTL_S + 0.1)
        assert "degrees" in call()
    finally:
        os.kill(pid, signal.SIGCONT)
        connection.close()
