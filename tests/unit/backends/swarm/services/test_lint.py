"""Lint warnings for services with settings that lose or delay calls."""

from __future__ import annotations

from typing import Any

import pytest

from funker.backends.swarm.services.lint import advise, advise_joining, advise_server
from funker.backends.swarm.services.references import with_key
from funker.backends.swarm.services.service_reader import aliases_of, is_routed
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.backends.swarm.services.update_config import UPDATE_IN_PLACE
from funker.images.dockerfiles.runtime_dockerfile import RELOCATABLE_ENTRYPOINT
from funker.images.plan import LABEL_RUNTIME
from funker.spec import FunctionSpec, Secret

FUNKER_NETWORK_IDS = ["id-of-funker"]
KEY = {"SecretName": "funker-client-key", "File": {"Name": "funker-client-key"}}
SECOND = 10**9
ROLLBACK = {"Order": "start-first", "FailureAction": "rollback"}
STACK = {"com.docker.stack.namespace": "shop"}


def service(
    *,
    networks: tuple[str, ...] = ("id-of-funker",),
    secrets: tuple[dict[str, Any], ...] = (KEY,),
    env: tuple[str, ...] = (),
    labels: dict[str, str] | None = None,
    **aliased: list[str],
) -> dict[str, Any]:
    return {
        "Name": "add",
        "Labels": labels or {},
        "TaskTemplate": {
            "ContainerSpec": {"Secrets": list(secrets), "Env": list(env)},
            "Networks": [
                {"Target": network, "Aliases": aliased.get(network, [])} for network in networks
            ],
        },
    }


@pytest.mark.parametrize(
    ("spec", "routed"),
    [
        (service(), True),
        (service(networks=("other", "id-of-funker")), True),
        (service(networks=("other",)), False),
        (service(secrets=()), False),
        (service(secrets=(), env=("FUNKER_KEY_FILE=/key",)), True),
        (service(secrets=({"File": {"Name": "/run/secrets/funker-client-key"}},)), True),
        (service(secrets=({"SecretName": "funker-client-key", "File": {"Name": "x"}},)), False),
        (service(env=("FUNKER_ROUTER=direct",)), False),
        (service(env=("FUNKER_ROUTER=router:5571",)), True),
    ],
)
def test_replicas_join_the_router_with_its_key_on_its_network(
    spec: dict[str, Any], routed: bool
) -> None:
    assert is_routed(spec, FUNKER_NETWORK_IDS) is routed


def test_old_services_have_their_networks_outside_of_the_task_template() -> None:
    spec = service()
    spec["Networks"] = spec["TaskTemplate"].pop("Networks")
    assert is_routed(spec, FUNKER_NETWORK_IDS)


@pytest.mark.parametrize("spec", [service(), service(secrets=(), env=("FUNKER_ROUTER=direct",))])
def test_services_that_can_join_or_must_not_join_get_no_advice(spec: dict[str, Any]) -> None:
    assert advise_joining(spec, FUNKER_NETWORK_IDS) == []


def test_a_key_without_a_router_is_a_serious_problem() -> None:
    def problems(spec: dict[str, Any]) -> list[bool]:
        return [item.serious for item in advise(spec) if "FUNKER_ROUTER" in item.lines]

    assert problems(service(env=("FUNKER_ROUTER=direct",))) == [True]
    assert problems(service(env=("FUNKER_ROUTER=direct",), secrets=())) == []
    assert problems(service()) == []


def test_only_direct_calls_need_an_endpoint_mode() -> None:
    def is_advised(spec: dict[str, Any]) -> bool:
        return any("endpoint_mode" in item.lines for item in advise(spec))

    assert is_advised(service(secrets=()))
    assert not is_advised(service())


def test_advice_for_a_stack_file_has_lines_for_the_service_and_the_end_of_the_file() -> None:
    (item,) = advise_joining(service(secrets=(), labels=STACK), FUNKER_NETWORK_IDS)
    assert item.problem == "replicas can't join the router: they lack its key"
    assert item.lines == (
        "secrets: [funker-client-key]\n"
        "# and at the end of the file\n"
        "secrets:\n  funker-client-key:\n    external: true"
    )
    (both,) = advise_joining(service(secrets=(), networks=(), labels=STACK), FUNKER_NETWORK_IDS)
    assert both.problem.endswith("they lack its network and its key")
    assert both.lines.startswith("networks: [funker]\nsecrets: [funker-client-key]\n")
    assert "networks:\n  funker:\n    external: true" in both.lines


