"""Converting a function spec to a swarm service spec. No engine."""

from __future__ import annotations

import copy
from typing import Any

import pytest

from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec, specs_equal
from funker.client.caller_settings import name_in_environment
from funker.migrations.defaults import complete_labels
from funker.spec import CallPolicy, Config, FunctionSpec, Mount, Network, ScalePolicy, Secret
from funker.spec.environments import EnvironmentLabel

ID = "sha256:" + "a" * 64
DIGEST = "registry.example/add@sha256:" + "b" * 64


def spec(**fields) -> FunctionSpec:
    return FunctionSpec(**{"name": "add", "image": ID, **fields})


def make_service(swarm: SwarmContext | None = None, **fields) -> dict[str, Any]:
    return service_spec(spec(**fields), swarm or SwarmContext(networks={"funker": "n0"}))


def container(service: dict[str, Any]) -> dict[str, Any]:
    return dict(service["TaskTemplate"]["ContainerSpec"])


def test_every_service_has_the_settings_that_a_one_shot_function_needs() -> None:
    service = make_service(timeout=60)
    template = service["TaskTemplate"]
    assert template["RestartPolicy"] == {"Condition": "any", "Delay": 0, "MaxAttempts": 0}
    assert service["EndpointSpec"] == {"Mode": "dnsrr"}
    assert container(service)["Image"] == ID
    assert container(service)["StopGracePeriod"] == 105_000_000_000
    assert container(service)["DNSConfig"] == {"Options": ["ndots:1"]}
    assert container(service)["Healthcheck"] == {"Test": ["NONE"]}
    assert service["UpdateConfig"]["Order"] == "start-first"
    assert service["UpdateConfig"]["FailureAction"] == "continue"
    assert "LogDriver" not in template
    assert "ForceUpdate" not in template


def test_replicas_get_their_names_and_their_node() -> None:
    service = make_service(
        env={"COLOUR": "red"},
        timeout="1m30s",
        handler="app:run",
        max_body="64m",
        networks=(Network(name="shop", aliases=("prices", "cost")),),
        swarm=SwarmContext(networks={"funker": "n0", "shop": "n1"}),
    )
    assert container(service)["Env"] == [
        "COLOUR=red",
        "FUNKER_ALIASES=cost,prices",
        "FUNKER_FUNCTION={{.Service.Name}}",
        f"FUNKER_FUNCTION_IMAGE={ID}",
        "FUNKER_HANDLER=app:run",
        "FUNKER_MAX_BODY=67108864",
        "FUNKER_NODE={{.Node.Hostname}}",
        "FUNKER_REPLICA={{.Task.Name}}",
        "FUNKER_TIMEOUT=90",
    ]
    assert service["TaskTemplate"]["Networks"] == [
        {"Target": "n0"},
        {"Target": "n1", "Aliases": ["cost", "prices"]},
    ]


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("{{.Node.Hostname}}-{{ .Task.Slot }}", "{{.Node.Hostname}}-{{ .Task.Slot }}"),
        ('{{index .Service.Labels "team"}}', '{{index .Service.Labels "team"}}'),
        ("Hello {{ name }} on {{.Node.ID}}", 'Hello {{"{{"}} name }} on {{.Node.ID}}'),
        ("{{{x}}} {{.Node.Colour}}", '{{"{{"}}{x}}} {{"{{"}}.Node.Colour}}'),
    ],
)
def test_in_variables_only_the_swarm_s_own_placeholders_are_replaced(
    value: str, expected: str
) -> None:
    assert f"TEXT={expected}" in container(make_service(env={"TEXT": value}))["Env"]


def test_labels_and_replicas_leave_the_task_template_alone() -> None:
    one = make_service(labels={"team": "a"}, replicas=1, image_name="add:1")
    other = make_service(labels={"team": "b"}, replicas=9, image_name="add:2")
    assert one["TaskTemplate"] == other["TaskTemplate"]
    own = {"funker.function": "true", "funker.image": "add:1", "team": "a"}
    assert one["Labels"] == complete_labels(own, isolation="container")
    assert other["Mode"] == {"Replicated": {"Replicas": 9}}


def test_without_a_key_replicas_get_the_names_of_their_environment() -> None:
    names = EnvironmentLabel("shop", "staging", "-staging", ("cart", "price"))
    networks = {"funker": "n0"}
    direct = container(make_service(labels=names.label()))
    routed = container(make_service(SwarmContext(networks=networks, key="k"), labels=names.label()))
    (variable,) = {*direct["Env"]} - {*routed["Env"]}
    environ = dict([variable.split("=", 1)])
    assert [name_in_environment(name, environ) for name in ("price", "mail")] == [
        "price-staging",
        "mail",
    ]
    assert name_in_environment("price", {}) == "price"


def test_the_order_of_settings_doesn_t_change_the_template() -> None:
    swarm = SwarmContext(
        networks={"funker": "n0"}, secrets={"a": "1", "b": "2"}, configs={"c": "3", "d": "4"}
    )
    settings: dict[str, Any] = {
        "secrets": (Secret.parse("a"), Secret.parse("b")),
        "configs": (Config.parse("c"), Config.parse("d")),
        "mounts": (Mount(target="/m"), Mount(target="/n")),
        "constraints": ("node.role==worker", "node.labels.x==y"),
        "env": {"A": "1", "B": "2"},
    }
    reordered = {
        key: dict(reversed(value.items())) if isinstance(value, dict) else tuple(reversed(value))
        for key, value in settings.items()
    }
    assert make_service(swarm, **settings) == make_service(swarm, **reordered)


