"""The first hour of a new user, with the commands of the docs."""

from __future__ import annotations

import json
import re

import pytest

from funker.protocol.call_record import CallRecord
from tests.backend_cases import on_both_backends
from tests.journeys.conftest import Platform
from tests.journeys.echo_app import EchoApp, continuous_requests
from tests.waiting import until

ADD = """
import os

def handle(x, y):
    return f"{os.environ.get('GREETING', '')}{x + y}"
"""


@pytest.mark.smoke
def test_a_deploy_and_an_update_change_only_what_they_name(platform: Platform) -> None:
    source = platform.write(ADD)
    options = (
        "--public",
        "--min",
        "0",
        "-e",
        "GREETING=hello ",
        "-e",
        "OTHER=1",
        "--timeout",
        "5s",
    )
    platform.funker.ok("deploy", *options, source)
    add_request = ("/function/add", json.dumps({"x": 1, "y": 2}), "application/json")
    assert platform.request(*add_request) == (200, "hello 3")

    kept = platform.funker.ok("deploy", "--replicas", "2", "-e", "OTHER=2", source)
    assert ", public. Call it" in kept.stderr
    assert platform.request(*add_request) == (200, "hello 3")
    add = platform.backend.find("add")
    assert (add.env, add.wanted) == ({"GREETING": "hello ", "OTHER": "2"}, 2)

    platform.funker.ok("update", "add", "--unset", "env=GREETING")
    assert platform.request(*add_request) == (200, "3")
    assert platform.funker.ok("update", "add", "--no-public", "--json").json["public"] is False
    assert platform.request(*add_request)[0] == 401
    platform.funker.ok("deploy", "--reset", "--public", source)
    assert platform.request(*add_request) == (200, "3")
    assert platform.backend.find("add").env == {}


@pytest.mark.smoke
def test_queries_forms_json_and_uploads_become_the_handler_s_arguments(platform: Platform) -> None:
    hello = 'def handle(name="world"): return f"Hello, {name}!"'
    shop = "def handle(title, photo): return [title, photo.name, len(photo)]"
    platform.funker.ok("deploy", "--public", platform.write(hello, "hello"))
    platform.funker.ok("deploy", "--public", platform.write(shop, "shop"))
    url = "/function/hello"
    assert platform.request(url) == (200, "Hello, world!")
    assert platform.request(f"{url}?name=Jos%C3%A9") == (200, "Hello, José!")
    assert platform.request(url, "name=Ada") == (200, "Hello, Ada!")
    assert platform.request(url, '\n {"name": "Ada"}') == (200, "Hello, Ada!")
    form = (
        '--x\r\nContent-Disposition: form-data; name="title"\r\n\r\nSunset\r\n--x\r\n'
        'Content-Disposition: form-data; name="photo"; filename="sun.jpg"\r\n\r\n12345\r\n--x--\r\n'
    )
    status, text = platform.request("/function/shop", form, "multipart/form-data; boundary=x")
    assert (status, json.loads(text)) == (200, ["Sunset", "sun.jpg", 5])


ORDER = """
import funker

def handle(net):
    price = funker.call("price", net=net)
    return [price, funker.submit("mail", text=f"you pay {price}").result(60)]
"""


@pytest.mark.smoke
def test_a_public_function_makes_nested_calls_and_waits_for_a_job(platform: Platform) -> None:
    functions = {
        "vat": ("def handle(net): return net * 19 // 100", "process"),
        "price": (
            "import funker\ndef handle(net): return net + funker.call('vat', net=net)",
            "process",
        ),
        "mail": ("def handle(text): return text.upper()", "container"),
        "order": (ORDER, "container"),
    }
    for name, (code, isolation) in functions.items():
        platform.funker.ok(
            "deploy", "--public", "--isolation", isolation, platform.write(code, name)
        )
    status, text = platform.request("/function/order", "net=100")
    assert (status, json.loads(text)) == (200, [119, "YOU PAY 119"])
    listed = {row["name"]: row for row in platform.funker.ok("ls", "--json").json}
    assert {listed[name]["recent"]["errors"] for name in functions} == {0}


@on_both_backends
@pytest.mark.promise("fail-closed")
@pytest.mark.smoke
def test_ls_shows_a_failing_version_and_a_version_that_cannot_load_never_serves(
    platform: Platform,
) -> None:
    platform.funker.ok("deploy", "--public", platform.write("def handle(): return 'good'", "page"))
    broken = platform.funker("deploy", "--public", platform.write("import nothing_like_it", "page"))
    assert (broken.code, "nothing_like_it" in broken.stderr) == (1, True)
    assert platform.request("/function/page") == (200, "good")
    platform.funker.ok("deploy", "--public", platform.write("def handle(): return {}['x']", "page"))
    for _ in range(3):
        assert platform.request("/function/page")[0] == 500
    # The call of the previous version may still count.
    pattern = r"(Every call fails|75 % fail)( since version \d)?: KeyError: 'x'"
    assert re.search(pattern, platform.funker.ok("ls").stdout)