def test_advice_for_a_service_without_a_stack_is_a_command() -> None:
    (item,) = advise_joining(service(secrets=()), FUNKER_NETWORK_IDS)
    assert item.lines == "docker service update --secret-add funker-client-key add"
    (both,) = advise_joining(service(secrets=(), networks=("other",)), FUNKER_NETWORK_IDS)
    assert both.lines == (
        "docker service update --network-add funker --secret-add funker-client-key add"
    )


def test_aliases_come_from_networks_and_from_the_replicas_variable() -> None:
    spec = service(
        networks=("one", "two"), one=["a"], two=["b", "a"], env=("FUNKER_ALIASES=b, c,",)
    )
    assert aliases_of(spec) == {"a", "b", "c"}


OWN_KEY = Secret(source="mine", target="funker-client-key")


@pytest.mark.parametrize(
    ("settings", "existing_secrets", "sources"),
    [
        ({}, ["db", "funker-client-key"], ["funker-client-key"]),
        ({}, ["db"], []),
        ({"env": {"FUNKER_ROUTER": "direct"}}, ["funker-client-key"], []),
        ({"secrets": [OWN_KEY]}, ["mine", "funker-client-key"], ["mine"]),
        (
            {"secrets": [Secret(source="db", target="db")]},
            ["db", "funker-client-key"],
            ["db", "funker-client-key"],
        ),
    ],
)
def test_a_deployed_function_gets_the_swarm_s_key(
    settings: dict[str, Any], existing_secrets: list[str], sources: list[str]
) -> None:
    spec = with_key(FunctionSpec(name="add", image="sha256:0", **settings), existing_secrets)
    assert [secret.source for secret in spec.secrets] == sources
    assert all(secret.mode == 0o444 for secret in spec.secrets)
    assert with_key(spec, existing_secrets) == spec


def deployed_service(**fields) -> dict[str, Any]:
    """Return the service of a function with these settings."""
    spec = FunctionSpec(name="add", image="sha256:" + "a" * 64, **fields)
    return service_spec(spec, SwarmContext(networks={"funker": "n0"}))


def test_services_that_deploy_makes_need_no_advice() -> None:
    assert advise(deployed_service(timeout=600)) == []


def test_docker_s_defaults_get_advice_with_lines_to_paste() -> None:
    bare = {
        "TaskTemplate": {
            "ContainerSpec": {"Image": "add:1", "Env": ["FUNKER_TIMEOUT=2m"]},
            "Networks": [{"Target": "n", "Aliases": ["add"]}],
        }
    }
    advice_by_lines = {item.lines: item for item in advise(bare)}
    assert advice_by_lines["stop_grace_period: 165s"].serious
    assert advice_by_lines["deploy:\n  restart_policy:\n    condition: any\n    delay: 0s"].serious
    assert "deploy:\n  endpoint_mode: dnsrr" in advice_by_lines
    assert "image: add:1@sha256:..." in advice_by_lines
    assert any('  FUNKER_FUNCTION: "{{.Service.Name}}"' in lines for lines in advice_by_lines)
    assert any('  FUNKER_ALIASES: "add"' in lines for lines in advice_by_lines)
    assert any("start-first" in lines for lines in advice_by_lines)


@pytest.mark.parametrize(
    ("policy", "problem"),
    [
        ({"Condition": "none"}, "isn't replaced"),
        ({"Condition": "on-failure", "Delay": 0}, "isn't replaced"),
        ({"Condition": "any"}, "waits 5s"),
        ({"Condition": "any", "Delay": 1_000_000_000}, "waits 1s"),
        ({"Condition": "any", "Delay": 0, "MaxAttempts": 3}, "after 3 attempts"),
    ],
)
def test_advice_on_a_restart_policy_names_the_effect(policy: dict[str, Any], problem: str) -> None:
    service = deployed_service()
    service["TaskTemplate"]["RestartPolicy"] = policy
    (item,) = advise(service)
    assert problem in item.problem


