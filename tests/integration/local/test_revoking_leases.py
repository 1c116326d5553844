"""Removing a key ends its leases before the command returns."""

from __future__ import annotations

import contextlib
import http.client
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.deploy.keys import create_key
from tests.integration.gateway.conftest import WEB_SERVER
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

CLIENTS = 8


@pytest.mark.parametrize("kind", ["function", "web app"])
def test_no_request_succeeds_after_the_removal_of_its_key(machine, kind):
    port = free_port()
    machine.backend.up({"FUNKER_HTTP": f"127.0.0.1:{port}", "FUNKER_GATEWAY_PROCESSES": "1"})
    source = machine.write("def handle():\n    return 1", server_py=WEB_SERVER)
    as_app = ["--port", "8000", "--command", json.dumps(["python3", "server.py"])]
    options = as_app if kind == "web app" else ["--isolation", "none"]
    machine.funker.ok("deploy", str(source), "add", *options)
    token = create_key(machine.backend, "shop", call=["add"], serve=[]).token
    is_removed = threading.Event()

    def first_status_after_removal():
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_TIMEOUT_S)
        with contextlib.closing(connection):
            while True:
                is_after = is_removed.is_set()
                connection.request(
                    "GET", "/function/add/", None, {"authorization": f"Bearer {token}"}
                )
                response = connection.getresponse()
                if is_after:
                    return response.status
                try:
                    response.read()
                except http.client.IncompleteRead:  # the removal aborts a response in progress
                    connection.close()

    def leased_requests():
        with machine.backend.controller() as router:
            status = router.functions()["add"]
        return status.calls if kind == "web app" else status.leased

    with ThreadPoolExecutor(CLIENTS) as threads:
        try:
            clients = [threads.submit(first_status_after_removal) for _ in range(CLIENTS)]
            until(leased_requests)
            machine.funker.ok("keys", "rm", "shop")
        finally:
            is_removed.set()

    assert [client.result() for client in clients] == [403] * CLIENTS
