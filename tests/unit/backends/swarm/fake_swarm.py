"""A fake two-node swarm for unit tests: the engine's service and task API, served in-process.

The tasks of a swarm job complete immediately, and all other tasks keep running. Tests can override
the task state and error for each node.
"""

from __future__ import annotations

import copy
import io
import itertools
import json
import re
from collections.abc import Callable, Iterator, Mapping
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

import docker
import requests

from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import Endpoint
from funker.backends.swarm.services.service_reader import networks_of

API = "1.51"
CREATED = "2026-01-31T12:00:00.123456789Z"
NODES = [
    {
        "ID": f"node-{number}",
        "Version": {"Index": 1},
        "Spec": {"Availability": "active", "Role": "manager", "Labels": {}},
        "Status": {"State": "ready", "Addr": f"192.0.2.{number}"},
        "Description": {
            "Hostname": hostname,
            "Platform": {"OS": "linux", "Architecture": "x86_64"},
            "Resources": {"NanoCPUs": 2 * 10**9, "MemoryBytes": 2**32},
            "Engine": {"EngineVersion": "28.5.2"},
        },
    }
    for number, hostname in enumerate(("one", "two"), 1)
]


class FakeSwarm:
    """Stores services and configs. `engine` is a connection to the first node."""

    def __init__(self) -> None:
        #: The services and configs by ID, as the API shows them.
        self.services: dict[str, dict[str, Any]] = {}
        self.configs: dict[str, dict[str, Any]] = {}
        self.nodes: list[dict[str, Any]] = copy.deepcopy(NODES)
        self.networks: list[dict[str, Any]] = []
        #: Whether a container that is no task keeps the networks from being removed.
        self.are_networks_in_use = False
        #: Objects that clients can only read. The images are by ID.
        self.secrets: list[dict[str, Any]] = []
        self.volumes: list[dict[str, Any]] = []
        self.images: dict[str, dict[str, Any]] = {}
        #: What clients have created and removed, in order. A created service is JSON.
        self.changes: list[Any] = []
        #: The state and the error of all tasks on a node, by the node's ID.
        self.task_overrides: dict[str, tuple[str, str]] = {}
        #: The line that each task prints.
        self.output = ""
        #: The line that the tasks on a node print instead, by the node's ID.
        self.output_by_node: dict[str, str] = {}
        self._numbers = itertools.count(1)
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _handler_class(self.handle_request))
        # `close` waits for the next poll, which is after 0.5 s by default.
        Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.02}).start()
        address = f"tcp://127.0.0.1:{self._server.server_port}"
        self.engine = _DirectEngine(address, self.handle_request)

    def close(self) -> None:
        self.engine.close()
        self._server.shutdown()
        self._server.server_close()

    def add(self, spec: Mapping[str, Any]) -> None:
        """Store a service that another command has created."""
        identity = f"service-{next(self._numbers)}"
        self.services[identity] = {
            "ID": identity,
            "Version": {"Index": 1},
            "CreatedAt": CREATED,
            "UpdatedAt": CREATED,
            "Spec": dict(spec),
        }

    def handle_request(self, method: str, path: str, filters: Mapping[str, Any], body):
        """Return JSON, bytes, or an error or its status. None means 404."""
        match method, path.strip("/").split("/"):
            case "GET", ["version"]:
                return {"ApiVersion": API}
            case "GET", ["info"]:
                manager = {"LocalNodeState": "active", "ControlAvailable": True}
                swarm = {"NodeID": NODES[0]["ID"], **manager}
                return {"Name": "one", "Swarm": swarm, "LoggingDriver": "local"}
            case "GET", ["networks"]:
                return self.networks
            case "POST", ["networks", "create"]:
                self.networks.append({"Id": f"network-{next(self._numbers)}", **body})
                return self.networks[-1]
            case "DELETE", ["networks", identity]:
                if self.are_networks_in_use or any(
                    identity in networks_of(item["Spec"]) for item in self.services.values()
                ):
                    return HTTPStatus.BAD_REQUEST
                self.networks = [network for network in self.networks if network["Id"] != identity]
                return b""
            case "GET", ["secrets"]:
                return [item for item in self.secrets if _matches_filters(item, filters)]
            case "GET", ["secrets", identity]:
                return next(item for item in self.secrets if item["ID"] == identity)
            case "POST", ["secrets", identity, "update"]:
                next(item for item in self.secrets if item["ID"] == identity)["Spec"] = body
                return b""
            case "GET", ["images", identity, "json"]:
                return self.images.get(identity)
            case "GET", ["volumes"]:
                return {"Volumes": self.volumes}
            case "GET", ["nodes"]:
                return self.nodes
            case "GET", ["nodes", identity]:
                return next(node for node in self.nodes if node["ID"] == identity)
            case "POST", ["nodes", identity, "update"]:
                next(node for node in self.nodes if node["ID"] == identity)["Spec"] = body
                return b""
            case "GET", ["services"]:
                return [item for item in self.services.values() if _matches_filters(item, filters)]
            case "GET", ["services", name]:
                return self._find(name)
            case "GET", ["services", name, "logs"]:
                return b"".join(self._log_frames(name))
            case "POST", ["services", "create"]:
                self.changes.append(body)
                self.add(body)
                return {"ID": next(reversed(self.services))}
            case "POST", ["services", name, "update"] if (service := self._find(name)) is not None:
                if filters["version"] != [str(service["Version"]["Index"])]:
                    return ValueError("update out of sequence")
                service["PreviousSpec"], service["Spec"] = service["Spec"], body
                return {}
            case "DELETE", ["services", name] if (service := self._find(name)) is not None:
                self.changes.append(f"removed {service['Spec']['Name']}")
                del self.services[service["ID"]]
                return b""
            case "GET", ["tasks"]:
                services = [self._find(name) for name in filters.get("service", ())]
                services = services if filters.keys() - {"name"} else [*self.services.values()]
                if None in services:
                    return None
                return [task for item in services if item for task in self._tasks(item)]
            case "GET", ["tasks", identity]:
                tasks = (task for item in self.services.values() for task in self._tasks(item))
                return next((task for task in tasks if task["ID"] == identity), None)
            case "GET", ["configs"]:
                return [item for item in self.configs.values() if _matches_filters(item, filters)]
            case "POST", ["configs", "create"]:
                if body["Name"] in {config["Spec"]["Name"] for config in self.configs.values()}:
                    return HTTPStatus.CONFLICT
                number = next(self._numbers)
                identity = f"config-{number}"
                self.configs[identity] = {
                    "ID": identity,
                    "Version": {"Index": number},
                    "CreatedAt": CREATED,
                    "Spec": body,
                }
                return {"ID": identity}
            case "DELETE", ["configs", identity] if identity in self.configs:
                del self.configs[identity]
                return b""
        return None

    def _find(self, name: str) -> dict[str, Any] | None:
        matches = (s for s in self.services.values() if name in (s["ID"], s["Spec"]["Name"]))
        return next(matches, None)

    def _tasks(self, service: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
        spec = service["Spec"]
        placement = spec["TaskTemplate"].get("Placement") or {}
        text = " ".join(placement.get("Constraints") or [])
        required_nodes, excluded_nodes = (
            re.findall(r"node\.id==(\S+)", text),
            re.findall(r"node\.id!=(\S+)", text),
        )
        nodes = [node["ID"] for node in NODES if node["ID"] not in excluded_nodes]
        nodes = [node for node in nodes if node in (required_nodes or nodes)]
        replicated = spec["Mode"].get("Replicated")
        for slot, node in enumerate(nodes[: replicated["Replicas"]] if replicated else nodes, 1):
            default_status = ("complete" if "GlobalJob" in spec["Mode"] else "running", "")
            state, problem = self.task_overrides.get(node, default_status)
            yield {
                "ID": f"task-{service['ID']}-{node}",
                "ServiceID": service["ID"],
                "NodeID": node,
                "Slot": slot if replicated else None,
                "CreatedAt": CREATED,
                "DesiredState": "running",
                "Spec": spec["TaskTemplate"],
                "Version": {"Index": 1},
                "NetworksAttachments": [
                    {"Network": {"Spec": {"Name": name}}, "Addresses": [f"10.0.0.{slot}/24"]}
                    for name in networks_of(spec)
                ],
                "Status": {"State": state, "Err": problem, "Timestamp": CREATED},
            }

    def _log_frames(self, name: str) -> Iterator[bytes]:
        service = self._find(name)
        assert service is not None
        for task in self._tasks(service):
            ids = {"node": task["NodeID"], "task": task["ID"]}
            details = ",".join(f"com.docker.swarm.{name}.id={id}" for name, id in ids.items())
            output = self.output_by_node.get(task["NodeID"], self.output)
            line = f"{CREATED} {details} {output}\n".encode()
            yield bytes([1, 0, 0, 0]) + len(line).to_bytes(4, "big") + line


def _matches_filters(item: Mapping[str, Any], filters: Mapping[str, Any]) -> bool:
    """Return whether an item has the name prefix and the label."""
    names, labels = filters.get("name", [""]), filters.get("label", [""])
    item_labels = {**(item["Spec"].get("Labels") or {})}
    pairs = {*item_labels, *(f"{name}={value}" for name, value in item_labels.items()), ""}
    return item["Spec"]["Name"].startswith(tuple(names)) and bool(pairs & {*labels})


def _respond(
    handle_request: Callable[..., Any], method: str, target: str, body: bytes | str | None
) -> tuple[HTTPStatus, bytes]:
    url = urlsplit(target)
    query = parse_qs(url.query)
    filters = json.loads(query["filters"][0]) if "filters" in query else query
    path = unquote(url.path).removeprefix(f"/v{API}")
    result = handle_request(method, path, filters, json.loads(body or "null"))
    status = HTTPStatus.OK
    if result is None or isinstance(result, HTTPStatus):
        status = result or HTTPStatus.NOT_FOUND
        is_image = status == HTTPStatus.NOT_FOUND and path.startswith("/images/")
        result = {"message": "No such image" if is_image else status.phrase}
    elif isinstance(result, ValueError):
        status, result = HTTPStatus.INTERNAL_SERVER_ERROR, {"message": str(result)}
    return status, result if isinstance(result, bytes) else json.dumps(result).encode()


class _DirectEngine(Engine):
    """Passes docker-py's requests to the fake without a socket, which is several times as fast.

    Streams still use the server, because docker-py reads them from the socket.
    """

    def __init__(self, address: str, handle_request: Callable[..., Any]) -> None:
        super().__init__(Endpoint(address))
        self._handle_request = handle_request

    def _create_client(self) -> docker.DockerClient:
        client = super()._create_client()
        client.api.trust_env = False  # looking for a proxy takes longer than a request
        send_to_server = client.api.send

        def send(request: requests.PreparedRequest, **options) -> requests.Response:
            if options.get("stream") or "/logs" in request.path_url:
                return send_to_server(request, **options)
            status, body = _respond(self._handle_request, request.method, request.url, request.body)
            response = requests.Response()
            response.status_code, response.reason = status.value, status.phrase
            response.request, response.url, response.raw = request, request.url, io.BytesIO(body)
            return requests.hooks.dispatch_hook("response", request.hooks, response)

        client.api.send = send
        return client


def _handler_class(handle_request: Callable[..., Any]) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True  # or each response takes 40 ms

        def do_GET(self) -> None:
            request_body = self.rfile.read(int(self.headers.get("content-length") or 0))
            status, body = _respond(handle_request, self.command, self.path, request_body)
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            self.do_GET()

        def do_DELETE(self) -> None:
            self.do_GET()

        def log_message(self, *_: object) -> None:
            """Suppress the access log."""

    return Handler