def test_attachments_and_limits_arrive_as_the_api_spells_them() -> None:
    service = make_service(
        swarm=SwarmContext(networks={"funker": "n0"}, secrets={"db": "s1"}, node="node1"),
        secrets=(Secret.parse("source=db,target=pw,uid=10001,mode=0400"),),
        mounts=(Mount.parse("type=tmpfs,target=/scratch,tmpfs-size=1m"),),
        limit_cpu=0.5,
        limit_memory="64m",
        reserve_cpu=0.25,
        reserve_memory="32m",
        generic_resources=["gpu=2", "fpga=1"],
        constraints=("node.labels.disk == ssd",),
        platform="linux/amd64",
    )
    assert container(service)["Secrets"] == [
        {
            "SecretID": "s1",
            "SecretName": "db",
            "File": {"Name": "pw", "UID": "10001", "GID": "0", "Mode": 0o400},
        }
    ]
    assert container(service)["Mounts"] == [
        {"Type": "tmpfs", "Target": "/scratch", "TmpfsOptions": {"SizeBytes": 1 << 20}},
        {"Type": "tmpfs", "Target": "/tmp"},
    ]
    assert service["TaskTemplate"]["Resources"] == {
        "Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 64 << 20, "Pids": 4096},
        "Reservations": {
            "NanoCPUs": 250_000_000,
            "MemoryBytes": 32 << 20,
            "GenericResources": [
                {"DiscreteResourceSpec": {"Kind": "fpga", "Value": 1}},
                {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}},
            ],
        },
    }
    assert service["TaskTemplate"]["Placement"] == {
        "Constraints": ["node.id==node1", "node.labels.disk==ssd"],
        "Platforms": [{"OS": "linux", "Architecture": "amd64"}],
    }


def test_a_function_has_no_privileges_that_its_spec_doesnt_name() -> None:
    privileges = ("User", "CapabilityAdd", "CapabilityDrop", "Privileges", "ReadOnly", "Mounts")

    def privileges_of(swarm: SwarmContext | None = None, **fields) -> dict[str, Any]:
        container_spec = container(make_service(swarm, **fields))
        return {key: container_spec[key] for key in privileges if key in container_spec}

    hardened = {
        "CapabilityDrop": ["ALL"],
        "Privileges": {"NoNewPrivileges": True},
        "ReadOnly": True,
        "Mounts": [{"Type": "tmpfs", "Target": "/tmp"}],
    }
    assert privileges_of() == hardened
    assert privileges_of(user="0:0", read_only=False) == {
        "User": "0:0",
        "CapabilityDrop": ["ALL"],
        "Privileges": {"NoNewPrivileges": True},
    }
    # Users other than root get capabilities from a program's file, so new privileges are allowed.
    added = privileges_of(cap_add=["net_raw", "CAP_CHOWN"])
    assert added["CapabilityAdd"] == ["CAP_CHOWN", "CAP_NET_RAW"]
    assert "Privileges" not in added
    assert "ReadOnly" not in privileges_of(isolation="process", writable=("/srv",))
    old = SwarmContext(networks={"funker": "n0"}, supports_no_new_privileges=False)
    assert "Privileges" not in privileges_of(old)  # or each deploy would find a difference
    assert "Limits" not in make_service(limit_pids=0)["TaskTemplate"]["Resources"]


def test_values_that_the_engine_adds_make_no_difference() -> None:
    service = make_service()
    stored = copy.deepcopy(service)
    stored["TaskTemplate"] |= {"ForceUpdate": 3, "Runtime": "container"}
    stored["TaskTemplate"]["ContainerSpec"] |= {"Isolation": "default", "Configs": None}
    stored["TaskTemplate"]["Resources"]["Reservations"] = {}
    stored["UpdateConfig"] |= {"Monitor": 5_000_000_000}
    assert specs_equal(service, stored)
    stored["TaskTemplate"]["ContainerSpec"]["Env"].append("X=1")
    assert not specs_equal(service, stored)


def test_policies_change_no_task_and_isolation_does() -> None:
    def template(**fields):
        return service_spec(spec(**fields), SwarmContext(networks={"funker": "n0"}))["TaskTemplate"]

    assert template() == template(scale=ScalePolicy(), calls=CallPolicy(retries=3))
    limits = {"nproc": 64, "as": 1 << 30}
    one = template(
        isolation="process", preload=True, slots=4, ulimits=limits, writable=("/srv/b", "/srv/a")
    )
    added = set(one["ContainerSpec"]["Env"]) - set(template()["ContainerSpec"]["Env"])
    assert added == {
        "FUNKER_ISOLATION=process",
        "FUNKER_PRELOAD=True",
        "FUNKER_SLOTS=4",
        "FUNKER_ULIMITS=as=1073741824,nproc=64",
        "FUNKER_WRITABLE=/srv/a:/srv/b",
    }
    renewed = template(isolation="none", max_calls=1000, max_memory="1g")
    assert set(renewed["ContainerSpec"]["Env"]) - set(template()["ContainerSpec"]["Env"]) == {
        "FUNKER_ISOLATION=none",
        "FUNKER_MAX_CALLS=1000",
        "FUNKER_MAX_MEMORY=1073741824",
    }
