"""Measures how long a service without tasks takes to respond, and prints the milliseconds.

    wake_up.py request PROXY HOST     one request through a proxy
    wake_up.py scale SERVICE PORT     scales it to 1, and probes the address of its task

`scale` needs the engine's socket, and NET_ADMIN. It makes the same API call as `docker service
scale`, and doesn't count the start of that command.
"""

from __future__ import annotations

import http.client
import json
import socket
import subprocess
import sys
import time
from typing import Any
from urllib.parse import urlencode

ENGINE_SOCKET = "/var/run/docker.sock"
TIMEOUT_S = 60.0
#: Linux repeats an unanswered ARP request or a lost SYN only after a second. So the ARP timer is
#: set to this interval, and each probe is a new connection with this timeout.
PROBE_INTERVAL_MS = 10
#: The swarm assigns the address long before it starts the container, so this interval adds nothing.
TASK_POLL_INTERVAL_S = 0.05


def request(proxy: str, host: str) -> float:
    connection = http.client.HTTPConnection(proxy, timeout=TIMEOUT_S)
    connection.connect()
    started_at = time.monotonic()
    get(connection, host)
    return time.monotonic() - started_at


def scale(name: str, port: str) -> float:
    timer = f"ip ntable change name arp_cache dev eth0 retrans {PROBE_INTERVAL_MS}"
    subprocess.run(timer.split(), check=True)
    service = call_engine("GET", f"/services/{name}")
    spec = {**service["Spec"], "Mode": {"Replicated": {"Replicas": 1}}}
    started_at = time.monotonic()
    call_engine("POST", f"/services/{name}/update?version={service['Version']['Index']}", spec)
    deadline = started_at + TIMEOUT_S
    get(connect(task_address(name, deadline), int(port), deadline), name)
    return time.monotonic() - started_at


def task_address(service: str, deadline: float) -> str:
    filters = json.dumps({"service": [service], "desired-state": ["running"]})
    while time.monotonic() < deadline:
        time.sleep(TASK_POLL_INTERVAL_S)
        for task in call_engine("GET", f"/tasks?{urlencode({'filters': filters})}"):
            for attachment in task.get("NetworksAttachments") or []:
                for address in attachment.get("Addresses") or []:
                    return str(address).partition("/")[0]
    sys.exit(f"{service} has no task with an address")


def connect(address: str, port: int, deadline: float) -> http.client.HTTPConnection:
    interval_s = PROBE_INTERVAL_MS / 1000
    connection = http.client.HTTPConnection(address, port)
    while (now := time.monotonic()) < deadline:
        try:
            connection.sock = socket.create_connection((address, port), interval_s)
        except OSError:
            time.sleep(max(0, now + interval_s - time.monotonic()))
        else:
            connection.sock.settimeout(TIMEOUT_S)
            return connection
    sys.exit(f"{address}:{port} accepts no connection")


def get(connection: http.client.HTTPConnection, host: str) -> None:
    connection.request("GET", "/", headers={"host": host})
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        sys.exit(f"{host} returned status {response.status}: {body!r}")


def call_engine(method: str, path: str, body: object = None) -> Any:
    connection = http.client.HTTPConnection("docker")
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.connect(ENGINE_SOCKET)
        content = None if body is None else json.dumps(body)
        connection.request(method, path, content, {"content-type": "application/json"})
        response = connection.getresponse()
        reply = json.load(response)
    if response.status != 200:
        sys.exit(f"{method} {path}: {reply}")
    return reply


if __name__ == "__main__":
    measure = {"request": request, "scale": scale}[sys.argv[1]]
    print(json.dumps(measure(*sys.argv[2:]) * 1000))
