"""A public generator makes a working client from `/openapi.json`."""

import importlib
import json
import os
import re
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest

from funker.gateway.api.openapi.document import Function, document
from funker.spec.signature import LABEL, Signature
from funker_runtime.sdk.validation.typed_parameters import TypedParameters
from tests.docs import pages

TOOLS = Path(__file__).parent / "typed_tools"
GUIDE = (pages.ROOT / "docs/guides/http.md").read_text("utf-8")
EXAMPLE = GUIDE.partition("## OpenAPI")[2]
HANDLER, PROGRAM = re.findall(r"```python.*?\n(.*?)```", EXAMPLE, re.DOTALL)
PRIVATE = {
    "orders": """
        import datetime, funker
        from pydantic import BaseModel

        class Order(BaseModel):
            sku: str
            due: datetime.date | None
            tags: list[str] = []

        @funker.typed
        def handle(order: Order) -> list[Order]:
            return [order]
    """,
    "reverse": """
        import funker

        @funker.typed
        def handle(data: bytes) -> bytes:
            return data[::-1]
    """,
    "greet": "def handle(name: str, times: int = 1): return f'hi {name}' * times",
}
USE_PRIVATE = """
import datetime, sys
from funker_client import AuthenticatedClient, Client
from funker_client.api.default import greet_get, orders, orders_get, reverse
from funker_client.models import Error, Order
from funker_client.types import File

url, token = sys.argv[1:]
client = AuthenticatedClient(url, token)
order = Order(sku="1.10", due=None, tags=["a"])
assert [item.to_dict() for item in orders.sync(client=client, body=order)] == [order.to_dict()]
day = datetime.date(2030, 1, 2)
(found,) = orders_get.sync(client=client, sku="1.10", due=day, tags=["a"])
assert (found.sku, found.due, found.tags) == ("1.10", day, ["a"])
assert reverse.sync(client=client, body=File(b"\\0\\xff")).payload.read() == b"\\xff\\0"
assert greet_get.sync(client=client, name="007") == "hi 007"
invalid = orders.sync_detailed(client=client, body=Order(sku=1, due=None))
assert (invalid.status_code, invalid.parsed.error) == (400, "bad_request")
refused = orders.sync_detailed(client=Client(url), body=order)
assert (refused.status_code, type(refused.parsed)) == (401, Error)
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """Runs Python with the generator's packages, and returns its output."""
    packages = tmp_path_factory.mktemp("generator")
    pinned = TOOLS / "openapi-python-client.txt"
    install = ("pip", "install", "--quiet", "--target", packages, "--requirements", pinned)
    subprocess.run([sys.executable, "-m", "uv", *install], check=True)
    env = {**os.environ, "PYTHONPATH": str(packages)}

    def run(directory, *arguments):
        command = [sys.executable, *arguments]
        done = subprocess.run(
            command, cwd=directory, env=env, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


@pytest.fixture(scope="module")
def token(local_platform):
    for name, code in {"scans": HANDLER, "secret": "def handle(): ...", **PRIVATE}.items():
        options = {"scans": ["--public"], "greet": ["--tool=off"]}.get(name, [])
        local_platform.funker.ok(
            "deploy", local_platform.write(code, name), "--isolation=none", *options
        )
    grants = [f"--call={name}" for name in PRIVATE]
    return local_platform.funker.ok("keys", "create", "app", *grants, "--json").json["token"]


def fetch(platform, token=""):
    status, text = platform.request("/openapi.json", token=token)
    assert status == 200
    return json.loads(text)


def generate(python, directory, spec):
    (directory / "openapi.json").write_text(json.dumps(spec))
    (directory / "config.json").write_text('{"post_hooks": []}')  # they only format the code
    options = ("--path=openapi.json", "--config=config.json", "--meta=none", "--fail-on-warning")
    python(directory, "-m", "openapi_python_client", "generate", *options)


def functions_in(spec):
    return {path[10:] for path in spec["paths"] if re.fullmatch(r"/function/\w+", path)}


def test_the_document_lists_only_the_functions_that_the_client_may_call(local_platform, token):
    for invalid_token in ("", "funker_unknown"):
        spec = fetch(local_platform, invalid_token)
        assert functions_in(spec) == {"scans"}
        platform_schemas = document(())["components"]["schemas"]
        assert spec["components"]["schemas"].keys() - platform_schemas == {"Scan"}
    spec = fetch(local_platform, token)
    assert functions_in(spec) == {"scans", *PRIVATE}
    assert spec["servers"] == [{"url": local_platform.url}]


def test_a_hint_names_no_function_that_the_client_may_not_call(local_platform, token):
    def hint(name, token=""):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        request = urllib.request.Request(f"{local_platform.url}/function/{name}x", headers=headers)
        with pytest.raises(urllib.error.HTTPError) as caught:
            urllib.request.urlopen(request)
        with caught.value as response:
            return json.load(response)["hint"]

    private = min(PRIVATE)
    assert hint("scans") == "did you mean 'scans'?"
    assert private not in hint(private)
    assert hint(private, token) == f"did you mean {private!r}?"


def test_the_url_of_the_server_is_that_of_a_trusted_proxy(local_platform):
    headers = {"X-Forwarded-Host": "example.com", "X-Forwarded-Proto": "https"}
    request = urllib.request.Request(f"{local_platform.url}/openapi.json", headers=headers)
    with urllib.request.urlopen(request) as response:
        assert json.load(response)["servers"] == [{"url": "https://example.com"}]


def test_the_guides_client_uploads_a_file_and_gets_a_model_and_a_404(
    local_platform, token, python, tmp_path
):
    generate(python, tmp_path, fetch(local_platform))
    program = PROGRAM.replace("http://127.0.0.1:8080", local_platform.url) + (
        "print(type(scans.sync(client=client, body=ScansBody('ada', file))).__name__)\n"
        "print(int(scans.sync_detailed(client=client, body=ScansBody('bob', file)).status_code))"
    )
    printed = python(tmp_path, "-c", program).splitlines()
    assert printed == [*pages.Run(0, PROGRAM).output.splitlines(), "Scan", "404"]


def test_a_client_with_a_token_sends_models_queries_and_bytes(
    local_platform, token, python, tmp_path
):
    generate(python, tmp_path, fetch(local_platform, token))
    python(tmp_path, "-c", USE_PRIVATE, local_platform.url, token)


def test_the_generator_understands_each_style_of_handler(python, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(TOOLS)
    handlers = importlib.import_module("tools").CASES
    functions = [
        Function(handler.__name__, label_of(handler), is_public=False) for handler in handlers
    ]
    del sys.modules["tools"], sys.modules["shop_models"]
    generate(python, tmp_path, document(functions))
    modules = ", ".join(handler.__name__ for handler in handlers)
    python(tmp_path, "-c", f"from funker_client.api.default import {modules}")


def label_of(handler):
    schema = TypedParameters(handler).schema
    return Signature(handler.__doc__ or "", (), is_typed=True, schema=schema).label()[LABEL]
