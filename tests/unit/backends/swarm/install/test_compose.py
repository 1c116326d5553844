"""The controller's stack files give the same service specs as `docker stack deploy`."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import Any

import pytest

from funker import packaged
from funker.backends.swarm.install import compose
from funker.backends.swarm.install.compose import ResourceIds
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.protocol.defaults import PROXY_PORT
from funker.protocol.errors import FunkerError
from funker.spec import SpecError

ROOT = Path(__file__).resolve().parents[5]
IDS = ResourceIds(
    networks={
        "funker": "net1",
        "funker-previews": "net3",
        "funker-private": "net4",
        "funker-staging": "net5",
    },
    secrets={
        "funker-router-key": "secret1",
        "funker-client-key": "secret2",
        "funker-gateway-key": "secret3",
        "funker-store": "secret4",
        "funker-caddy-key": "secret5",
        "funker-anchor-key": "secret6",
    },
)
FILES = ("compose.yaml", "compose.publish.yaml", "compose.http.yaml", "compose.postgresql.yaml")
#: The in-memory volume with the dispatch log, which the next router reads.
DISPATCH_LOG_MOUNT = {
    "Type": "volume",
    "Source": "funker_handouts",
    "Target": "/run/funker-handouts",
    "VolumeOptions": {
        "Labels": {"com.docker.stack.namespace": "funker"},
        "DriverConfig": {
            "Options": {
                "type": "tmpfs",
                "device": "tmpfs",
                "o": "size=64m,mode=0700,uid=10001,gid=10001",
            }
        },
    },
}


def load(*names: str, **variables: str) -> dict[str, Any]:
    return compose.load([packaged.text(name) for name in names], variables)


def specs(*names: str, **variables: str) -> dict[str, dict[str, Any]]:
    services = compose.service_specs(load(*names, **variables), "funker", IDS)
    return {spec["Name"]: spec for spec in services}


def test_the_router_spec_equals_that_of_docker_stack_deploy() -> None:
    assert specs("compose.yaml", FUNKER_IMAGE="sha256:abc")["funker_router"] == {
        "Name": "funker_router",
        "Labels": {
            "com.docker.stack.namespace": "funker",
            "com.docker.stack.image": "sha256:abc",
        },
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "sha256:abc",
                "Labels": {"com.docker.stack.namespace": "funker", "funker.control": "router"},
                "Command": ["python3", "-m", "funker.router"],
                "Env": [
                    "FUNKER_ANCHORS=funker-anchor:5573",
                    "FUNKER_ANCHOR_KEY_FILE=/run/secrets/funker-anchor-key",
                    "FUNKER_HANDOUTS=/run/funker-handouts",
                    "FUNKER_LOG=",
                    "FUNKER_LOG_LEVEL=",
                    "FUNKER_MAX_BODY=",
                    "FUNKER_QUEUE_BYTES=",
                    "FUNKER_QUEUE_LIMIT=",
                    "FUNKER_ROUTERS=1",
                ],
                "User": "10001:10001",
                "Init": True,
                "ReadOnly": True,
                "CapabilityDrop": ["ALL"],
                "Privileges": {
                    "CredentialSpec": None,
                    "NoNewPrivileges": False,
                    "SELinuxContext": None,
                },
                "StopGracePeriod": 3_000_000_000,
                "Secrets": [
                    {
                        "SecretID": IDS.secrets[name],
                        "SecretName": name,
                        "File": {"Name": name, "UID": "0", "GID": "0", "Mode": 0o444},
                    }
                    for name in ("funker-anchor-key", "funker-router-key")
                ],
                "Mounts": [DISPATCH_LOG_MOUNT],
            },
            "Resources": {"Limits": {"MemoryBytes": 2 * 1024**3}},
            "RestartPolicy": {"Condition": "any", "Delay": 0},
            "Placement": {
                "Constraints": ["node.platform.os==linux", "node.labels.funker.avoid.router!=true"],
                "MaxReplicas": 1,
            },
            "Networks": [
                {"Target": network, "Aliases": ["funker-router", "router"]}
                for network in ("net1", "net3", "net4", "net5")
            ],
            "LogDriver": {"Name": "json-file", "Options": {"max-size": "10m", "max-file": "3"}},
        },
        "Mode": {"Replicated": {"Replicas": 1}},
        "UpdateConfig": {"Parallelism": 1, "FailureAction": "continue", "Order": "stop-first"},
        "EndpointSpec": {"Mode": "dnsrr"},
    }


@pytest.mark.parametrize(
    "files", [("compose.yaml", "compose.https.yaml"), ("compose.registry.yaml",)]
)
def test_all_components_have_the_functions_log_limit_or_none_has(files: tuple[str, ...]) -> None:
    stack = load(*files)
    for variant, driver in ((stack, LOG_DRIVER), (compose.without_logging(stack), None)):
        for spec in compose.specs_by_component(variant, "funker").values():
            assert spec["TaskTemplate"].get("LogDriver") == driver


def test_the_reconciler_alone_has_the_docker_socket_and_is_on_a_manager() -> None:
    services = specs("compose.yaml", FUNKER_DOCKER_SOCKET="/run/other.sock")
    mounts = {name: _container(spec).get("Mounts") for name, spec in services.items()}
    assert mounts == {
        "funker_router": [DISPATCH_LOG_MOUNT],
        "funker_reconciler": [
            {"Type": "bind", "Source": "/run/other.sock", "Target": "/var/run/docker.sock"}
        ],
        "funker_jobs": [
            {
                "Type": "volume",
                "Source": "funker_jobs",
                "Target": "/var/lib/funker",
                "VolumeOptions": {"Labels": {"com.docker.stack.namespace": "funker"}},
            }
        ],
        "funker_gateway": None,
        "funker_anchor": [
            DISPATCH_LOG_MOUNT,
            {
                "Type": "bind",
                "Source": "/sys/fs/cgroup",
                "Target": "/host/cgroup",
                "ReadOnly": True,
            },
        ],
    }
    placement = services["funker_reconciler"]["TaskTemplate"]["Placement"]
    assert placement["Constraints"] == ["node.role==manager", "node.platform.os==linux"]


def test_each_component_has_only_its_own_key() -> None:
    secrets = {
        name: [secret["SecretName"] for secret in _container(spec)["Secrets"]]
        for name, spec in specs("compose.yaml").items()
    }
    assert secrets == {
        "funker_router": ["funker-anchor-key", "funker-router-key"],
        "funker_reconciler": ["funker-router-key"],
        "funker_jobs": ["funker-router-key"],
        "funker_gateway": ["funker-gateway-key"],
        "funker_anchor": ["funker-anchor-key", "funker-client-key"],
    }


def test_the_anchor_is_on_every_node() -> None:
    assert specs("compose.yaml")["funker_anchor"]["Mode"] == {"Global": {}}


def test_nothing_is_published_without_the_other_files() -> None:
    assert all("Ports" not in spec["EndpointSpec"] for spec in specs("compose.yaml").values())


def test_the_other_files_publish_router_and_gateway_on_their_nodes() -> None:
    services = specs(*FILES, FUNKER_PUBLISH="7000", FUNKER_HTTP="80")
    for name, inside, outside in (("router", 5571, 7000), ("gateway", 8080, 80)):
        port = {"Protocol": "tcp", "TargetPort": inside, "PublishedPort": outside}
        assert services.pop(f"funker_{name}")["EndpointSpec"] == {
            "Mode": "dnsrr",
            "Ports": [{**port, "PublishMode": "host"}],
        }
    assert all("Ports" not in spec["EndpointSpec"] for spec in services.values())


def test_jobs_in_postgresql_get_the_url_as_a_secret_and_can_have_several_processes() -> None:
    services = specs("compose.yaml", "compose.postgresql.yaml", FUNKER_JOBS_REPLICAS="3")
    jobs = services["funker_jobs"]
    assert "FUNKER_STORE_FILE=/run/secrets/funker-store" in _container(jobs)["Env"]
    names = [secret["SecretName"] for secret in _container(jobs)["Secrets"]]
    assert names == ["funker-router-key", "funker-store"]
    assert jobs["Mode"] == {"Replicated": {"Replicas": 3}}


def test_a_placement_moves_all_components_except_the_job_service() -> None:
    services = specs("compose.yaml", FUNKER_PLACEMENT="node.id==abc")
    jobs = services.pop("funker_jobs")["TaskTemplate"]["Placement"]["Constraints"]
    assert jobs == ["node.platform.os==linux", "node.labels.funker.jobs==here"]
    for spec in services.values():
        assert "node.id==abc" in spec["TaskTemplate"]["Placement"]["Constraints"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("${A}", "1"),
        ("${A:-2}", "1"),
        ("${B:-2}", "2"),
        ("${EMPTY:-2}", "2"),
        ("${B:-}", ""),
        ("x${A}y${B:-/z}", "x1y/z"),
        ("$${A}", "${A}"),
        ("no $ at all", "no $ at all"),
    ],
)
def test_variables_are_filled_in_as_docker_does(text: str, expected: str) -> None:
    loaded = compose.load([f'services: "{text}"'], {"A": "1", "EMPTY": ""})
    assert loaded["services"] == expected


def test_a_variable_without_value_and_default_is_an_error() -> None:
    with pytest.raises(SpecError, match="FUNKER_X"):
        compose.load(["services: ${FUNKER_X}"], {})


@pytest.mark.parametrize(
    "addition",
    [
        "services: {router: {healthcheck: {}}}",
        "services: {router: {deploy: {labels_: {}}}}",
        "services: {router: {deploy: {resources: {reservations: {}}}}}",
        "configs: {}",
    ],
)
def test_unknown_keys_of_compose_files_are_refused(addition: str) -> None:
    stack = compose.load([packaged.text("compose.yaml"), addition], {})
    with pytest.raises(ValueError, match="unknown keys"):
        compose.service_specs(stack, "funker", IDS)


def test_the_network_s_subnet_is_a_setting() -> None:
    assert compose.subnet(load("compose.yaml")) == "10.213.0.0/16"
    assert compose.subnet(load("compose.yaml", FUNKER_SUBNET="10.9.0.0/16")) == "10.9.0.0/16"


def test_the_dockerfile_installs_the_package_s_dependencies() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    wanted = [
        *project["dependencies"],
        *extras["notify"],
        *extras["postgresql"],
        *extras["tracing"],
    ]
    declared = {re.split("[><=]", requirement)[0] for requirement in wanted}
    (words,) = re.findall(r"constraints\.txt \\\s+([a-z][^&]+)", packaged.text("Dockerfile"))
    assert set(re.sub(r"[\\']", "", words).split()) == declared


def test_a_missing_file_is_an_error_with_its_name() -> None:
    with pytest.raises(FunkerError, match=r"nothing\.yaml is missing from this installation"):
        packaged.text("nothing.yaml")


def _container(spec: dict[str, Any]) -> dict[str, Any]:
    container: dict[str, Any] = spec["TaskTemplate"]["ContainerSpec"]
    return container


def test_caddy_alone_has_open_ports_and_shares_a_key_with_the_gateway() -> None:
    services = specs("compose.yaml", "compose.https.yaml", FUNKER_EMAIL="ada@example.com")
    ports = {name: spec["EndpointSpec"].get("Ports") for name, spec in services.items()}
    assert [port["PublishedPort"] for port in ports.pop("funker_caddy")] == [80, 443]
    assert not any(ports.values())
    holders = [
        name
        for name, spec in services.items()
        if "funker-caddy-key" in str(_container(spec)["Secrets"])
    ]
    assert holders == ["funker_gateway", "funker_caddy"]
    caddy = _container(services["funker_caddy"])
    assert "FUNKER_EMAIL=ada@example.com" in caddy["Env"]
    assert caddy["CapabilityAdd"] == ["CAP_NET_BIND_SERVICE"]
    assert "$$" not in caddy["Command"][-1]


def test_only_the_dispatch_log_volume_is_a_tmpfs() -> None:
    assert compose.tmpfs_volume_names(load("compose.yaml"), "funker") == ["funker_handouts"]


def test_the_registry_has_its_own_network_and_a_proxy_on_every_node() -> None:
    identities = ResourceIds(networks={"registry": "net2"}, secrets={})
    registry_specs = compose.service_specs(load("compose.registry.yaml"), "funker", identities)
    registry, proxy = registry_specs
    for spec in registry_specs:
        assert [attachment["Target"] for attachment in spec["TaskTemplate"]["Networks"]] == ["net2"]
    assert registry["TaskTemplate"]["Placement"]["Constraints"] == [
        "node.platform.os==linux",
        "node.labels.funker.registry==here",
    ]
    assert [attachment["Source"] for attachment in _container(registry)["Mounts"]] == [
        "funker_registry"
    ]
    assert "Command" not in _container(registry), "the image has its own command"
    assert "Ports" not in registry["EndpointSpec"]
    assert proxy["Mode"] == {"Global": {}}
    assert [port["PublishedPort"] for port in proxy["EndpointSpec"]["Ports"]] == [5000]


def test_the_gateway_s_listeners_have_different_ports_with_https():
    text = "".join((ROOT / name).read_text() for name in ("compose.yaml", "compose.https.yaml"))
    ports = dict(re.findall(r'^ +(FUNKER_\w+): "(80\d\d)"$', text, re.MULTILINE))
    assert ports["FUNKER_PROXY_HTTP"] == str(PROXY_PORT)
    assert len({"8080", ports["FUNKER_PROXY_HTTP"], ports["FUNKER_CADDY_QUESTIONS"]}) == 3