@on_both_backends
@pytest.mark.promise("private")
@pytest.mark.smoke
def test_a_key_grants_access_to_one_function_until_it_is_removed(platform: Platform) -> None:
    for name in ("invoice", "salary"):
        platform.funker.ok("deploy", platform.write(f"def handle(): return '{name}'", name))
    assert platform.request("/function/invoice")[0] == 401
    key = platform.funker.ok("keys", "create", "ann", "--call", "invoice", "-o", "json").json
    assert platform.request("/function/invoice", token=key["token"]) == (200, "invoice")
    assert platform.request("/function/salary", token=key["token"])[0] == 403
    platform.funker.ok("keys", "rm", "ann")
    assert platform.request("/function/invoice", token=key["token"])[0] == 403


def test_each_function_gets_the_package_versions_of_its_own_requirements(
    platform: Platform,
) -> None:
    code = "import six\ndef handle(): return six.__version__"
    versions = {"old": "1.16.0", "new": "1.17.0"}
    for name, version in versions.items():
        source = platform.write(code, name, requirements_txt=f"six=={version}\n")
        platform.funker.ok("deploy", "--public", source)
    found = {name: platform.request(f"/function/{name}") for name in versions}
    assert found == {name: (200, version) for name, version in versions.items()}


@on_both_backends
@pytest.mark.promise("call")
@pytest.mark.promise("monitoring")
def test_a_call_returns_its_result_and_is_listed_with_its_latency_and_log(
    platform: Platform,
) -> None:
    code = "import time\ndef handle(item): print('baking', item); time.sleep(0.6); return 'done'"
    platform.funker.ok("deploy", platform.write(code, "bake"))
    assert platform.funker.ok("call", "bake", "item=bread").stdout == "done"
    (listed,) = until(lambda: platform.funker.ok("calls", "bake", "--json").json, "the record")
    call = CallRecord.from_json(listed)
    assert (call.outcome, call.took_ms > 500) == ("ok", True), call
    until(lambda: "baking bread" in platform.funker.ok("logs", "bake", "--call", call.id).stdout)


@on_both_backends
@pytest.mark.promise("languages")
def test_a_shell_script_is_a_function(platform: Platform) -> None:
    (source := platform.sources / "shout").mkdir()
    (source / "handler.sh").write_text("tr a-z A-Z\n")
    platform.funker.ok("deploy", source, "--isolation", "process")
    assert platform.funker.ok("call", "shout", "word=hi").json == {"WORD": "HI"}


@on_both_backends
@pytest.mark.promise("mcp")
def test_an_mcp_client_lists_and_calls_a_function_as_a_tool(platform: Platform) -> None:
    code = "def handle(city: str): return {'city': city, 'degrees': 21}"
    platform.funker.ok("deploy", platform.write(code, "weather"), "--isolation", "process")
    access = platform.funker.ok("mcp", "weather", "--json").json

    def mcp_request(method: str, **params: object):
        message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        status, text = platform.request("/mcp", message, "application/json", token=access["token"])
        return status == 200 and json.loads(text.splitlines()[-1].removeprefix("data: "))["result"]

    (tool,) = until(lambda: mcp_request("tools/list"), "the tools")["tools"]
    assert (tool["name"], tool["inputSchema"]["required"]) == ("weather", ["city"])
    result = mcp_request("tools/call", name="weather", arguments={"city": "Oslo"})
    assert result["structuredContent"] == {"city": "Oslo", "degrees": 21}
    platform.funker.ok("keys", "rm", access["name"])


@on_both_backends
@pytest.mark.promise("scale-to-zero")
def test_an_idle_web_app_scales_to_zero_and_a_request_wakes_it(platform: Platform) -> None:
    app = EchoApp(platform, "wiki")
    app.deploy("--public", "--min", "0", "--idle", "1s")

    def is_asleep() -> bool:
        function = platform.backend.find(app.name)
        return not (function.wanted or function.running)

    until(is_asleep, "the app's sleep")
    starts = len(app.events())
    assert app.echo()["version"] == "1"
    assert len(app.events()) > starts


@on_both_backends
@pytest.mark.promise("zero-downtime")
def test_a_deploy_of_a_web_app_under_load_loses_no_request(platform: Platform) -> None:
    app = EchoApp(platform, "store")
    app.deploy("--public")
    with continuous_requests(app):
        app.deploy("--public", "-e", "VERSION=2")
        assert app.echo()["version"] == "2"


BAKERY = """
name: bakery
functions:
  oven: {source: oven, public: true, isolation: process, env: {SCHEMA: production}}
environments:
  preview:
    functions: {oven: {env: {SCHEMA: "bakery_${FUNKER_PREVIEW}"}}}
"""


@on_both_backends
@pytest.mark.promise("projects")
@pytest.mark.promise("previews")
def test_a_project_s_preview_has_its_own_url_and_settings_until_it_is_removed(
    platform: Platform,
) -> None:
    platform.write("import os\ndef handle(): return os.environ['SCHEMA']", "oven")
    (file := platform.sources / "bakery.yaml").write_text(BAKERY)
    platform.funker.ok("deploy", "--file", file)
    platform.funker.ok("deploy", "--file", file, "--environment", "preview/42")
    assert platform.request("/function/oven-42") == (200, "bakery_42")
    assert platform.backend.find("oven-42").spec.scale.min == 0

    platform.funker.ok("rm", "-y", "--environment", "bakery/preview/42")
    assert "oven-42" not in platform.backend.deployed()
    assert platform.request("/function/oven") == (200, "production")