@pytest.mark.parametrize(
    ("isolation", "labels", "update", "advised"),
    [
        ("process", STACK, {"Order": "start-first", "FailureAction": "continue"}, "rollback"),
        ("process", STACK, ROLLBACK | {"Monitor": 30 * SECOND}, "delay: 10s"),
        ("process", STACK, ROLLBACK | {"Delay": 10 * SECOND}, "monitor: 30s"),
        ("process", STACK, ROLLBACK | {"Monitor": 30 * SECOND, "Delay": 10 * SECOND}, ""),
        ("none", STACK, {"Order": "start-first", "FailureAction": "continue"}, "rollback"),
        ("process", {}, {"Order": "start-first", "FailureAction": "continue"}, ""),
        ("container", STACK, {"Order": "start-first", "FailureAction": "continue"}, ""),
        ("container", STACK, {}, "continue"),
        ("none", {}, UPDATE_IN_PLACE, ""),
    ],
)
def test_automatic_rollback_is_advised_for_long_lived_replicas(
    isolation: str, labels: dict[str, str], update: dict[str, Any], advised: str
) -> None:
    spec = service(labels=labels, env=(f"FUNKER_ISOLATION={isolation}",))
    lines = [item.lines for item in advise(spec | {"UpdateConfig": update})]
    update_advice = [item for item in lines if "update_config" in item]
    assert len(update_advice) == bool(advised)
    assert all(advised in item for item in update_advice)


@pytest.mark.parametrize(("isolation", "advised"), [("container", True), ("none", False)])
def test_a_health_check_is_reported_only_for_one_shot_replicas(
    isolation: str, advised: bool
) -> None:
    spec = service(env=(f"FUNKER_ISOLATION={isolation}",))
    spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] = {"Test": ["CMD", "true"]}
    assert any("health check" in advice.problem for advice in advise(spec)) == advised


SERVER = {"Labels": {LABEL_RUNTIME: "1"}, "Env": ["FUNKER_SERVER_PORT=80", "FUNKER_ISOLATION=none"]}
HEALTH = "healthcheck:"


@pytest.mark.parametrize(
    ("labels", "env", "image", "lines"),
    [
        ({"funker.port": "80"}, (), SERVER, [HEALTH]),
        ({"funker.port": "80"}, (), {}, [HEALTH]),
        (
            {"funker.port": "80"},
            (),
            {"Env": ["PORT=80"]},
            ["image: ${IMAGE}  # IMAGE=$(funker", HEALTH],
        ),
        ({"funker.port": "81"}, (), SERVER, ["environment:", HEALTH]),
        ({"funker.port": "81"}, ("FUNKER_SERVER_PORT=81",), SERVER, [HEALTH]),
        ({}, (), SERVER, ["deploy:"]),
        ({}, ("FUNKER_ISOLATION=container",), SERVER, []),
        ({}, (), {}, []),
    ],
)
def test_a_web_server_in_a_stack_file_needs_its_port_in_image_and_label(
    labels: dict[str, str], env: tuple[str, ...], image: dict[str, Any], lines: list[str]
) -> None:
    spec = service(labels=STACK | labels, env=env)
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "ghcr.io/me/shop:2@sha256:1"
    advice = [item.lines for item in advise_server(spec, image)]
    assert [reported[: len(line)] for reported, line in zip(advice, lines, strict=True)] == lines
    assert [*advise_server(spec | {"Labels": labels}, image)] == [], "a deploy has made it"


WEB = {"funker.port": "80"}


def stack_service(labels, *, replicas=1, order="start-first", **container):
    spec = service(labels=STACK | labels)
    spec["TaskTemplate"]["ContainerSpec"] |= container
    return spec | {"Mode": {"Replicated": {"Replicas": replicas}}, "UpdateConfig": {"Order": order}}


@pytest.mark.parametrize("original", [[], ["/init"]])
def test_the_health_check_for_a_web_image_needs_no_shell(original):
    image = SERVER | {"Entrypoint": [*RELOCATABLE_ENTRYPOINT, *original]}
    (advice,) = advise_server(stack_service(WEB), image)
    assert "await_ready.py" in advice.lines


