"""A language model's client uses functions as tools."""

from __future__ import annotations

import contextlib
import http.client
import http.server
import json
import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tests.command_line import COMMAND_TIMEOUT
from tests.journeys.conftest import LocalHome
from tests.journeys.hosting import until_status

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
def told(local_home: LocalHome) -> dict:
    """What `funker mcp` says for all functions but `pay`."""
    local_home.funker.ok("up", env={"FUNKER_GATEWAY_PROCESSES": "2"})
    for name, code in FUNCTIONS.items():
        more = ("--tool", "reads") if name == "weather" else ()
        local_home.funker.ok("deploy", local_home.write(code, name), "--isolation=process", *more)
    return local_home.funker.ok("mcp", "weather", "mirror", "c*", "slow", "--json").json


@pytest.fixture(scope="module", params=["2", pytest.param("1", marks=pytest.mark.release)])
def client(request, tmp_path_factory) -> dict[str, str]:
    """The variables with which Python finds the official package."""
    place = tmp_path_factory.mktemp("mcp")
    pinned = CLIENTS / f"mcp-{request.param}.txt"
    install = ("pip", "install", "--quiet", "--target", place, "--requirements", pinned)
    subprocess.run([sys.executable, "-m", "uv", *install], check=True)
    return {**os.environ, "PYTHONPATH": str(place)}


def send(told: dict, method: str, id=1, headers=(), **params) -> http.client.HTTPConnection:
    """Send a message of an earlier client, over a new connection."""
    connection = http.client.HTTPConnection(told["url"].split("/")[2], timeout=60)
    message = {"jsonrpc": "2.0", "id": id, "method": method, "params": params}
    sent = {"Authorization": f"Bearer {told['token']}", **dict(headers)}
    connection.request("POST", "/mcp", json.dumps(message), sent)
    return connection


def answer(connection: http.client.HTTPConnection) -> tuple[int, str]:
    with contextlib.closing(connection), connection.getresponse() as response:
        return response.status, response.read().decode()


@pytest.mark.parametrize("way", ["http", "stdio"])
def test_the_official_client_lists_and_calls_tools(local_home, told, client, way):
    command = [sys.executable, "-P", CLIENT, way, json.dumps(told)]
    seen = json.loads(subprocess.check_output(command, env=client, timeout=COMMAND_TIMEOUT))
    tools = {each["name"]: each for each in seen["list"]["tools"]}
    assert {*tools} == {"weather", "mirror", "count", "slow"}
    assert tools["weather"]["description"] == "Tell the temperature."
    assert tools["weather"]["annotations"] == {"readOnlyHint": True}
    assert tools["weather"]["inputSchema"]["properties"] == {
        "city": {"type": "string", "description": "In English."},
        "unit": {"type": "string", "enum": ["C", "F"], "default": "C"},
    }
    assert seen["right"]["structuredContent"] == {"city": "Oslo", "degrees": 21}
    assert seen["wrong"]["isError"]
    assert seen["wrong"]["content"][0]["text"].splitlines()[:3] == [
        "city is missing",
        'unit has to be one of "C", "F"',
        "there is no day, only city, unit",
    ]
    picture = {"type": "image", "data": "iVBORw0KGgo=", "mimeType": "image/png"}
    assert seen["picture"]["content"] == [picture]
    assert (seen["progress"], seen["parts"]["content"][0]["text"]) == (["0", "1"], "01")
    assert f"mcp:{told['name']}" in local_home.funker.ok("calls", "weather").stdout


@pytest.mark.smoke
def test_a_key_neither_sees_nor_calls_other_functions(local_home, told):
    assert "Unknown tool: pay" in answer(send(told, "tools/call", name="pay"))[1]
    assert answer(send({**told, "token": "funker_wrong"}, "initialize"))[0] == 401
    assert answer(send(told, "tools/list", headers={"Origin": "https://example.com"}))[0] == 403
    assert local_home.ask("/mcp")[0] == 405
    paths = json.loads(local_home.ask("/openapi.json", token=told["token"])[1])["paths"]
    body = paths["/function/count"]["post"]["requestBody"]["content"]["application/json"]
    assert body["schema"]["properties"] == {"to": {"type": "integer"}}
    assert "/function/pay" not in paths
    assert "funker mcp count mirror" in local_home.funker("mcp").stderr


def test_a_long_call_shows_signs_of_life(told):
    call = {"name": "slow", "arguments": {"seconds": 6}, "_meta": {"progressToken": "a"}}
    _, events = answer(send(told, "tools/call", **call))
    assert events.index("slow is running") < events.index('"text": "done"')


def test_a_client_that_cancels_or_leaves_ends_the_call(local_home, told):
    """Each message has its own connection, so most pairs reach both gateway processes."""
    session = {"Mcp-Session-Id": "a"}
    for id in range(8):
        running = send(told, "tools/call", id, session, name="slow")
        until_status(local_home, "slow", lambda slow: slow.inflight == 1)
        if id:
            assert (
                answer(send(told, "notifications/cancelled", None, session, requestId=id))[0] == 202
            )
            assert "cancelled" in answer(running)[1]
        running.close()
        until_status(local_home, "slow", lambda slow: not slow.inflight)


def test_a_program_is_a_tool_if_the_deploy_describes_it(local_home, told):
    words = ("deploy", local_home.write("", "cat"), "--command", "cat")
    local_home.funker.ok(*words)
    assert "no tools: cat" in local_home.funker.ok("mcp", "cat").stderr
    local_home.funker.ok(*words, "--description", "Repeats.", "--parameter", "times: int = 3")
    result = json.loads(answer(send(told, "tools/call", name="cat", arguments={"times": 1}))[1])
    assert json.loads(result["result"]["content"][0]["text"]) == {"times": 1}
    local_home.funker.ok(*words, "--keep", "--tool", "off")
    assert '"cat"' not in answer(send(told, "tools/list"))[1]


#: The tools that the scenarios call.
OF_SCENARIOS = {
    "test_simple_text": "return 'This is a simple text response for testing.'",
    "test_image_content": "return b'\\x89PNG'",
    "test_audio_content": "return funker.Response(b'RIFF', headers={'content-type': 'audio/wav'})",
    "test_error_handling": "raise ValueError('This tool intentionally returns an error')",
    "test_tool_with_progress": "yield from 'abc'",
}
SCENARIOS = """server-initialize ping tools-list tools-call-simple-text tools-call-image
    tools-call-audio tools-call-error tools-call-with-progress dns-rebinding-protection"""


@pytest.mark.release
def test_the_official_scenarios_for_a_server_of_tools_pass(local_home, told, tmp_path):
    for name, line in OF_SCENARIOS.items():
        source = local_home.write(f"import funker\ndef handle(): {line}", name)
        local_home.funker.ok("deploy", source, "--isolation=none")
    token = local_home.funker.ok("mcp", "test_*", "--json").json["token"]

    class WithToken(http.server.BaseHTTPRequestHandler):
        """The scenarios can't send a token."""

        def do_POST(self):
            gateway = http.client.HTTPConnection(told["url"].split("/")[2])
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
