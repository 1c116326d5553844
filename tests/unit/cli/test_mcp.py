"""The URL that `funker mcp` prints for a web app, against the in-memory backend."""

from __future__ import annotations

import json

import pytest

from funker.cli.commands import mcp
from funker.deploy.keys import NewKey
from funker.protocol.key_permissions import Key

HOST = "--http-host=shop.example.com"


@pytest.fixture(autouse=True)
def _gateway_and_key(fake_backend, monkeypatch):
    fake_backend.address = "127.0.0.1:8080"
    created = NewKey(key=Key("model-ada", "public"), file="", token="funker_token")
    monkeypatch.setattr(mcp, "new_key", lambda *_: created)  # this backend can't create keys


@pytest.mark.parametrize(
    ("deploy_options", "mcp_options", "url"),
    [
        ((), (), "http://127.0.0.1:8080/function/shop/mcp"),
        ((), ("--path", "/api/tools"), "http://127.0.0.1:8080/function/shop/api/tools"),
        ((HOST,), (), "http://shop.example.com:8080/mcp"),
        ((HOST, "--http-path=/ai"), (), "http://shop.example.com:8080/ai/mcp"),
        ((HOST, "--http-path=/mcp", "--keep-prefix"), (), "http://shop.example.com:8080/mcp"),
        ((HOST, "--description=Lists files."), (), "http://127.0.0.1:8080/mcp"),
    ],
)
def test_the_url_of_a_web_app_follows_its_route(
    run_cli, tmp_path, deploy_options, mcp_options, url
):
    (tmp_path / "handler.py").touch()
    server = ("--command", "sh -c 'exec python3 -m http.server $PORT'", "--port", "3000")
    code, _, err = run_cli("deploy", str(tmp_path), "shop", *server, *deploy_options)
    assert code == 0, err
    code, out, err = run_cli("mcp", "shop", *mcp_options, "--json")
    assert code == 0, err
    assert json.loads(out)["url"] == url