@pytest.mark.parametrize(
    ("labels", "container", "serious"),
    [
        (WEB, {"Args": ["serve"]}, []),
        (WEB, {"Command": ["/init"]}, [True]),
        (WEB, {"Command": [""], "Args": ["serve"]}, [True]),
        (WEB, {"Command": ["python3", "app.py"]}, [True]),
        (WEB, {"Command": [*RELOCATABLE_ENTRYPOINT, "/init"]}, []),
        (WEB, {"Command": ["/init"], "Args": ["funker-replica", "serve"]}, []),
        ({}, {"Command": ["/init"]}, [False]),
        ({}, {"Command": ["sh", "-c", "setup && exec /usr/bin/funker-replica"]}, []),
        ({}, {"Command": ["/usr/bin/tini", "--", "python3", "calls_handle.py"]}, []),
    ],
)
def test_an_entrypoint_that_replaces_the_runtime_is_reported(labels, container, serious):
    advice = advise(stack_service(labels, **container))
    assert [item.serious for item in advice if "entrypoint" in item.problem] == serious


VOLUME = {"Type": "volume", "Source": "data", "Target": "/data"}
SLEEPS = {"funker.scale.min": "0"}


@pytest.mark.parametrize(
    ("labels", "mount", "is_reported"),
    [
        (SLEEPS, VOLUME, True),
        (SLEEPS, {"Type": "bind", "Source": "/srv", "Target": "/data"}, True),
        (SLEEPS, VOLUME | {"ReadOnly": True}, False),
        (SLEEPS, {"Type": "volume", "Target": "/data"}, False),
        (SLEEPS, {"Type": "tmpfs", "Target": "/data"}, False),
        (SLEEPS | {"funker.scale.max": "20"}, VOLUME, False),
        ({"funker.scale.min": "2"}, VOLUME, False),
        ({}, VOLUME, False),
    ],
)
def test_the_default_maximum_is_reported_if_replicas_share_data(labels, mount, is_reported):
    advice = advise(stack_service(labels, Mounts=[mount]))
    reported = [item.serious for item in advice if "20 replicas write to /data" in item.problem]
    assert reported == ([True] if is_reported else [])


@pytest.mark.parametrize(
    ("labels", "replicas", "order", "advised"),
    [
        (WEB, 1, "start-first", ["stop-first"]),
        (WEB, 1, "stop-first", []),
        (WEB, 2, "stop-first", ["start-first"]),
        (WEB | SLEEPS, 3, "start-first", ["stop-first"]),
        (WEB | {"funker.scale.max": "1"}, 1, "stop-first", []),
        (WEB | {"funker.scale.max": "5"}, 1, "stop-first", ["start-first"]),
        ({}, 1, "stop-first", ["start-first"]),
    ],
)
def test_a_single_web_server_with_data_should_stop_first(labels, replicas, order, advised):
    advice = advise(stack_service(labels, replicas=replicas, order=order, Mounts=[VOLUME]))
    lines = [item.lines.partition("update_config:\n    order: ")[2] for item in advice]
    assert [line.split()[0] for line in lines if line] == advised


@pytest.mark.parametrize(
    ("labels", "is_reported"),
    [
        ({"funker.schedule": "0 12 * * ? *"}, True),
        ({"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "0 12 * * ? *"}, True),
        ({"funker.schedule": "cron(0 12 * * ? *)"}, False),
    ],
)
def test_a_schedule_with_the_fields_of_aws_is_reported(labels, is_reported):
    problems = [advice.problem for advice in advise(service(labels=STACK | labels))]
    assert any("`cron(0 12 * * ? *)`" in problem for problem in problems) is is_reported


@pytest.mark.parametrize(
    ("grace_s", "env", "expected"),
    [
        (175, (), []),
        (105, (), [("stop_grace_period: 175s", False)]),  # the advice of earlier releases
        (10, (), [("stop_grace_period: 175s", True)]),
        (175, ("FUNKER_STOP_TIMEOUT=1m",), [("stop_grace_period: 225s", True)]),
        (175, ("FUNKER_DRAIN_TIMEOUT=10m",), [("stop_grace_period: 655s", True)]),
        (60, ("FUNKER_DRAIN_TIMEOUT=5s", "FUNKER_HEALTH_INTERVAL=1h"), []),
    ],
)
def test_a_web_app_s_grace_period_covers_its_drain_and_its_stop(grace_s, env, expected):
    spec = service(labels=WEB, env=env)
    spec["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"] = grace_s * 10**9
    advice = [(item.lines, item.serious) for item in advise(spec) if "grace" in item.lines]
    assert advice == expected
